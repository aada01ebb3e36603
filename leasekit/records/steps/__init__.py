"""The stored intents and results of effects. `leasekit.holds.effects` makes the calls.

model         the types
transitions   the rules, as pure functions
resolutions   the rules for an operator's decisions
store         the transactions that apply the rules
intents       keeps work that has an open intent from publishing and completing
"""
