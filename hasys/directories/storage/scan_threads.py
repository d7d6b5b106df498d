"""The threads that scan a replica before it is used. Several requests at once keep a disk busy."""

import os
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress

THREADS = 8


def run_tasks[T](tasks: Iterable[T], run: Callable[[T], Iterable[T]]) -> None:
    """Run tasks in parallel, together with the further tasks that ``run`` returns, which come first.

    The first exception ends the work, and is raised once all threads have stopped.
    """
    stack, errors, changed, running = list(tasks)[::-1], list[Exception](), threading.Condition(), 0

    def work() -> None:
        nonlocal running
        with suppress(OSError):  # With the worker's priority, a scan would compete with the leases.
            os.setpriority(os.PRIO_PROCESS, 0, max(0, os.getpriority(os.PRIO_PROCESS, 0)))
        while True:
            with changed:
                while running and not stack and not errors:
                    changed.wait()
                if errors or not stack:
                    return changed.notify_all()
                task, further = stack.pop(), list[T]()
                running += 1
            try:
                further += run(task)
            except Exception as error:
                errors.append(error)
            with changed:
                running -= 1
                stack.extend(further)
                changed.notify(len(further))

    threads = [threading.Thread(target=work, name="scan", daemon=True) for _ in range(THREADS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]
