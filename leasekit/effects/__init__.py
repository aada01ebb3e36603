"""External calls that no fence can reject: commit an intent, make the call, record the result.

transitions   the rules, as pure functions
store         the transactions that apply them
protocol      the order of those transactions and the call
functions     `Held.effect`, for Python functions; `leasekit.cli.commands.effect` serves commands
step_call     connects the call of any step to its holder
write_gate    admits a call or a fenced transaction only while its work is running
calls         the phase of that work, and the calls that it has in flight
call_wait     waits for those calls when the work ends
protected_task  lets a call finish although its caller is cancelled
backlog       keeps results until an outage has ended
steps         what a holder remembers between its effects
tools         `Held.tool`: the wrapper that a framework sees
async_proxy   lets that wrapper see a call before it is awaited
call_site     stops work whose call is never awaited, or would be skipped by a retry
tool_call     what a tool's call adds to an effect
arguments     derives a tool's step from its arguments
encoding      the text and the digests of one argument
earlier_steps finds an earlier attempt's call that now names another step
outlines      recognizes an argument whose JSON has changed
tool_schemas  the fields that LangChain declares outside a tool's signature
omitted       the unset fields and time zones that JSON loses
binding       what that step stores about its calls
results       stores and rebuilds a result that is not JSON
graph_runs    what a LangGraph task's saver records or has restored
graph_tasks   keeps LangGraph's answers and checkpoints with their own steps
replay_warnings  warns of what a replay does not reproduce
refusals      stores and rebuilds the exception of a refused call
frameworks    the exceptions and the retries of the agent frameworks
recording     chooses the step of a model's request, and replays the failures that it answered
departures    stops an attempt that has left the path on which an earlier one has acted
pace          replays parallel replies in their original order
handover      passes the steps of an interrupted superstep to the job that resumes it
starts        tells whether a step has started since a model's reply
intents       keeps work that has an open intent from publishing and completing
"""
