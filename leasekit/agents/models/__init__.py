"""Record and replay the requests to a model."""
