"""Call a function on a chosen thread, for tests of handles."""

from concurrent.futures import ThreadPoolExecutor

from tests.support.holds import TIMEOUT_SECONDS


def on_other_thread(function, *arguments, **options):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function, *arguments, **options).result(TIMEOUT_SECONDS)


def on_this_thread(function, *arguments, **options):
    return function(*arguments, **options)
