"""Record the state of the groups on this node as files in the run directory.

Without a majority the agent cannot report to the store, and the guard knows only which groups it permits. The status
then reads from these files whether a permitted group serves, and since when. They outlive a restart of the agent.
"""

import logging
import os
import time
from enum import StrEnum
from pathlib import Path

from hasys.model.value_class import value_class
from hasys.util.files import PUBLIC_MODE, replace_file

log = logging.getLogger(__name__)
_DIRECTORY = "group-states"
AGENT_SOCKET = "agent.sock"
"""The socket in the run directory on which the agent gives root the details, and accepts operations."""


class GroupState(StrEnum):
    """The state of a group on this node."""

    SERVING = "serving"
    FAILED = "failed"
    INACTIVE = "inactive"
    """The group is starting, stopping or absent. This state has no file."""


@value_class
class StateRecord:
    """A state and the ``time.monotonic`` at which the group entered it."""

    state: GroupState
    since: float


def write(run_dir: Path, group: str, state: GroupState) -> bool:
    """Record the state of a group, and return whether that succeeded. A recorded state keeps its time."""
    file = run_dir / _DIRECTORY / group
    try:
        if state is GroupState.INACTIVE:
            file.unlink(missing_ok=True)
        elif (entry := _read_record(file)) is None or entry.state is not state:
            file.parent.mkdir(exist_ok=True)
            replace_file(file, f"{state} {time.monotonic()}".encode(), PUBLIC_MODE, durable=False)
    except OSError as error:
        log.warning("%s: %s", file, error.strerror)
        return False
    return True


def read(run_dir: Path, state: GroupState) -> dict[str, float]:
    """Return the groups that are in this state, each with the ``time.monotonic`` at which it entered it."""
    try:
        names = [name for name in os.listdir(run_dir / _DIRECTORY) if not name.startswith(".")]
    except OSError:
        return {}
    entries = {name: _read_record(run_dir / _DIRECTORY / name) for name in names}
    return {name: entry.since for name, entry in entries.items() if entry is not None and entry.state is state}


def _read_record(file: Path) -> StateRecord | None:
    try:
        state, since = file.read_text().split()
        return StateRecord(GroupState(state), float(since))
    except OSError, ValueError:
        return None
