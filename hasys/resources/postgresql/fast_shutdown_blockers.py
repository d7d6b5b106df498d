"""Decide which processes may delay a fast shutdown, during which no client is served.

PostgreSQL first waits for logical WAL senders and then writes the shutdown checkpoint. After that it waits without a
time limit until the physical WAL senders have delivered the checkpoint and the archiver has emptied its queue. At
last it waits for connections that arrived during the shutdown.
"""

from collections.abc import Mapping

from hasys.resources.postgresql.settings import ROLE

ARCHIVER_TIMEOUT_SECONDS = 5.0
"""The time that the archiver gets after the checkpoint has been written and delivered."""
_CHECKPOINT_WRITTEN = ("shut down", "shut down in recovery")


def find_late_connections(titles: Mapping[int, str], postmaster: int) -> list[int]:
    """Return the processes of connections that have not sent their startup packet. They have the postmaster's title.

    Before version 18, a postmaster that is shutting down waits for them until ``authentication_timeout``. A client of a
    virtual IP that has just been removed cannot send that packet any more.
    """
    return [pid for pid, title in titles.items() if pid != postmaster and title and title == titles.get(postmaster)]


class ShutdownTracker:
    """The progress of one shutdown, which is observed at regular intervals."""

    def __init__(self) -> None:
        self._senders: dict[int, str] = {}
        self._complete_at: float | None = None

    def find_blockers_to_terminate(self, state: str, titles: Mapping[int, str], now: float) -> list[int]:
        """Return the processes that delay PostgreSQL's fast shutdown and should be sent SIGTERM.

        ``state`` is the cluster state in the control file.

        A sender's title shows its position, so an unchanged title means a stalled consumer. The senders for replicas of
        hasys are idle until the checkpoint is written. They must live to deliver it, or this node needs a rewind.
        """
        written = state in _CHECKPOINT_WRITTEN
        senders = {
            pid: title
            for pid, title in titles.items()
            if " walsender " in title and (written or (state != "shutting down" and f" walsender {ROLE} " not in title))
        }
        stalled = [pid for pid, title in senders.items() if self._senders.get(pid) == title]
        self._senders = senders
        if not written or senders:
            return stalled
        if self._complete_at is None:
            self._complete_at = now
            return []
        # On SIGTERM the archiver finishes its current file, so the archive receives no truncated one.
        return [pid for pid, title in titles.items() if title.startswith("postgres: ") and ": archiver" in title]

    def is_overdue(self, now: float) -> bool:
        """Return whether the remaining processes are to be killed. Unarchived segments stay in pg_wal."""
        return self._complete_at is not None and now >= self._complete_at + ARCHIVER_TIMEOUT_SECONDS
