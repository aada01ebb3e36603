"""Match model requests and LangGraph tasks with those of the earlier attempts.

holder           one holder's state, and the hooks that its effects call
recording        gives each request its step
reply_order      delivers replayed replies in their original order
departures       keeps an answer from approving a reply that nobody has seen
task_positions   keeps a replayed step from shifting a task's interrupts and subgraphs
turn_steps       passes an interrupted task's steps to the job that resumes it
"""
