"""Read the log file of a server that has ``logging_collector`` on, and therefore prints almost nothing itself."""

from contextlib import suppress
from pathlib import Path

from hasys.resources.application import output_files
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util import name_service
from hasys.util.files import is_regular_file, read_note


class CollectorLog:
    """The collector's output since the last start. The methods read the data directory, so they run in a thread."""

    def __init__(self, cluster: PostgresCluster) -> None:
        self._cluster = cluster
        self._previous_end: tuple[Path | None, int] = None, 0

    def record_start_offset(self) -> None:
        """Record where the log of the previous run ends, because the next run may append to the same file."""
        file = self._current_file()
        self._previous_end = file, output_files.file_size(file) if file else 0

    def tail(self) -> str:
        """Return the end of the log, or an empty string if the server has no collector that writes plain text."""
        file, (previous_file, size) = self._current_file(), self._previous_end
        return output_files.tail(file, size if file == previous_file else 0) if file else ""

    def _current_file(self) -> Path | None:
        for line in read_note(self._cluster.data / "current_logfiles").splitlines():
            kind, _, name = line.partition(" ")
            file = self._cluster.data / name
            with suppress(OSError):
                # The server's user controls the name, and must not make the agent show other users' files.
                if (
                    kind == "stderr"
                    and is_regular_file(file)
                    and file.stat().st_uid == name_service.find_user(self._cluster.user).pw_uid
                ):
                    return file
        return None
