"""Run part of a test in a forked child."""

import os
import warnings


def error_in_forked_child(call):
    """Run `call` in a forked child, and return the name of its exception or an empty string."""
    read_fd, write_fd = os.pipe()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # this process has threads
        pid = os.fork()
    if pid == 0:
        try:
            call()
        except BaseException as error:
            os.write(write_fd, type(error).__name__.encode())
        os._exit(0)
    os.waitpid(pid, 0)
    os.close(write_fd)
    with os.fdopen(read_fd) as pipe:
        return pipe.read()
