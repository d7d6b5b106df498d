"""Test the schedules of two nodes that share a store and a repository, in virtual time."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

import anyio
import pytest

from hasys.api.schema.group_backups import owner_of
from hasys.features.backups.agent.backups import schedule
from hasys.features.backups.agent.backups.interfaces import BackupRequest, Duty
from hasys.features.backups.agent.backups.schedule import GroupSchedule
from hasys.features.backups.restic import errors
from hasys.model.errors import Refused, Unavailable
from hasys.model.snapshots import UNDO, Snapshot
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio
HOUR = 3600
COMPLETED, FAILED, OVERDUE = "GroupBackupCompleted", "GroupBackupFailed", "GroupBackupOverdue"


class World:
    """The store, the repository and the clock."""

    location = "/backups"

    def __init__(self) -> None:
        backup = pb.GroupBackup(repository=self.location, every={"seconds": HOUR}, keep={"seconds": 100 * HOUR})
        self.group = pb.Group(spec=pb.GroupSpec(backup=backup))
        self.stored: list[Snapshot] = []
        self.events: list[str] = []
        self.offset, self.has_leader, self.reports, self.checks = 1.8e9, True, 0, 0
        self.check_error: Exception | None = None
        self.active, self.standby = Host(self, "n1", Duty.FALLBACK), Host(self, "n2", Duty.FIRST)

    def now(self) -> float:
        return anyio.current_time() + self.offset

    async def run(self, hours: float, midway: Callable[[], None] = lambda: None) -> list[str]:
        """Start both agents anew, and return the node of each new snapshot."""
        before = list(self.stored)
        async with anyio.create_task_group() as tasks:
            for host in (self.active, self.standby):
                tasks.start_soon(GroupSchedule(host, self.now).run)
            await anyio.sleep(hours * HOUR / 2)
            midway()
            await anyio.sleep(hours * HOUR / 2)
            tasks.cancel_scope.cancel()
        return [item.node for item in self.stored if item not in before]

    def fail_with(self, error: Exception | None) -> None:
        self.active.error = self.standby.error = error

    async def snapshots(self, group: str) -> list[Snapshot]:
        return sorted(self.stored, key=lambda item: item.time)

    async def check(self, part: int, parts: int) -> None:
        self.checks += 1
        if self.check_error:
            raise self.check_error

    async def forget(self, ids: Sequence[str], repack: bool) -> None:
        self.stored = [item for item in self.stored if item.id not in ids]

    async def prune(self) -> None:
        self.fail_with(None)


@dataclass
class Host:
    repository: Any
    node: str
    duty: Duty
    error: Exception | None = None
    duration: float = 100.0
    obstacle: str = ""
    sees_mass_change: bool = False
    pinned: list[str] = field(default_factory=list)

    @property
    def group(self) -> Any:
        return self.repository.group

    def find_duty(self) -> Duty:
        return self.duty

    def has_store(self) -> bool:
        return self.repository.has_leader

    def find_obstacle(self) -> str:
        return self.obstacle

    def list_pinned(self) -> list[str]:
        return self.pinned

    async def take_snapshot(
        self, request: BackupRequest, earlier: Sequence[Snapshot], on_mass_change: Callable[[Snapshot, str], None]
    ) -> tuple[Snapshot, Sequence[str]]:
        world, previous = self.repository, earlier[-1].id if earlier else ""
        snapshot = Snapshot(
            str(anyio.current_time()), world.now(), owner=owner_of(self.group), node=self.node, previous=previous
        )
        if self.sees_mass_change:
            on_mass_change(earlier[-1], "/srv")
        if self.error:
            raise self.error
        await anyio.sleep(self.duration)
        world.stored.append(snapshot)
        return snapshot, []

    def record_event(self, reason: str, cause: str) -> None:
        self.repository.events.append(reason)

    async def report(self, status: pb.GroupBackupStatus) -> None:
        if not self.repository.has_leader:
            raise Unavailable
        status.node = self.node
        self.repository.reports += 1
        self.repository.group = pb.Group(
            spec=self.group.spec, status=pb.GroupStatus(backup=status, restore=self.group.status.restore)
        )


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setattr(schedule, "POLL_SECONDS", 60.0)
    monkeypatch.setattr(schedule, "SETTLE_SECONDS", 120.0)
    return World()


async def test_standby_keeps_the_interval_across_restarts(world: World) -> None:
    assert await world.run(1.5) == ["n2", "n2"]
    assert await world.run(0.3) == []
    assert await world.run(0.5) == ["n2"]
    assert (world.events, world.checks, world.group.status.backup.backup_count) == ([COMPLETED], 1, 3)
    assert world.reports <= 10


async def test_one_backup_follows_a_restore_at_once(world: World) -> None:
    await world.run(0.2)
    world.group.status.restore.MergeFrom(pb.RestoreStatus(phase="Restored", updated={"seconds": int(world.now())}))
    assert await world.run(0.5) == ["n2"]


async def test_backup_of_a_lone_survivor_is_not_forgotten_at_its_reboot(world: World) -> None:
    await world.run(0.2)
    world.has_leader, world.standby.duty, world.active.duty = False, Duty.NONE, Duty.FIRST
    await GroupSchedule(world.active, world.now).back_up(BackupRequest(reason="Requested"))
    assert await world.run(0.3, lambda: setattr(world, "has_leader", True)) == []
    assert [info.node for info in world.group.status.backup.backups] == ["n2", "n1"]


async def test_lone_survivor_continues_from_the_repository(world: World) -> None:
    await world.run(0.5)
    world.has_leader, world.standby.duty, world.active.duty = False, Duty.NONE, Duty.FIRST
    assert await world.run(2) == ["n1", "n1"]
    assert await world.run(0.3, lambda: setattr(world, "has_leader", True)) == []
    assert (world.events, world.group.status.backup.backup_count) == ([COMPLETED], 3)


@pytest.mark.parametrize("jump", [-2 * HOUR, -9000 * HOUR, 9000 * HOUR])
async def test_clock_jump_neither_stops_nor_expires_backups(world: World, jump: int) -> None:
    await world.run(5, lambda: setattr(world, "offset", world.offset + jump))
    assert len(world.stored) in (5, 6)
    assert world.events == [COMPLETED]


async def test_active_stands_in_for_a_standby_that_fails(world: World) -> None:
    world.standby.error = errors.ResticMissing("no restic")
    assert await world.run(2.9) == ["n1"] * 3
    assert world.events.count(FAILED) == 1
    assert "no restic" in world.group.status.backup.notes


@pytest.mark.parametrize(("later_duration", "nodes"), [(1e9, ["n1", "n1"]), (100, ["n1", "n2", "n2", "n2"])])
async def test_active_stands_in_for_a_standby_that_hangs(world: World, later_duration: float, nodes: list[str]) -> None:
    await world.run(0.5)
    world.standby.duration = 1e9
    assert await world.run(6.2, lambda: setattr(world.standby, "duration", later_duration)) == nodes
    assert world.events[:3] == [COMPLETED, OVERDUE, COMPLETED]


@pytest.mark.parametrize(("earlier_hours", "duration"), [(0, 5 * HOUR), (0.5, 1.5 * HOUR)])
async def test_slow_standby_keeps_its_duty(world: World, earlier_hours: float, duration: float) -> None:
    await world.run(earlier_hours)
    world.standby.duration = duration
    assert set(await world.run(6)) == {"n2"}


async def test_outage_raises_each_alert_once_and_ends_it(world: World) -> None:
    await world.run(0.5)
    world.fail_with(errors.RepositoryUnreachable("down"))
    await world.run(4, lambda: world.fail_with(None))
    assert world.events == [COMPLETED, FAILED, OVERDUE, COMPLETED]
    assert (world.group.status.backup.failure, world.group.status.backup.overdue) == ("", False)


async def test_clone_that_no_longer_fits_raises_an_alert(world: World) -> None:
    await world.run(1.3, lambda: world.fail_with(Refused("no space")))
    assert (world.events, world.group.status.backup.failure) == ([COMPLETED, FAILED], "no space")


async def test_interrupted_clone_is_repeated_without_an_alert(world: World) -> None:
    world.standby.error = Refused("the role has changed")
    assert await world.run(300 / HOUR, lambda: world.fail_with(None)) == ["n2"]
    assert world.events == [COMPLETED]


@pytest.mark.parametrize("fault", [{"duration": 1e9}, {"obstacle": "restoring"}, {"duty": Duty.WATCH}])
async def test_backup_that_never_comes_is_overdue(world: World, fault: dict[str, object]) -> None:
    world.active.duty = Duty.NONE
    vars(world.standby).update(fault)
    assert (await world.run(1.2), world.events) == ([], [OVERDUE])


async def test_mass_change_is_reported_once_although_uploads_fail(world: World) -> None:
    await world.run(0.5)
    world.standby.sees_mass_change = True
    world.fail_with(errors.RepositoryUnreachable("down"))
    await world.run(1)
    assert world.events == [COMPLETED, "MassChangeDetected", FAILED]


async def test_deleted_backups_raise_an_alert(world: World) -> None:
    await world.run(3, lambda: setattr(world, "stored", []))
    assert world.events.count("BackupsMissing") == 1


async def test_backup_before_a_restore_interrupts_a_scheduled_one(world: World) -> None:
    standby, world.standby.duration = GroupSchedule(world.standby, world.now), 1e9
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(standby.run)
        await anyio.sleep(600)
        world.standby.duration = 100
        with anyio.fail_after(200):
            assert [await standby.back_up(BackupRequest(UNDO))] == world.stored
        tasks.cancel_scope.cancel()


async def test_full_repository_is_pruned(world: World) -> None:
    world.fail_with(errors.RepositoryFull("full"))
    assert await world.run(0.5)


@pytest.mark.parametrize(
    ("append_only", "error", "count", "alerts"),
    [
        (False, None, 2, []),
        (True, None, 4, []),
        (False, errors.RepositoryLocked("busy"), 4, []),
        (False, errors.RepositoryDamaged("bad"), 4, ["BackupMaintenanceFailed"]),
    ],
)
async def test_shorter_keep_expires_at_once_if_that_is_safe(
    world: World, append_only: bool, error: Exception | None, count: int, alerts: list[str]
) -> None:
    await world.run(3.2)
    world.group.spec.backup.append_only, world.check_error = append_only, error
    await world.run(0.4, lambda: world.group.spec.backup.keep.FromSeconds(HOUR))
    assert (len(world.stored), world.events[1:]) == (count, alerts)
