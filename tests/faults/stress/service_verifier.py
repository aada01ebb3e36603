"""Compare the logs of a service round with the stored jobs and the published files.

`service` describes the facts. The supervisor adds `claims`: a consumer's name and its live claims;
`ended`: the PID of a consumer that it killed or terminated; and `spared`: the name and epoch of an
attempt whose worker it killed only after the grace period.

As in `verifier`, nothing here uses the library, and violations have the form "kind: details".
"""

import json
from collections import Counter
from typing import NamedTuple

from tests.faults.stress.config import FILE_QUEUE, SERVICE_ATTEMPTS, SLOTS
from tests.faults.stress.records import facts_of
from tests.support.attempts import check_counted_attempts

LIST_JOBS = """
SELECT name, state, job.epoch, queue, priority, payload, job.result, lease.result IS NOT NULL,
    attempts, coalesce(reason, '')
FROM leases_queue AS job LEFT JOIN lease ON resource = name
"""
REFUSAL = "exited with status 0 after SIGTERM"
LIST_ORDERS = "SELECT name FROM shop_order"
LIST_FAILURES = "SELECT name, epoch, detail FROM leases_event WHERE kind = 'failed'"


class StoredJob(NamedTuple):
    state: str
    epoch: int  # of the latest attempt
    queue: str
    priority: int
    payload: object
    result: object
    is_lease_completed: bool
    attempts: int
    reason: str


class Request(NamedTuple):
    queue: str
    priority: int
    payload: object
    earliest_ms: int


class LoggedAttempt(NamedTuple):
    name: str
    epoch: int
    nonce: str
    queue: str
    payload: object
    started_ms: int

    @property
    def result(self):
        return {"epoch": self.epoch, "nonce": self.nonce, "payload": self.payload}


def parse(text):
    """Decode JSON. Return anything else unchanged, so that it fails the comparisons."""
    try:
        return json.loads(text)
    except TypeError, ValueError:
        return text


def read_jobs(query):
    return {
        name: StoredJob(*columns, parse(payload), parse(result), bool(is_done), attempts, reason)
        for name, *columns, payload, result, is_done, attempts, reason in query(LIST_JOBS)
    }


def read_files(directory):
    """Return the content of each published file, ignoring the hidden staging directories."""
    return {path.name: parse(path.read_bytes()) for path in directory.glob("[!.]*")}


def verify_service(records, jobs, files):
    """Yield all violations. The queue must have been left to drain."""
    requests = {name: Request(*details) for name, *details in facts_of(records, "request")}
    attempts = [LoggedAttempt(*fact) for fact in facts_of(records, "attempt")]
    yield from check_adds(records, requests, jobs)
    yield from check_attempts(attempts, requests)
    yield from check_completions(records, jobs)
    yield from check_results(records, attempts, jobs)
    yield from check_readers(records, jobs)
    yield from check_files(jobs, files)
    yield from check_slots(records)


def check_counts(records, query, directory):
    """Check that each counted attempt has a cause, and that only the planned failures occurred."""
    ended = {pid for (pid,) in facts_of(records, "ended")}
    spared = {tuple(attempt) for attempt in facts_of(records, "spared")}
    yield from check_counted_attempts(query, directory, ended, spared=spared)
    unfinished = {tuple(attempt) for attempt in facts_of(records, "unfinished")}
    ungraced = list_ungraced(records)
    for name, epoch, detail in query(LIST_FAILURES):
        was_refused = (name, epoch) in ungraced and REFUSAL in detail
        if (name, epoch) not in unfinished and not was_refused:
            yield f"sound attempt failed: {name!r} epoch {epoch}: {detail}"


def check_orders(records, jobs, orders):
    """Check that a job of a shop exists if and only if its order does."""
    for (name,) in facts_of(records, "ordered"):
        if (name in jobs) != (name in orders):
            kind = "job without its order" if name in jobs else "order without its job"
            yield f"{kind}: {name!r}"
    for (name,) in facts_of(records, "abandoned"):
        if name in jobs:
            yield f"job of an abandoned transaction: {name!r}"


def check_adds(records, requests, jobs):
    for (name,) in facts_of(records, "added"):
        if name not in jobs:
            yield f"lost add: {name!r}"
    for record in records:  # whether or not the call was acknowledged
        names = [name for name, *_ in facts_of([record], "request")]
        if len({name in jobs for name in names}) > 1:
            yield f"partial add: {names}"
    for name, job in jobs.items():
        request = requests.get(name)
        if request is None or (job.queue, job.priority, job.payload) != request[:3]:
            yield f"job differs from its add: {name!r} is {job}, but was added as {request}"


def check_attempts(attempts, requests):
    for (name, epoch), count in Counter(attempt[:2] for attempt in attempts).items():
        if count > 1:
            yield f"epoch granted twice: {name!r} epoch {epoch}"
    for attempt in attempts:
        request = requests.get(attempt.name)
        if request is None:
            yield f"attempt at an unknown job: {attempt}"
            continue
        if attempt.payload != request.payload:
            yield f"wrong payload: {attempt} of {request}"
        if attempt.queue != request.queue:
            yield f"wrong queue: {attempt} of {request}"
        if attempt.started_ms < request.earliest_ms:
            yield f"started before its delay: {attempt} of {request}"


def list_ungraced(records):
    """Return the attempts whose status 0 is refused if it coincides with a forwarded SIGTERM."""
    return {tuple(attempt) for attempt in facts_of(records, "ungraced")}


def check_completions(records, jobs):
    ungraced = list_ungraced(records)
    for name, job in jobs.items():
        was_refused = (name, job.epoch) in ungraced and REFUSAL in job.reason
        may_be_given_up = was_refused or job.attempts == SERVICE_ATTEMPTS
        if job.state != "done" and not (job.state == "given up" and may_be_given_up):
            yield f"unfinished job: {name!r} is {job}"
        if len({job.state == "done", job.is_lease_completed, job.result is not None}) > 1:
            yield f"partial completion: {name!r} is {job}"


def check_results(records, attempts, jobs):
    """Check that each result, stored or seen, is that of the last attempt, which succeeded."""
    unfinished = {(name, epoch) for name, epoch in facts_of(records, "unfinished")}
    attempts_by_job = {}
    for attempt in attempts:
        attempts_by_job.setdefault(attempt.name, []).append(attempt)
    results = [(name, job.result, "stored") for name, job in jobs.items()]
    results += [(name, result, "seen") for name, result in facts_of(records, "seen")]

    for name, result, how in results:
        if result is None:
            continue  # other rules report a result that is missing
        candidates = attempts_by_job.get(name, [])
        source = next((attempt for attempt in candidates if attempt.result == result), None)
        if source is None:
            yield f"result of no attempt {how}: {name!r} has {result}"
            continue
        # A claim whose handler never started shows only in the database.
        stored_epoch = jobs[name].epoch if name in jobs else 0
        latest_epoch = max(stored_epoch, *(attempt.epoch for attempt in candidates))
        if source.epoch < latest_epoch:
            yield f"superseded result {how}: {name!r} epoch {source.epoch} of {latest_epoch}"
        if (name, source.epoch) in unfinished:
            yield f"interrupted or failed result {how}: {name!r} epoch {source.epoch}"


def check_readers(records, jobs):
    for name, result in facts_of(records, "seen"):
        final = jobs[name].result if name in jobs else None
        if result != final:
            yield f"result changed: {name!r} was read as {result}, and is {final}"


def check_files(jobs, files):
    for name, job in jobs.items():
        if job.queue == FILE_QUEUE and job.state == "done" and files.get(name) != job.result:
            yield f"file differs from result: {name!r} has {files.get(name)} and {job.result}"
    for name in files:
        if name not in jobs or jobs[name].queue != FILE_QUEUE:
            yield f"unexpected file: {name!r}"


def check_slots(records):
    for consumer, claims in facts_of(records, "claims"):
        if len(claims) > SLOTS:
            yield f"more claims than slots: {consumer} held {claims}"
