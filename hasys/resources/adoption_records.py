"""Record under ``runDir`` what was started, so that the next agent can adopt it. The records end with a reboot."""

import json
import shutil
from pathlib import Path
from typing import Any

from hasys.linux.procfs import boot_id
from hasys.util.files import replace_file


class RuntimeRecords:
    """A directory with one JSON file per resource, which records what was started for the next agent to adopt.

    Files are replaced by rename, so a reader sees either the old or the new record. They are not synced, because a
    power loss also ends whatever they describe.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.boot_id = boot_id()

    def read(self, group: str, name: str) -> dict[str, Any] | None:
        """Return the record of a resource, or None if it is missing, unreadable or from an earlier boot."""
        try:
            raw = json.loads(self._path(group, name).read_bytes())
        except OSError, ValueError, RecursionError:
            return None
        return raw if isinstance(raw, dict) and raw.get("boot") == self.boot_id else None

    def read_group_records(self, group: str) -> list[dict[str, Any]]:
        """Return every record of the group."""
        names = sorted(file.stem for file in (self.directory / group).glob("*.json"))
        return [record for name in names if (record := self.read(group, name))]

    def write(self, group: str, name: str, record: dict[str, Any]) -> None:
        file = self._path(group, name)
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        replace_file(file, json.dumps({**record, "boot": self.boot_id}).encode(), durable=False)

    def delete(self, group: str, name: str) -> None:
        self._path(group, name).unlink(missing_ok=True)

    def delete_group_records(self, group: str) -> None:
        directory = self.directory / group
        if directory.is_dir():
            shutil.rmtree(directory, ignore_errors=True)

    def _path(self, group: str, name: str) -> Path:
        return self.directory / group / f"{name}.json"
