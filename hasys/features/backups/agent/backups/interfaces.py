"""The key of the backup service, and what the schedule of a group needs from its node."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Protocol

from hasys.model.snapshots import SCHEDULED, Snapshot
from hasys.resources.kind_registration import ServiceKey
from hasys.v1 import objects_pb2 as pb
lazy from hasys.features.backups.agent.backups.service import BackupService
lazy from hasys.features.backups.restic.repository import Repository

BACKUPS: ServiceKey[BackupService] = ServiceKey()


class Duty(Enum):
    """The part that a node has in the backups of a group."""

    NONE = auto()
    WATCH = auto()
    """No replica can be backed up, and this node raises the alert when a backup is late."""
    FALLBACK = auto()
    """This is the Active, which takes a backup only if the Standby does not."""
    FIRST = auto()


@dataclass(frozen=True, slots=True)
class BackupRequest:
    """The purpose of one backup."""

    reason: str = SCHEDULED
    labels: Mapping[str, str] = field(default_factory=dict)


class BackupHost(Protocol):
    """One group on one node, with one repository."""

    node: str
    repository: Repository

    @property
    def group(self) -> pb.Group: ...

    def find_duty(self) -> Duty: ...

    def has_store(self) -> bool:
        """Return whether ``group`` is current, and reports reach a leader."""

    def find_obstacle(self) -> str:
        """Return why nothing may be backed up or deleted now, or ""."""

    def list_pinned(self) -> Collection[str]: ...

    async def take_snapshot(
        self, request: BackupRequest, earlier: Sequence[Snapshot], on_mass_change: Callable[[Snapshot, str], None]
    ) -> tuple[Snapshot, Sequence[str]]:
        """Return a new snapshot and its warnings. ``on_mass_change`` gets the last intact one, and the paths."""

    def record_event(self, reason: str, cause: str) -> None: ...

    async def report(self, status: pb.GroupBackupStatus) -> None: ...
