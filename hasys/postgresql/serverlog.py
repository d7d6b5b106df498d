"""Reads the log file of a server that has ``logging_collector`` on, and therefore prints almost nothing itself."""

from __future__ import annotations

import pwd
from contextlib import suppress
from pathlib import Path

from hasys.postgresql.cluster import Cluster
from hasys.procfs import text
from hasys.resources import output


class CollectedLog:
    """The collector's output since the last start. The methods read the data directory, so they run in a thread."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._earlier: tuple[Path | None, int] = None, 0

    def mark(self) -> None:
        """Note where the log of the previous run ends, because the next run may append to the same file."""
        file = self._file()
        self._earlier = file, output.size(file) if file else 0

    def tail(self) -> str:
        """Return the end of the log, or an empty string if the server has no collector that writes plain text."""
        file, (earlier, size) = self._file(), self._earlier
        return output.tail(file, size if file == earlier else 0) if file else ""

    def _file(self) -> Path | None:
        for line in text(self._cluster.data / "current_logfiles").splitlines():
            kind, _, name = line.partition(" ")
            file = self._cluster.data / name
            with suppress(OSError):
                # The server's user controls the name, and must not make the agent show other users' files.
                if (
                    kind == "stderr"
                    and file.is_file()
                    and file.stat().st_uid == pwd.getpwnam(self._cluster.user).pw_uid
                ):
                    return file
        return None
