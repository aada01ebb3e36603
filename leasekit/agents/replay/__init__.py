"""Match model requests and LangGraph tasks with those of the earlier attempts.

holder           one holder's state
agent_call       extends an effect for a LangGraph task
stored_calls     extends the transitions of steps, with arguments and replies
recording        gives each request its step
reply_order      delivers replayed replies in their original order
departures       keeps an answer from approving a reply that nobody has seen
task_positions   keeps a replayed step from shifting a task's interrupts and subgraphs
turn_steps       passes an interrupted task's steps to the job that resumes it
"""
