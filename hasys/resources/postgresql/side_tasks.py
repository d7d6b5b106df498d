"""Run periodic work beside the primary or standby role, so that its failures cannot end the role."""

import logging
from collections.abc import Awaitable, Callable, Iterable

import anyio

from hasys.model.errors import HasysError

log = logging.getLogger(__name__)

RESTART_SECONDS = 5.0
"""The delay before a side task that has failed is started again."""


async def run_with_side_tasks(
    role: Callable[[], Awaitable[object]], side_tasks: Iterable[Callable[[], Awaitable[object]]]
) -> None:
    """Run ``role`` until it ends, and ``side_tasks`` for as long as it runs. Raise the error of the role unchanged."""
    errors: list[Exception] = []  # A task group would wrap the error in an exception group.
    async with anyio.create_task_group() as tasks:
        for task in side_tasks:
            tasks.start_soon(_restart_on_failure, task)
        try:
            await role()
        except Exception as e:
            errors.append(e)
        tasks.cancel_scope.cancel()
    if errors:
        raise errors[0]


async def _restart_on_failure(task: Callable[[], Awaitable[object]]) -> None:
    while True:
        try:
            await task()
        except (HasysError, OSError) as e:
            log.warning("a PostgreSQL side task failed: %s", e)
        except Exception:
            log.exception("unexpected error in a PostgreSQL side task")
        else:
            return
        await anyio.sleep(RESTART_SECONDS)
