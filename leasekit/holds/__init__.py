"""Run the user's code under a lease: `hold`, and the parts that queue attempts share with it."""
