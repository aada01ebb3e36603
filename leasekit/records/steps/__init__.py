"""The stored intents and results of effects. `leasekit.holds.effects` makes the calls.

model              the types
transitions        the rules, as pure functions
resolutions        the rules for an operator's decisions
store              the transactions that apply the rules
compare_and_swap   the same in one statement, on PostgreSQL
intents            keeps work that has an open intent from publishing and completing
stored_format      what a step stores besides its state and its result
stored_acts        finds the steps that the replay rule requires
step_order         orders the steps relative to a model's replies
"""
