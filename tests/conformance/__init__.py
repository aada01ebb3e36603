"""The contract that every store must meet, and its reference model."""
