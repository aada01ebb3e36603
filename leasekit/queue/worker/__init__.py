"""The queue worker: its loop, its attempts and the executors that run handlers."""
