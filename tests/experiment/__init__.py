"""Tests of the experiment and the model checker."""
