"""Remember across a crash of the machine which OCF resources were started here and never stopped.

A reboot removes the stop markers, but not what an agent has written to the disk, such as a link in /etc/cron.d. With
this list, a Standby can tell such a leftover from a service that an administrator has started.
"""

import json
import logging
from contextlib import suppress
from pathlib import Path

import anyio

from hasys.config.state import records
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.ocf.pending_stops import IDLE_POLL_SECONDS
from hasys.resources.ocf.stop_requests import list_markers
from hasys.util.async_commands import run_abandonable

log = logging.getLogger(__name__)

FILE_NAME = "ocf-started.json"


class Leftovers:
    """A file with the boot ID of each stop marker. It is written in the background, so that no start waits for it."""

    def __init__(self, data_dir: Path, runtime: RuntimeRecords) -> None:
        self._path, self._records = data_dir / FILE_NAME, runtime
        self._saved: dict[str, str] = {}
        with suppress(OSError, records.Damaged):
            self._saved = records.read(self._path, lambda content: dict(json.loads(content))) or {}
        self._from_earlier_boots = {key: boot for key, boot in self._saved.items() if boot != runtime.boot_id}
        self._has_failed = False

    def take(self, group: str, name: str) -> bool:
        """Return whether an earlier boot ended without stopping the resource. This is true at most once."""
        return self._from_earlier_boots.pop(f"{group}/{name}", None) is not None

    async def run(self) -> None:
        """Keep the file current until cancelled."""
        while True:
            await self.save()
            await anyio.sleep(IDLE_POLL_SECONDS)

    async def save(self) -> None:
        """Write the file if the markers have changed."""
        marked = {f"{path.parent.name}/{path.stem}": self._records.boot_id for path in list_markers(self._records)}
        for key in marked:
            self._from_earlier_boots.pop(key, None)
        if (entries := self._from_earlier_boots | marked) == self._saved:
            return
        try:
            await run_abandonable(records.write, self._path, json.dumps(entries).encode())
        except OSError as error:
            if not self._has_failed:
                log.warning("cannot write %s: %s", self._path, error.strerror)
            self._has_failed = True
        else:
            self._saved, self._has_failed = entries, False
