"""The model checker, which explores every interleaving of the workers."""
