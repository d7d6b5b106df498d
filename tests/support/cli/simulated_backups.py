"""Simulate the steps of ``hasys data`` on one node, whose repository has one backup of the group ``db``."""

import time
from dataclasses import dataclass, field, replace
from typing import Any

from hasys.api.schema.node_steps import backup_setup_steps, backup_steps, kit_steps, postgresql_steps, restore_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.model.backup_setup import Access, Envelope, NodeFacts
from hasys.model.data_restore import DONE, INSTALLING, Marker, Outcome, Prepared, Source
from hasys.model.snapshots import Snapshot

SNAPSHOT = Snapshot("a" * 64, 1_700_000_000.25, group="db", directories=("/var/www",))
_PRESENT = Source(SNAPSHOT.time + 60, "b" * 64)
_REPLIES: dict[Any, object] = {
    backup_setup_steps.inspect: NodeFacts(),
    backup_setup_steps.set_mark: False,
    backup_setup_steps.has_mark: True,
    backup_setup_steps.connect: Access("set", repository_id="1", is_created=True),
    backup_setup_steps.create_key: "key",
    backup_setup_steps.export_secrets: Envelope(),
    backup_steps.open_repository: backup_steps.RepositoryInfo("1"),
    backup_steps.back_up: SNAPSHOT,
    backup_steps.list_snapshots: backup_steps.SnapshotPage((SNAPSHOT,)),
    postgresql_steps.backup_prepare: {"needs_restart": True, "is_foreign": False, "backups": 0},
    restore_steps.back_up_present: _PRESENT,
    restore_steps.finish_software: "",
}


@dataclass
class SimulatedBackups:
    """Follows docs/development/architecture/backups.md, except that the files are replaced in an instant."""

    has_room: bool = True
    has_changed_programs: bool = False
    installed: list[Marker] = field(default_factory=list)
    _armed: Marker | None = None
    _done_at: float = 0.0
    """The agent ends a restore with a database only after that has started, when the group may already be running."""
    _requests: set[str] = field(default_factory=set)

    @property
    def handlers(self) -> Handlers:
        return {
            **{step: lambda *_, reply=reply: reply for step, reply in _REPLIES.items()},
            restore_steps.prepare: lambda *_: Prepared(self.has_room),
            restore_steps.arm: self._arm,
            restore_steps.cancel: lambda group: self._take_request() is not None,
            restore_steps.read_outcome: self._read_outcome,
            restore_steps.request_software: lambda group, request: self._requests.add(request.restore),
            kit_steps.repair: lambda *_: kit_steps.RepairReport(("restore /etc/db.conf",) * self.has_changed_programs),
        }

    def lose_memory(self) -> None:
        self._armed = self._armed if self._armed and self._armed.database else None

    def on_start(self, node: str, *, is_database_committed: bool) -> None:
        """Note that the group starts on ``node``, which may be another one."""
        marker = self._take_request()
        if marker and marker.node == node and (is_database_committed or not marker.database):
            previous = replace(_PRESENT, node=node, copy=marker.id) if self.has_room else marker.previous
            self.installed.append(replace(marker, phase=DONE, previous=previous))
            self._done_at = time.time() + 2 if marker.database else 0.0

    def keeps_changed_programs(self, restore: Marker) -> bool:
        return self.has_changed_programs and restore.id not in self._requests

    def _arm(self, group: str, marker: Marker) -> None:
        self._armed = marker

    def _take_request(self) -> Marker | None:
        marker, self._armed = self._armed, None
        return marker

    def _read_outcome(self, group: str) -> Outcome:
        if time.time() < self._done_at:
            return Outcome(replace(self.installed[-1], phase=INSTALLING))
        return Outcome(*self.installed[-1:], copies=tuple(marker.previous.copy for marker in self.installed))
