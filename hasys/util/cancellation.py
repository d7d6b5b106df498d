"""Distinguish the cancellation of a task from the cancellation of something that the task awaited.

Both reach a coroutine as the same exception. Task groups silently absorb a cancellation that was not requested: asyncio
treats it as the normal end of that task, and anyio as the end of all tasks in the group.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NoReturn

from hasys.model.errors import HasysError


class UnexpectedExit(HasysError):
    """A long-running component of the process ended without being asked to."""


def is_task_cancelling() -> bool:
    """Return whether the current task is being cancelled, as opposed to a call or connection that it awaits."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


async def finish_despite_cancellation[Result](cleanup: Awaitable[Result]) -> Result:
    """Await the last, bounded step of a command, such as a rollback, and ignore cancellations of the caller meanwhile.

    A second Ctrl-C still ends it, because that cancels every task.
    """
    task = asyncio.ensure_future(cleanup)
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            if caller := asyncio.current_task():
                caller.uncancel()
    return task.result()


async def run_until_cancelled(name: str, component: Callable[[], Awaitable[object]]) -> NoReturn:
    """Run a component of a process until its task is cancelled.

    If the component ends earlier, raise its exception, or :class:`UnexpectedExit` if it had none.
    """
    try:
        await component()
    except asyncio.CancelledError as e:
        if is_task_cancelling():
            raise
        raise UnexpectedExit(f"{name} exited because something that it awaited was cancelled") from e
    raise UnexpectedExit(f"{name} exited unexpectedly")
