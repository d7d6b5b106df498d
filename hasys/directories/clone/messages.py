"""What a clone process exchanges with the agent and with a worker. Names and fields are the wire format."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field

from hasys.util import dataclass_json

# ---- with a worker, one datagram each

TAKE, FREEZE, THAW = b"take", b"freeze", b"thaw"
"""The requests. ``FREEZE`` is a ``TAKE`` after which the replica stays unchanged until ``THAW``."""
MAX_FREEZE_SECONDS = 0.3
"""A worker ends a freeze by itself after this time, which leaves a write time to complete within half a second."""


@dataclass(frozen=True, slots=True)
class WorkerReply:
    """The first line of the file that is attached to a reply. The second has the change sets, by path."""

    refusal: str = ""
    """Why the replica cannot be frozen now, or why it has not stayed frozen."""
    exclusions: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The exclusions of each directory that is being replicated, by path."""
    until: int = 0
    """See :attr:`hasys.model.in_sync_set.ReplicaMetadata.until`."""


# ---- with the agent, one line each


@dataclass(frozen=True, slots=True)
class CloneRequest:
    """The argument of a clone process, which ends when its standard input is closed."""

    run_dir: str
    groups: Mapping[str, tuple[str, ...]]
    """The paths of each group."""
    is_backup: bool
    homes: Mapping[str, str] = field(default_factory=dict)
    """The directory on the spare disk for each path that does not hold its own clone."""
    quiesces: bool = False
    """Whether the agent freezes applications for the last passes. See :class:`QuiesceStep`."""

    def command(self) -> tuple[str, ...]:
        return sys.executable, "-P", "-m", "hasys.directories.clone", dataclass_json.encode(self).decode()


@dataclass(frozen=True, slots=True)
class QuiesceStep:
    """Asks the agent to freeze the applications, which it answers with an empty line, or the next time to thaw them."""


@dataclass(frozen=True, slots=True)
class CloneReady:
    """The clones are complete. Those of a backup stay unchanged for as long as the process runs."""

    frozen_at: float
    """In seconds since the epoch."""
    workers: Mapping[str, WorkerReply]
    """The state of each group's replica during the freeze."""
    freezes: int
    """The number of attempts. The remaining fields describe the last one."""
    frozen_seconds: float
    examined: int
    copied_bytes: int


@dataclass(frozen=True, slots=True)
class CloneFailed:
    """The clones cannot be made, or have to be given up."""

    text: str


type ToAgent = QuiesceStep | CloneReady | CloneFailed


def send_to_agent(message: ToAgent) -> None:
    sys.stdout.buffer.write(dataclass_json.encode(message) + b"\n")
    sys.stdout.buffer.flush()
