"""The files through which the guard and the agent agree that a resource still needs its stop command.

The guard runs no commands, so it cannot undo what such a resource leaves in the kernel or elsewhere. The agent creates
a marker before the start. A fence renames it, which requests the stop, and the agent deletes it once the stop command
has succeeded. The guard releases no group that has a marker under either name.
"""

import os
from contextlib import suppress

REQUEST_SUFFIX = ".stop"


def request_stop(path: str) -> None:
    """Rename the marker, if it exists, so that the agent runs the stop command."""
    with suppress(FileNotFoundError):
        os.rename(path, path + REQUEST_SUFFIX)


def has_marker(path: str) -> bool:
    """Return whether the marker exists under either name. The order of the checks allows for a concurrent rename."""
    return os.path.exists(path) or os.path.exists(path + REQUEST_SUFFIX)
