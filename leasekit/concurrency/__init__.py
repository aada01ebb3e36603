"""Start threads, and run coroutines, on behalf of the other packages."""
