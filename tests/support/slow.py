"""The mark of the tests that `python3 test_leases.py` runs only with --all, or by name."""


def slow(test):
    """Mark a test method, or all tests of a class and its subclasses, as slow."""
    test.is_slow = True
    return test


def is_slow(test):
    """Return whether a test case or its method has the mark."""
    method = getattr(test, test._testMethodName)
    return hasattr(test, "is_slow") or hasattr(method, "is_slow")
