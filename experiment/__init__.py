"""The model checker, store adapters and web page for run_experiment.py. See README.md."""
