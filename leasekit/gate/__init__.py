"""The phase of one holder's work, and its calls in flight.

write_gate       admits a call or a fenced transaction only while the work is running
calls            that phase, the calls, and the exception with which one has decided the work
call_wait        waits for the calls when the user's code ends
protected_task   lets a call finish although its caller is cancelled
backlog          keeps the transactions that must precede the ending
"""
