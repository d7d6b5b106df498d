"""The interface through which a procedure reaches the cluster and the user."""

from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client


class TaskRunner(Protocol):
    """Runs one task with a client. Ctrl-C cancels the task, and raises ``KeyboardInterrupt`` if that ends it.

    Procedures are synchronous, because a prompt or an inspection in an event loop would not notice Ctrl-C.
    """

    def __call__[Result](self, task: Callable[[Client], Coroutine[Any, Any, Result]]) -> Result: ...


class Confirmation(Protocol):
    """Asks whether to apply the plan that was just shown, and raises an exception unless the user agrees."""

    def __call__(self, *, default: bool) -> None: ...


@dataclass(frozen=True, slots=True)
class Session:
    """The callbacks of one invocation, and the options that all procedures have."""

    run: TaskRunner
    on_progress: ProgressCallback
    on_warning: ProgressCallback
    confirm: Confirmation
    ask: Callable[[str], bool]
    """Offers an optional step, and returns whether the user wants it."""
    timeout: float
    dry_run: bool = False
    yes: bool = False

    def is_confirmed(self, *, default: bool) -> bool:
        """Ask for consent if it is needed. Return False only in a dry run, because a refusal raises an exception."""
        if not (self.dry_run or self.yes):
            self.confirm(default=default)
        return not self.dry_run
