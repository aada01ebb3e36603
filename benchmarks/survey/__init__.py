"""The experiment applied to other lock libraries. Unlike the rest, it needs their packages."""
