"""Which jobs a worker serves, and the rules that it applies to each."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple
lazy import hashlib

from leasekit.records.jobs import sql
from leasekit.records.jobs.new_jobs import NewJob
from leasekit.records.jobs.transitions import JobRecord
from leases import LARGEST

GiveUpHook = Callable[[JobRecord], NewJob]  # takes a job that has become given up or unknown


class JobRules(NamedTuple):
    """The options of a task, or of a plain worker."""

    max_attempts: int
    limit_seconds: float | None = None
    on_give_up: GiveUpHook | None = None
    backoff_ms: Sequence[int] = ()


class Selection:
    """The rules for each task that a worker knows. A plain worker has only the key None.

    Attributes:
        has_tasks: Whether the worker serves tasks. If so, it serves no plain job.
        profile: A digest of the worker's queues and tasks. Workers with the same one can run the
            same jobs.
        task_list: The names of its tasks, for IS_LISTED_TASK.
        digest: A digest of those names alone; see `leasekit.records.tasks.unserved`.
        parameters: Those that select the jobs in a template that `adapt` has returned.
    """

    def __init__(self, rules: Mapping[str | None, JobRules], profile: str = "") -> None:
        self.rules = rules
        self.profile = profile
        self.task_list = self.digest = ""
        self.has_tasks = None not in rules
        self.parameters: dict[str, str | int] = {"lane": sql.PLAIN_LANE}
        self._max_attempts = "{max_attempts}"
        if self.has_tasks:
            self._select_tasks()
        else:
            self.parameters["last_lane"] = sql.PLAIN_LANE
            self.parameters["max_attempts"] = min(rules[None].max_attempts, LARGEST)

    def _select_tasks(self) -> None:
        """List the tasks in one text for each limit, because a parameter each would be slower."""
        self.task_list = sql.TASK_SEPARATOR.join(["", *sorted(map(str, self.rules)), ""])
        self.digest = hashlib.sha256(self.task_list.encode()).hexdigest()[:16]
        self.parameters = {"lane": sql.TASK_LANE, "profile": self.profile}
        lists: dict[int, str] = {}
        for task, rules in self.rules.items():
            limit = min(rules.max_attempts, LARGEST)
            lists[limit] = f"{lists.get(limit, sql.TASK_SEPARATOR)}{task}{sql.TASK_SEPARATOR}"
        cases = [f"WHEN {sql.WAS_LEFT} THEN CAST(NULL AS bigint)"]
        for index, (limit, tasks) in enumerate(lists.items()):
            self.parameters[f"tasks{index}"] = tasks
            is_listed = sql.IS_LISTED_TASK.replace("{list}", f"{{tasks{index}}}")
            cases.append(f"WHEN {is_listed} THEN {limit}")
        self._max_attempts = f"CASE {' '.join(cases)} END"

    def adapt(self, template: str) -> str:
        """Return the template with a `{max_attempts}` that is NULL for a job that it must leave."""
        return sql.fill_in(template, "max_attempts", self._max_attempts)

    def rules_for(self, job: JobRecord) -> JobRules:
        """Return the rules for a job that the worker has selected."""
        return self.rules[job.task.name if self.has_tasks else None]


PLAIN_JOBS: Final = Selection({None: JobRules(LARGEST)})
