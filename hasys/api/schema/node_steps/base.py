"""Declare a step: a typed call to one node, which travels as the command of an operation of type Run.

A step is a function without a body, decorated with :func:`step`. Calling it only builds a :class:`StepCall`, which
:func:`hasys.workflows.node_calls.call_step` sends. The node finds the call again with :func:`parse_command`, and passes
it to the function that it has paired with the step through :meth:`NodeStep.handled_by`.
"""

import inspect
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple, get_type_hints

from hasys.api.schema.node_steps.formats import FORMAT_ERRORS, JSON, JSON_OBJECT, ArgumentFormat, ReplyFormat
from hasys.model.errors import Refused

LONGEST_TIMEOUT_SECONDS = 3600.0
"""The longest timeout that the API allows. For a step that runs as a process, progress begins it again."""
PROGRESS_FILE_VARIABLE = "HASYS_PROGRESS_FILE"
"""Names a file that such a step changes when work outside its own processes has made progress."""


class InAgent(NamedTuple):
    """Marks a step that the agent carries out itself. Any other step runs as a process."""

    done: str
    """The outcome that the history shows."""
    describe_timeout: Callable[[float], str] | None
    """Returns the outcome after that many seconds. None if the handler limits its own duration."""
    kind: str = ""
    """The field name of the kind of resource whose node services include the handler, if any."""


class CheckFailed(Refused):
    """A step in the agent is done, with a negative result. The message goes to the output and not into an event."""


@dataclass(eq=False)
class NodeStep[**Request, Reply]:
    """A declared step. :func:`step` describes the fields."""

    declaration: Callable[Request, Reply]
    prefix: tuple[str, ...]
    arguments: ArgumentFormat
    reply: ReplyFormat
    timeout: float
    in_agent: InAgent | None
    is_internal: bool
    abridge: Callable[[Any], Iterable[Any]]

    def __call__(self, *args: Request.args, **kwargs: Request.kwargs) -> StepCall[Reply]:
        bound = inspect.signature(self.declaration).bind(*args, **kwargs)
        bound.apply_defaults()
        return StepCall(self, bound.arguments)

    @cached_property
    def hints(self) -> Mapping[str, Any]:
        """The type of each parameter, and that of the reply as ``return``."""
        return get_type_hints(self.declaration)

    def handled_by(
        self, function: Callable[Request, Reply | Awaitable[Reply]]
    ) -> tuple[NodeStep[..., Any], Callable[..., Any]]:
        """Return an item of :data:`Handlers`. The function raises ``HasysError``, and is asynchronous in the agent."""
        return self, function

    def parse(self, command: Sequence[str]) -> StepCall[Reply] | None:
        """Return the call whose command this is, or None if it is not a valid call of this step."""
        pairs = list(zip(self.prefix, command, strict=False))
        if len(pairs) < len(self.prefix) or any(expected not in ("*", word) for expected, word in pairs):
            return None
        leading = [word for expected, word in pairs if expected == "*"]
        names = list(inspect.signature(self.declaration).parameters)[len(leading) :]
        build: Callable[..., StepCall[Reply]] = self
        with suppress(*FORMAT_ERRORS):
            return build(*leading, **self.arguments.read({n: self.hints[n] for n in names}, command[len(pairs) :]))
        return None


@dataclass
class StepCall[Reply]:
    """A step with its arguments, in the order of its parameters."""

    step: NodeStep[..., Reply]
    arguments: Mapping[str, Any]

    @property
    def command(self) -> list[str]:
        remaining = iter(self.arguments.items())
        prefix = [next(remaining)[1] if word == "*" else word for word in self.step.prefix]
        return [*prefix, *self.step.arguments.write(dict(remaining))]


type Handlers = Mapping[NodeStep[..., Any], Callable[..., Any]]
STEPS: list[NodeStep[..., Any]] = []
"""The registry. It has the steps of the modules that this process has imported."""


def step[**Request, Reply](
    command: str,
    arguments: ArgumentFormat = JSON_OBJECT,
    reply: ReplyFormat = JSON,
    *,
    timeout: float = 120.0,
    in_agent: InAgent | None = None,
    is_internal: bool = True,
    abridge: Callable[[Any], Iterable[Any]] = lambda _: (),
) -> Callable[[Callable[Request, Reply]], NodeStep[Request, Reply]]:
    """Declare and register a step. A new step keeps the default formats.

    ``command`` has the words after ``hasys``, in which each ``*`` takes the next argument. The events of an internal
    step are hidden by default. A reply that is too large is an error, unless ``abridge`` yields a shorter one that
    fits. Each of those must tell its reader that something is missing.
    """

    def register(declaration: Callable[Request, Reply]) -> NodeStep[Request, Reply]:
        prefix = ("hasys", *command.split())
        declared = NodeStep(declaration, prefix, arguments, reply, timeout, in_agent, is_internal, abridge)
        STEPS.append(declared)
        return declared

    return register


def parse_command(command: Sequence[str]) -> StepCall[Any] | None:
    """Return the call whose command this is, or None for any other command."""
    return next(filter(None, (declared.parse(command) for declared in STEPS)), None)
