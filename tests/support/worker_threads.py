"""Keep anyio's worker threads from outliving a test, or a namespace that the test has entered."""

import sys
import threading


def retire_worker_threads() -> None:
    """Make the next call in a thread start a new one, which inherits the namespaces of the caller.

    From anyio 4.17 on, all event loops share their threads. One from an earlier test would change the host's network.
    """
    backend = sys.modules.get("anyio._backends._asyncio")
    pool = getattr(backend, "_threadpool", None)
    if pool is not None and pool.workers:
        backend._threadpool = type(pool)()
        threading.Thread(target=pool.shutdown, daemon=True).start()  # It waits for a thread that hangs.
