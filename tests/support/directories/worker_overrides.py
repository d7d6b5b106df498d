"""Start a real worker with other values for limits that have no setting."""

import sys
from collections.abc import Mapping


def override_prefix(overrides: Mapping[str, str]) -> tuple[str, ...]:
    """Return a ``Node.command_prefix``. ``overrides`` maps names below ``hasys.directories`` to Python expressions."""
    lines = ["import pkgutil, runpy, sys"]
    for name, expression in overrides.items():
        owner, _, attribute = name.rpartition(".")
        target = f"pkgutil.resolve_name('hasys.directories.{owner}').{attribute}"
        lines += target, f"{target} = {expression}"  # The first line fails if the name no longer exists.
    lines += "del sys.argv[:3]", "runpy.run_module(sys.argv[0], run_name='__main__')"
    return sys.executable, "-c", "\n".join(lines)


WITHOUT_TIMERS = override_prefix(
    {
        "fs.request_prefetcher.MAX_PREFETCH_SECONDS": "3600.0",
        "protocol.checkpoints.CheckpointManager.start_next_interval_if_due": "lambda *_: False",
    }
)
"""An overdue request blocks the event loop on purpose. A checkpoint reads the disk, and keeps blocks in the cache."""
