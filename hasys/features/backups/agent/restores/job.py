"""Work that outlasts the request or the driver that has started it."""

import logging
from collections.abc import Awaitable, Callable

import anyio
from anyio.abc import TaskGroup

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused

log = logging.getLogger(__name__)


class Job[Result]:
    """A task that starts at once. A repeated request finds it by its ``key``."""

    def __init__(self, tasks: TaskGroup, work: Callable[[], Awaitable[Result]], key: object = None) -> None:
        self.key = key
        self._scope, self._ended = anyio.CancelScope(), anyio.Event()
        self._outcome: Result | HasysError = Refused(msg("postgresql_restore.cancelled", "the restore was cancelled"))
        tasks.start_soon(self._run, work)

    async def _run(self, work: Callable[[], Awaitable[Result]]) -> None:
        try:
            with self._scope:
                self._outcome = await work()
        except (HasysError, OSError) as e:
            self._outcome = Refused(str(e))
        except Exception as e:  # Do not affect the other groups on this node.
            log.exception("unexpected error in a restore")
            error = msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
            self._outcome = Refused(error)
        finally:
            self._ended.set()

    @property
    def is_running(self) -> bool:
        return not self._ended.is_set()

    async def wait(self, seconds: float) -> bool:
        """Return whether the job has ended within that time."""
        with anyio.move_on_after(seconds):
            await self._ended.wait()
        return not self.is_running

    def result(self) -> Result:
        """Return the result of a job that has ended, or raise its error."""
        if isinstance(self._outcome, HasysError):
            raise self._outcome
        return self._outcome

    def cancel(self) -> None:
        self._scope.cancel()

    async def cancel_and_wait(self) -> None:
        self.cancel()
        await self._ended.wait()
