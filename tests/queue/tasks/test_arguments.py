"""Which parameter gets the `Held`, and how the others get their arguments."""

import enum
from collections import Counter
from collections.abc import Sequence
from typing import Annotated, Literal, Optional

import leasekit
from leasekit import Held, history, result, status
from leasekit import Held as Job
from leasekit.tasks import Tasks
from leasekit.testing import run_job
from tests.queue.tasks.support import TaskTestCase, fail

MAXIMUM, OPTIONS = 5, {"gt": 0}
LAZY_MODULE = """
lazy from no_such_module import Note
def function(job: Held, plan: Plan, note: Note = ""):
    return [job.name, plan is Plan.FREE]
"""


class Plan(enum.StrEnum):
    FREE = "free"
    PAID = "paid"


class Size(enum.Enum):
    SMALL = 1
    WIDE = 3, 1


type Context = Held
type Plans = list[Plan]
type Tree = list[Tree] | Size


def annotated(annotation):
    def function(value=None):
        return "Held" if isinstance(value, Held) else repr(value)

    function.__annotations__ = {"value": annotation}
    return function


class HeldTest(TaskTestCase):
    def test_name_or_annotation_asks_for_the_held(self):
        def by_type(job: Held):
            return type(job).__name__

        def by_alias(job: Job):
            return type(job).__name__

        def beside_a_string(job: leasekit.Held | None, count: Annotated[int, f"{MAXIMUM}"] = 0):
            return type(job).__name__

        for function in (
            *(lambda held: type(held).__name__, lambda _held, /: type(_held).__name__),
            *(lambda _: type(_).__name__, by_type, by_alias, beside_a_string),
            *map(
                annotated,
                (
                    "Held",
                    "Held | None",
                    "Optional[Held]",
                    Annotated[Held, 1],
                    "None | Held",
                    "Context",
                    None | Held,
                ),
            ),
        ):
            with self.subTest(function):
                self.assertEqual(run_job(Tasks().task(function)), "Held")
        for annotation in bool, "HeldCopy", "list[Held]", object:
            with self.subTest(annotation):
                self.assertEqual(run_job(Tasks().task(annotated(annotation))), "None")

    def test_other_function_gets_only_its_arguments_and_can_be_called(self):
        @self.tasks.task
        def purge(everything=False):
            return [everything, leasekit.current().name if everything else None]

        names = purge.add(), purge.add(True)
        self.tasks.work()
        self.assertEqual(list(map(result, names)), [[False, None], [True, names[1]]])
        self.assertEqual(purge(), [False, None])
        self.assertRaisesRegex(TypeError, "rename it to 'held'", run_job, lambda held: purge(held))

    def test_hook_needs_no_held(self):
        hook = self.tasks.task(lambda name, state, reason, arguments: self.calls.append(arguments))
        self.define("task", action=fail, attempts=1, on_give_up=hook).add(1)
        self.tasks.work()
        self.assertEqual(self.calls, [("task", 1), {"key": 1}])

    def test_errors_point_to_a_first_parameter_that_was_meant_for_the_held(self):
        def hook(job, name, state, reason, arguments):
            pass

        advice = "the parameter 'job' is meant for the job's Held, rename it to 'held'"
        name = self.define("task", Tasks()).add(1)
        task = self.tasks.task(name="task", attempts=1)(lambda job, key: None)
        self.assertRaisesRegex(TypeError, advice, task.add, 1)
        self.assertRaisesRegex(TypeError, advice, self.tasks.task(every=60), lambda job: None)
        self.assertRaisesRegex(TypeError, advice, self.tasks.task, on_give_up=self.tasks.task(hook))
        self.assertEqual(self.tasks.work(), [name])
        self.assertIn(advice, status(name).jobs[0].reason)

    def test_any_valid_annotation_is_accepted(self):
        def formatted(job: Held, plan: Plan, note: Annotated[Missing[int], f"{MAXIMUM}"] = ""):  # noqa: F821
            return [job.name, plan is Plan.FREE]

        def unpacked(job: Held, plan: Plan, note: Annotated[missing.Note, dict(**OPTIONS)] = ""):  # noqa: F821
            return [job.name, plan is Plan.FREE]

        module = {"Held": Held, "Plan": Plan}
        exec(LAZY_MODULE, module)
        for function in formatted, unpacked, module["function"]:
            with self.subTest(function):
                self.assertEqual(
                    run_job(self.tasks.task(function), payload={"plan": "free"}), ["job", True]
                )


class ValueTest(TaskTestCase):
    def test_parameter_with_an_enum_gets_its_member(self):
        cases = [
            *((Plan, Plan.FREE), (Size, Size.SMALL), (Size, Size.WIDE), ("Plan", Plan.FREE)),
            *((Plan | None, None), (Optional["Plan"], Plan.PAID), (Plan, None)),
            *((Annotated[Plan, 1], Plan.FREE), (Literal[Plan.FREE], Plan.FREE)),
            *((int | Plan, 1), (int | Plan, Plan.FREE), (Plan | Size, Size.SMALL)),
            *(
                (int | Size, 1),
                (str | Size, Size.SMALL),
                (bool | Size, True),
                (enum.StrEnum, "any"),
            ),
            (Counter[Plan], {Plan.FREE: 2}),
            *((Plans, [Plan.FREE]), (Sequence[Size], [Size.WIDE]), (Tree, Size.SMALL)),
            *((dict[Plan, Size], {Plan.FREE: Size.SMALL}), (tuple[str, Plan], ["free", Plan.FREE])),
        ]
        names = [
            self.tasks.task(name=f"{n}")(annotated(kind)).add(value)
            for n, (kind, value) in enumerate(cases)
        ]
        self.tasks.work()
        self.assertEqual(list(map(result, names)), [repr(value) for _, value in cases])

    def test_value_that_no_member_has_is_refused(self):
        task = self.tasks.task(annotated(Plan | None))
        self.assertRaisesRegex(ValueError, "'gold' is not a valid Plan", task.add, "gold")
        ambiguous = Tasks().task(annotated(int | Size))
        self.assertRaisesRegex(TypeError, "would become 1", ambiguous.add, Size.SMALL)

    def test_frozendict_is_checked_as_a_dict_is(self):
        self.assertRaisesRegex(
            TypeError, "JSON would change", self.define("task").add, frozendict({1: 2})
        )

    def test_equal_arguments_take_the_same_lock(self):
        task = self.define("task", lock="{key}")
        for key in {"a": [1], "b": "free"}, frozendict(b=Plan.FREE, a=(1.0,)):
            task.add(key)
        self.assertEqual(self.jobs("lock_name"), [("{'a': [1], 'b': 'free'}",)] * 2)
        self.define("formatted", lock="{key:.3}").add(2.0)


class ReleaseTest(TaskTestCase):
    """A producer of a later release has added a job that the worker's function cannot take."""

    def define_releases(self):
        def old(plan: enum.StrEnum("Plan", "free")):
            return "old"

        def new(plan: Plan, force=False):
            return "new"

        self.later = Tasks()
        self.tasks.task(name="task", attempts=1)(old)
        return self.later.task(name="task", attempts=1)(new)

    def test_worker_leaves_the_job_without_counting_or_waiting(self):
        task = self.define_releases()
        names = task.add(Plan.FREE, force=True), task.add(Plan.PAID), task.add(Plan.FREE)
        for _ in range(2):
            self.assertEqual(self.tasks.work(), [])
        self.assertEqual(self.jobs("attempts, epoch"), [(0, 1), (0, 1), (1, 1)])
        self.assertLess(self.clock.offset_ns, 10**9)
        self.assertIn("no parameter 'force'", history(names[0])[-1].detail)
        self.later.work()
        self.assertEqual(list(map(result, names)), ["new", "new", "old"])

    def test_job_fails_after_an_hour(self):
        name = self.define_releases().add(Plan.FREE, force=True)
        self.clock.sleep(3590)
        self.assertEqual(self.tasks.work(), [])
        self.clock.sleep(20)
        self.assertEqual(self.tasks.work(), [name])
