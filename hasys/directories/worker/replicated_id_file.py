"""Remember which objects a primary in write-back mode has created without its replicas having received them.

If the group fails over, these objects exist only on this node, and its next resync preserves them. The file is in the
run directory, so it survives a fence or a crash of the worker. A reboot may lose unsynced files, as on any disk.
"""

from contextlib import suppress
from pathlib import Path

from hasys.directories.protocol.changes import ObjectId
from hasys.util.files import replace_file


class ReplicatedIdFile:
    """Stores the ID up to which the objects of this node's last primary have reached the required replicas."""

    def __init__(self, run_dir: Path, group: str) -> None:
        self._path = run_dir / "directories" / f"{group}.replicated"
        self.id: ObjectId = b""
        """The stored ID, or an empty string if there is none."""
        with suppress(OSError):
            self.id = self._path.read_bytes()

    def store(self, id: ObjectId) -> None:
        """Replace the ID. After an error, the earlier ID stays and more objects are preserved."""
        if id != self.id:
            with suppress(OSError):
                replace_file(self._path, id, durable=False)
                self.id = id
