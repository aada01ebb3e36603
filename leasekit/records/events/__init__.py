"""The history: what happened to each name, recorded in the transactions that made it happen.

No decision of a worker depends on the history, so pruning it cannot affect safety.
"""
