"""The event loop, the signals and the resource limits of the store process."""

import asyncio
import signal
import sys
from collections.abc import Callable, Coroutine
from typing import Any

__all__ = ["on_stop_signal", "reserve_resources", "run_event_loop"]

if sys.platform == "win32":
    from hasys.portable.windows.server import on_stop_signal, reserve_resources, run_event_loop
else:
    import resource

    from hasys.linux import memory_lock
    from hasys.linux.priority import raise_priority

    def run_event_loop(main: Coroutine[Any, Any, None]) -> None:
        """Run ``main`` in a new event loop that has ``add_reader``, and whose clock is suitable for leases."""
        asyncio.run(main)

    def on_stop_signal(callback: Callable[[], None]) -> None:
        """Call ``callback`` in the running event loop when the process is asked to stop."""
        for signum in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(signum, callback)

    def reserve_resources() -> None:
        """Raise the priority and the limit of open files, and lock the memory. Raise ``OSError`` if locking fails."""
        raise_priority()
        _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))  # There is a connection for each node.
        memory_lock.lock(on_fault=True)
