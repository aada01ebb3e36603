"""`Held.tool`: wrap a function, so that a framework sees a tool and each call is an effect."""

import inspect
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property, partial, wraps
from typing import Any, NamedTuple
lazy import annotationlib

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.replay.holder import new_call_site, note_async_calls
from leasekit.agents.tools import arguments, frameworks, invalid_calls
from leasekit.agents.tools.async_proxy import AsyncProxy
from leasekit.agents.tools.results import AnnotatedResultType
from leasekit.agents.tools.tool_call import ToolCall, ToolUse
from leasekit.agents.tools.tool_steps import tool_steps_of
from leasekit.errors import NotPerformed
from leasekit.holds.calls import ActiveCall, ticks
from leasekit.holds.effects.functions import StepUse, UserFunction, check_options
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import Participant
from leasekit.util.synchronous import run_synchronously
from leases import suppress_errors

AnyFunction = Callable[..., Any]


class ToolOptions(NamedTuple):
    """The arguments of `Held.tool`."""

    once_per: frozenset[str]
    ignore: frozenset[str]
    key: str | None
    refusals: tuple[type[Exception], ...]
    check: UserFunction | None
    repeat: bool


def check_tool_options(
    once_per: Iterable[str],
    ignore: Iterable[str],
    key: str | None,
    refusals: Iterable[type[Exception]],
    check: UserFunction | None,
    repeat: bool,
) -> ToolOptions:
    """Return the options, or raise TypeError."""
    names = _check_names("once_per", once_per), _check_names("ignore", ignore)
    return ToolOptions(*names, key, _check_refusals(refusals), check, repeat)


def _check_names(option: str, names: Iterable[str]) -> frozenset[str]:
    if isinstance(names, str) or not isinstance(names, Iterable):
        raise TypeError(f"{option} must be a list of parameter names, not {names!r}")
    return frozenset(names)


def _check_refusals(refusals: Iterable[type[Exception]]) -> tuple[type[Exception], ...]:
    """Return all the types that mean a refusal."""
    if isinstance(refusals, Iterable):
        kinds: tuple[type[Exception], ...] = (NotPerformed, *refusals)
        if all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
            return kinds
    raise TypeError(f"refusals must be a list of subclasses of Exception, not {refusals!r}")


def make_tool(gate: WriteGate, options: ToolOptions, function: AnyFunction) -> AnyFunction:
    """Implement the decorator that `Held.tool` returns."""
    definition = _Definition(options, function)
    definition.reserve_name(gate)
    tool = _Tool(gate, definition)
    return definition.wrap(lambda: tool)


def make_shared_tool(
    find_gate: Callable[[str], WriteGate], options: ToolOptions, function: AnyFunction
) -> AnyFunction:
    """Like `make_tool`, for any holder. `find_gate` takes the tool's name."""
    definition = _Definition(options, function)

    def find_tool() -> _Tool:
        gate = find_gate(definition.name)
        shared = gate.participants.find_or_add(_SharedTools).by_definition
        tool = shared.get(definition) or shared.setdefault(definition, _Tool(gate, definition))
        try:
            definition.reserve_name(gate)
        except ValueError as error:  # a framework would pass it to the model
            tool.decide(error)
            raise
        return tool

    return definition.wrap(find_tool)


def _inspect(function: AnyFunction) -> tuple[inspect.Signature, dict[str, Any]]:
    """Return the signature and the annotations, even if those name types that do not exist."""
    signature = inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    return signature, annotationlib.get_annotations(
        function, format=annotationlib.Format.FORWARDREF
    )


def _default_of(parameter: inspect.Parameter) -> object:
    if parameter.kind is parameter.VAR_POSITIONAL:
        return ()
    if parameter.kind is parameter.VAR_KEYWORD:
        return {}
    if type(parameter.default).__module__ == "pydantic.fields":  # a framework passes its default
        return arguments.default_of_field(parameter.default)
    return parameter.default


class _Definition:
    """A function whose options are validated."""

    def __init__(self, options: ToolOptions, function: AnyFunction) -> None:
        self.is_async = check_options(function, options.check, repeat=options.repeat)
        self.options = options
        self.function = function
        self.method = inspect.unwrap(function, stop=inspect.ismethod)  # if it is one
        self.name: str = getattr(function, "__name__", "<lambda>")
        self.signature, self._annotations = _inspect(function)
        self._check_parameters()
        if self.name == "<lambda>":
            raise TypeError("a tool must be a function with a name, which identifies its steps")
        visible = [each for each in self.signature.parameters.values() if each.name != options.key]
        self.visible_signature = self.signature.replace(parameters=visible)
        self.defaults = {
            each.name: default
            for each in visible
            if each.name not in options.ignore and (default := _default_of(each)) is not each.empty
        }

    def _check_parameters(self) -> None:
        once_per, ignore, key = self.options.once_per, self.options.ignore, self.options.key
        parameters = self.signature.parameters
        names = [*once_per, *ignore, *([] if key is None else [key])]
        for name in names:
            if name not in parameters:
                raise ValueError(f"{self.name} has no parameter {name!r}")
            if names.count(name) > 1:
                raise ValueError(f"{name!r} can be in only one of once_per, ignore and key")
        variadic = inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD
        if key is not None and parameters[key].kind in variadic:
            raise ValueError(f"key must name a single parameter, not {parameters[key]}")

    def reserve_name(self, gate: WriteGate) -> None:
        """Keep two functions from replaying each other's results."""
        code = getattr(inspect.unwrap(self.function), "__code__", None)
        if tool_steps_of(gate).tools.setdefault(self.name, code) != code:
            raise ValueError(f"another tool is already named {self.name!r}; rename one of them")

    @cached_property
    def result_type(self) -> AnnotatedResultType:
        """Wait for the first call, because the annotation can name a later class."""
        return AnnotatedResultType(self.name, self.function, self.signature.return_annotation)

    def wrap(self, find_tool: Callable[[], _Tool]) -> AnyFunction:
        """Return the function that a framework sees."""

        def call(*args: object, **kwargs: object) -> Any:
            if self.is_async:
                return find_tool().new_coroutine(args, kwargs)
            return run_synchronously(find_tool().new_call(args, kwargs).coroutine)

        wrapper: AnyFunction = wraps(self.function)(call)
        vars(wrapper)["__signature__"] = self.visible_signature
        key = self.options.key
        wrapper.__annotations__ = {k: v for k, v in self._annotations.items() if k != key}
        return AsyncProxy(wrapper) if self.is_async else wrapper


class _SharedTools(Participant):
    """One holder's use of each tool of `leasekit.agents`. They refer to its gate until the end."""

    def __init__(self) -> None:
        self.by_definition: dict[_Definition, _Tool] = {}


class _Tool:
    """One holder's use of a definition."""

    def __init__(self, gate: WriteGate, definition: _Definition) -> None:
        self._gate = gate
        self._definition = definition
        self._options, self._name = definition.options, definition.name
        self._invalid_step = f"{self._name}(?)"  # is owed for a call that names no step
        self._unstarted: dict[int, Callable[[], object]] = {}  # by tick, what ends each watch
        if definition.is_async:
            note_async_calls(gate)

    def _bind(
        self, args: tuple[object, ...], kwargs: Mapping[str, object]
    ) -> inspect.BoundArguments:
        """A model can correct a missing argument, but the work must not succeed until it has."""
        try:
            if self._options.key in kwargs:
                raise TypeError(f"got an unexpected keyword argument {self._options.key!r}")
            bound = self._definition.visible_signature.bind(*args, **kwargs)
        except TypeError as error:
            invalid = TypeError(f"{self._name} was not called: {error}")
            if ActiveCall(self._gate.calls).parent or internals.find_scratchpad(None):
                self._require_correction(invalid, args, kwargs)
            else:
                invalid_calls.require_valid_call(self._gate, self._name, invalid)
            raise invalid from None
        invalid_calls.note_bound_call(self._gate, self._name)
        bound.apply_defaults()
        return bound

    def _require_correction(
        self, error: TypeError, args: tuple[object, ...], kwargs: Mapping[str, object]
    ) -> None:
        """Handle an invalid call that the next attempt would skip once its caller is recorded."""
        signature, once_per = self._definition.visible_signature, self._options.once_per
        supplied = invalid_calls.encode_supplied(signature, once_per, args, kwargs)
        if supplied is None:
            self.decide(error)
        else:
            call = invalid_calls.InvalidCall(self._gate, self._name, supplied, error, self.decide)
            call.wait_for_correction()

    def decide(self, error: Exception) -> None:
        """Decide the work for a call that cannot start."""
        call = ActiveCall(self._gate.calls, self._name)
        call.fail_hidden_ancestors(error)
        call.decide(error)
        site = new_call_site(self._gate)
        site.has_decided = True  # so that no enclosing call stands for it
        if site.is_skipped_by_retry():
            site.require_decider(self._invalid_step)
        internals.discard_result(self._gate, None, error)

    def new_coroutine(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Any:
        """Return a coroutine that makes a call, and fail the work unless it is started.

        That does not apply once an earlier call has raised an exception, as in a batch that ends,
        or if its step is called later, as in a node that runs again.
        """
        tick = next(ticks)

        async def call() -> Any:
            self._stop_watching(tick)
            try:
                return await self.new_call(args, kwargs).perform_in_task()
            except BaseException:
                self._stop_watching(*(later for later in self._unstarted.copy() if later > tick))
                raise

        call.__name__ = call.__qualname__ = self._name
        coroutine = call()
        find_step = partial(self._find_unstarted_step, coroutine, tick)
        subject = f"the tool {self._name}"
        self._unstarted[tick] = new_call_site(self._gate).watch_start(coroutine, subject, find_step)
        return coroutine

    def _find_unstarted_step(self, coroutine: Any, tick: int) -> str | None:
        """Return the step of an unstarted coroutine, unless it has been called since `tick`."""
        with suppress_errors(Exception):
            call = inspect.getcoroutinelocals(coroutine)  # so that `close` frees the arguments
            bound = self._definition.visible_signature.bind(*call["args"], **call["kwargs"])
            bound.apply_defaults()
            encoded = {k: arguments.encode(bound.arguments[k]) for k in self._options.once_per}
            step = arguments.name_step(self._name, encoded)
            return None if tool_steps_of(self._gate).call_ticks.get(step, 0) > tick else step
        return self._invalid_step

    def _stop_watching(self, *call_ticks: int) -> None:
        for tick in call_ticks:
            if stop := self._unstarted.pop(tick, None):
                stop()

    def new_call(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> ToolCall:
        definition, options, steps = self._definition, self._options, tool_steps_of(self._gate)
        self._gate.check_process()
        bound = self._bind(args, kwargs)
        compared = {k: v for k, v in bound.arguments.items() if k not in options.ignore}
        try:
            step, digests = arguments.identify(
                self._name, compared, definition.defaults, options.once_per
            )
            result_type = definition.result_type
            if not (options.repeat or options.key):
                ignored = [bound.arguments[name] for name in options.ignore]
                frameworks.check_has_no_retries(self._name, definition.function, ignored)
        except TypeError as error:  # the model could not help if it got this
            self.decide(error)
            raise

        invalid_calls.note_valid_call(self._gate, self._name, compared)
        steps.call_ticks[step] = next(ticks)
        function = partial(definition.function, *args, **kwargs)  # `list_configs` can search this

        def call_function(key: str) -> object:
            if options.key is None:
                return function()
            with_key = definition.signature.bind_partial()
            with_key.arguments.update({**bound.arguments, options.key: key})
            return definition.function(*with_key.args, **with_key.kwargs)

        use = StepUse(step, call_function, options.check, options.repeat, definition.is_async)
        tool = ToolUse(digests, options.refusals, result_type, has_key=options.key is not None)
        passed = bound.arguments.get("self") if "self" in options.ignore else None
        owner = getattr(definition.method, "__self__", passed)
        return ToolCall(self._gate, self._name, use, tool, owner)
