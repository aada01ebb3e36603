"""Expected results for the control locks, which validate the tests themselves.

In each test, a correct lock and a broken lock must produce opposite results. Otherwise the test or
an adapter is faulty.
"""

from typing import Final

EXPECTED: Final = {
    # question: (the lock that holds, its answer, the lock that is broken, its answer)
    "after a release": ("leases-take-over", "rises", "broken-careless", "starts again"),
    "after an expiry": ("leases-take-over", "rises", "broken-careless", "starts again"),
    "after a crash": ("leases-postgres", "rises", "broken-careless", "starts again"),
    "zombie": ("leases-take-over", "refused", "broken-careless", "accepted"),
    "with its number": ("leases-take-over", "refused", "broken-careless", "accepted"),
    "release": ("leases-take-over", "kept", "broken-careless", "freed"),
    "extend": ("leases-take-over", "refused", "broken-careless", "accepted"),
    "extend untaken": ("leases-take-over", "refused", "broken-careless", "revived"),
    "told": ("leases-take-over", "if it asks", "broken-careless", "never"),
    "holder": ("leases-take-over", "after ttl", "broken-everlasting", "never"),
    "finished": ("leases-take-over", "kept", "broken-careless", "freed"),
    "server": ("leases-postgres", "kept", "broken-careless", "freed"),
    "two at once": ("leases-take-over", "never", "broken-careless", "yes"),
    "file read": ("control-anew", "kept", "control-open", "granted twice, work lost"),
    "forked, inherited": ("control-anew", "kept", "control-open", "granted twice, work lost"),
    "forked, opened anew": ("control-anew", "kept", "control-open", "granted twice, work lost"),
    # A restore needs no broken lock: ours is one until `reconcile` has run.
    "after a restore": ("", "", "leases-take-over", "starts again"),
    "after a restore and recovery": ("leases-take-over", "rises", "", ""),
}


def wrong(answers: dict[str, dict[str, str]]) -> list[str]:
    """Return a message for each control result that differs from the expected one."""
    found = []
    for question, (holds, good, broken, bad) in EXPECTED.items():
        for lock, expected in ((holds, good), (broken, bad)):
            if lock in answers and answers[lock].get(question) != expected:
                got = answers[lock].get(question, "no result")
                found.append(f"{lock}: {question}: expected {expected!r} from control, got {got!r}")
    return found
