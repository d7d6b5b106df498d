"""Tests for how a two-node agent informs its guard of the groups that it would take over from their Active.

The last tests cover the split-brain record that is saved when a quorum override loses.
"""

from collections.abc import Callable, Mapping
from pathlib import Path

import anyio
import pytest
import yaml
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema import kinds
from hasys.api.schema.kinds import Resource
from hasys.guard.client import FenceReport, GuardUnavailable, OverrideReport
from hasys.guard.protocol import StandbyGroup
from hasys.model.adoption import AdoptionPhase
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.cluster.persistent_object_cache import DiskCache
from hasys.reconciler.cluster.split_brain_record import SplitBrainRecorder
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.reconciler.guard.report_forwarder import GuardReporter
from hasys.reconciler.guard.standby_groups_sender import StandbyGroupsSender, takeover_epoch
from hasys.reconciler.state_sender_base import RETRY_SECONDS
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import has_message
from tests.support.reconciler.fakes import NODE, app, group, vip

pytestmark = pytest.mark.anyio


class RecordingGuard:
    """A guard that records each update, after failing the next ``failures_left`` of them."""

    def __init__(self) -> None:
        self.session, self.is_connected = 1, True
        self.updates: list[Mapping[str, StandbyGroup]] = []
        self.failures_left = 0

    def is_frozen(self, group: str) -> bool:
        return False

    async def set_standby(self, groups: Mapping[str, StandbyGroup]) -> None:
        if self.failures_left:
            self.failures_left -= 1
            raise GuardUnavailable("guard: connection lost")
        self.updates.append(groups)


def group_on_n2() -> pb.Group:
    result = group("n2", 4)
    assert isinstance(result, pb.Group)
    return result


def set_manual_failover(web: pb.Group) -> None:
    web.spec.failover.mode = pb.Failover.Manual


def set_paused(web: pb.Group) -> None:
    web.status.paused = True


def set_stopped(web: pb.Group) -> None:
    web.status.assignment.stopped = True


def set_deleting(web: pb.Group) -> None:
    web.metadata.deleting.CopyFrom(Timestamp(seconds=1))


def unassign(web: pb.Group) -> None:
    web.status.assignment.node = ""


def assign_here(web: pb.Group) -> None:
    web.status.assignment.node = NODE


def exclude_this_node(web: pb.Group) -> None:
    del web.spec.nodes[:]
    web.spec.nodes.add(name="n2")


def test_earlier_failure_on_this_node_does_not_prevent_a_takeover() -> None:
    web = group_on_n2()
    web.status.failures[NODE].epoch = 3
    assert takeover_epoch(web, NODE) == 5


@pytest.mark.parametrize("phase", AdoptionPhase)
def test_no_takeover_while_the_active_may_be_handing_the_group_to_another_manager(phase: AdoptionPhase) -> None:
    web = group_on_n2()
    web.status.adoption.phase = phase.value
    assert bool(takeover_epoch(web, NODE)) == (phase in ("Stopping", "Adopted"))


def test_takeover_epoch_exceeds_every_known_epoch() -> None:
    web = group_on_n2()
    assert takeover_epoch(web, NODE) == 5
    web.status.assignment.previous_epoch = 9
    assert takeover_epoch(web, NODE) == 10


@pytest.mark.parametrize(
    "modify",
    [
        set_manual_failover,
        set_paused,
        set_stopped,
        set_deleting,
        unassign,
        assign_here,
        exclude_this_node,
    ],
)
def test_no_takeover_when_operator_decides_or_group_cannot_run_here(
    modify: Callable[[pb.Group], None],
) -> None:
    web = group_on_n2()
    modify(web)
    assert takeover_epoch(web, NODE) == 0


@pytest.mark.parametrize(("is_revoked", "groups"), [(False, {"web": StandbyGroup(6, 10.5)}), (True, {})])
async def test_target_of_a_switchover_takes_over_from_a_source_that_dies_during_its_stop(is_revoked, groups) -> None:
    cache, guard, web = ObjectCache(), RecordingGuard(), group_on_n2()
    web.status.assignment.CopyFrom(
        pb.Assignment(node=NODE, epoch=5, previous_node="n2", previous_epoch=4, revoked=is_revoked)
    )
    source = pb.Node(metadata={"name": "n2"}, status={"watchdog": {"seconds": 10}})
    cache.apply(WatchBatch([(kinds.wrap(obj), False) for obj in (web, source, app())], synced=True))
    sender = StandbyGroupsSender(cache, guard, NODE)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(sender.run)
        sender.schedule_send()
        await anyio.wait_all_tasks_blocked()
        tasks.cancel_scope.cancel()
    assert guard.updates == [groups]


async def test_no_takeover_once_a_guest_has_mounted_a_disk_without_a_reservation() -> None:
    cache, guard = ObjectCache(), RecordingGuard()
    disks = [
        pb.SharedDisk(metadata={"name": "data", "group": "web"}, status={"unreserved_in_guest": value})
        for value in (False, True)
    ]
    cache.apply(WatchBatch([(kinds.wrap(group_on_n2()), False)], synced=True))
    sender = StandbyGroupsSender(cache, guard, NODE)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(sender.run)
        for disk in disks:
            assert cache.apply(WatchBatch([(kinds.wrap(disk), False)])) == {"web"}
            sender.schedule_send()
            await anyio.sleep(RETRY_SECONDS)
        tasks.cancel_scope.cancel()
    assert [list(update) for update in guard.updates] == [["web"], []]


async def test_standby_groups_are_sent_on_change_and_to_new_guard() -> None:
    cache, guard = ObjectCache(), RecordingGuard()
    sender = StandbyGroupsSender(cache, guard, NODE)
    guard.failures_left = 1
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(sender.run)
        sender.schedule_send()
        await anyio.sleep(0.1)
        assert not guard.updates, "nothing is known yet"
        cache.apply(WatchBatch([(kinds.wrap(group_on_n2()), False)], synced=True))
        sender.schedule_send()
        await anyio.sleep(RETRY_SECONDS * 1.5)
        assert guard.updates == [{"web": StandbyGroup(5)}]
        sender.schedule_send()
        await anyio.sleep(0.1)
        assert guard.updates == [{"web": StandbyGroup(5)}]
        guard.session = 2
        sender.schedule_send()
        await anyio.sleep(0.1)
        assert guard.updates == [{"web": StandbyGroup(5)}, {"web": StandbyGroup(5)}]
        tasks.cancel_scope.cancel()


async def test_drained_node_is_standby_for_no_group() -> None:
    cache, guard = ObjectCache(), RecordingGuard()
    node = pb.Node(metadata=pb.Metadata(name=NODE))
    node.spec.drained = True
    cache.apply(WatchBatch([(kinds.wrap(group_on_n2()), False), (kinds.wrap(node), False)], synced=True))
    sender = StandbyGroupsSender(cache, guard, NODE)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(sender.run)
        sender.schedule_send()
        await anyio.sleep(0.1)
        tasks.cancel_scope.cancel()
    assert guard.updates == [{}]


@pytest.mark.parametrize(("partner", "groups"), [(NODE, {"web"}), ("", set())])
async def test_node_is_standby_only_if_its_drbd_replica_is_in_sync(partner: str, groups: set[str]) -> None:
    cache, guard, web = ObjectCache(), RecordingGuard(), group_on_n2()
    web.status.copies["volume"].CopyFrom(pb.Copies(system="1", primary="n2", partner=partner))
    volume = pb.ReplicatedVolume(metadata=pb.Metadata(name="volume", group="web", uid="1"))
    cache.apply(WatchBatch([(kinds.wrap(obj), False) for obj in (web, volume)], synced=True))
    sender = StandbyGroupsSender(cache, guard, NODE)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(sender.run)
        sender.schedule_send()
        await anyio.wait_all_tasks_blocked()
        tasks.cancel_scope.cancel()
    assert [set(update) for update in guard.updates] == [groups]


def disk(unmount: float | None = None) -> pb.SharedDisk:
    result = pb.SharedDisk(metadata=pb.Metadata(name="disk", group="web"))
    if unmount is not None:
        result.spec.unmount_timeout.FromMilliseconds(int(unmount * 1000))
    return result


def restarting_monitor() -> pb.Monitor:
    result = pb.Monitor(metadata=pb.Metadata(name="page", group="web"))
    result.spec.restart.command.append("restart")
    return result


@pytest.mark.parametrize(
    ("members", "watchdog", "wait", "outlives"),
    [
        ([vip()], 10, 3600, 0.0),
        ([vip(), app()], 10, 0, 10.5),
        ([vip(), app()], 0, 0, 0.0),
        ([vip(), app()], 10, 3600, 3600.0),
        ([vip(), app()], 10, 8, 10.5),
        ([disk()], 0, 0, 6.0),
        ([disk(7.0)], 0, 0, 8.0),
        ([disk(0.0)], 0, 0, 1.0),
        ([disk(7.0)], 10, 0, 10.5),
        ([vip(), restarting_monitor()], 10, 0, 10.5),
    ],
    ids=[
        "addresses",
        "program",
        "no-watchdog",
        "wait",
        "short-wait",
        "mount",
        "slow-mount",
        "no-time",
        "mount-and-watchdog",
        "monitor",
    ],
)
async def test_guard_receives_how_long_group_can_outlive_lease_of_lost_active(
    members: list[Resource | pb.Monitor], watchdog: int, wait: int, outlives: float
) -> None:
    cache, guard = ObjectCache(), RecordingGuard()
    n2 = pb.Node(metadata=pb.Metadata(name="n2"))
    n2.status.watchdog.FromSeconds(watchdog)
    fencing = pb.Fencing(metadata=pb.Metadata(name="n2"))
    fencing.spec.wait.FromSeconds(wait)
    cache.apply(WatchBatch([(kinds.wrap(obj), False) for obj in (group_on_n2(), n2, fencing, *members)], synced=True))
    sender = StandbyGroupsSender(cache, guard, NODE)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(sender.run)
        sender.schedule_send()
        await anyio.sleep(0.1)
        tasks.cancel_scope.cancel()
    assert guard.updates == [{"web": StandbyGroup(5, outlives)}]


OVERRIDE_STARTED = OverrideReport(7, 1_700_000_000.0, "web", 5, True, "policy alone-allowed: the peer is unreachable")
OVERRIDE_REVOKED = OverrideReport(
    8, 1_700_000_060.0, "web", 5, False, "revoked by n1 in term 3", OVERRIDE_STARTED.time, OVERRIDE_STARTED.cause
)


class FakeReportSource:
    """A guard with the reports of one quorum override."""

    has_unreported = True

    def __init__(self, *reports: OverrideReport) -> None:
        self._reports = reports

    async def fetch_override_reports(self) -> tuple[OverrideReport, ...]:
        return self._reports

    async def ack_override_reports(self, serial: int) -> None:
        self.has_unreported = False

    async def fetch_notes(self) -> tuple[FenceReport, ...]:
        return ()

    async def ack_notes(self, serial: int) -> None:
        raise AssertionError("there was no note")


async def reported_messages(tmp_path: Path, *reports: OverrideReport) -> list[str]:
    """Forward the guard's reports and return the messages of the events that the store receives."""
    cache_file = tmp_path / "last-known"
    cache = ObjectCache()
    cache.apply(
        WatchBatch(
            [(obj, False) for obj in (kinds.wrap(group_on_n2()), kinds.wrap(vip()), kinds.wrap(app()))], synced=True
        )
    )
    cache_file.write_bytes(DiskCache(cache_file, cache)._serialize())
    messages: list[str] = []
    done = anyio.Event()

    async def report(r: AgentReport) -> list[str]:
        messages.extend(event.message for event in r.events)
        done.set()
        return []

    async with anyio.create_task_group() as tasks:
        reporter = GuardReporter(
            FakeReportSource(*reports), report, NODE, SplitBrainRecorder(tmp_path / "aside", cache_file, NODE)
        )
        tasks.start_soon(reporter.run)
        reporter.schedule_send()
        await done.wait()
        tasks.cancel_scope.cancel()
    return messages


@proves("alone-1")
@pytest.mark.parametrize(
    "reports",
    [(OVERRIDE_STARTED, OVERRIDE_REVOKED), (OVERRIDE_REVOKED,)],
    ids=["in-one", "after-a-fence-killed-the-agent"],
)
async def test_revoked_override_is_saved_as_record_and_event_names_file(
    tmp_path: Path, reports: tuple[OverrideReport, ...]
) -> None:
    *_, ended = await reported_messages(tmp_path, *reports)
    (file,) = (tmp_path / "aside").iterdir()
    assert has_message(ended, "agent.split_brain_record", path=file)
    record = yaml.safe_load(file.read_text())
    assert (record["from"], record["to"]) == ("2023-11-14T22:13:20Z", "2023-11-14T22:14:20Z")
    assert record["cause"] == OVERRIDE_STARTED.cause
    assert {obj["kind"] for obj in record["objects"]} == {"Group", "VirtualIP", "Application"}


@pytest.mark.parametrize(
    ("cause", "flag"), [("xyzzy", True), ("the leader took it over as epoch 6", False)], ids=["field", "older guard"]
)
async def test_adopted_override_saves_no_split_brain_record(tmp_path: Path, cause: str, flag: bool) -> None:
    adopted = OverrideReport(8, 1_700_000_060.0, "web", 5, False, cause, adopted=flag)
    _, ended = await reported_messages(tmp_path, OVERRIDE_STARTED, adopted)
    assert not has_message(ended, "agent.split_brain_record")
    assert not (tmp_path / "aside").exists()


async def test_override_is_reported_when_split_brain_record_cannot_be_written(tmp_path: Path) -> None:
    (tmp_path / "aside").write_text("a file where the directory should be")
    _, ended = await reported_messages(tmp_path, OVERRIDE_STARTED, OVERRIDE_REVOKED)
    assert "revoked by n1" in ended
    assert not has_message(ended, "agent.split_brain_record")


@pytest.mark.parametrize(("is_anchor_paused", "expected"), [(False, {"web", "app"}), (True, set())])
async def test_follower_is_taken_over_only_with_its_anchor(is_anchor_paused: bool, expected: set[str]) -> None:
    cache, guard = ObjectCache(), RecordingGuard()
    anchor, follower = group_on_n2(), group_on_n2()
    anchor.status.paused = is_anchor_paused
    follower.metadata.name, follower.spec.placement.with_group = "app", "web"
    cache.apply(WatchBatch([(kinds.wrap(anchor), False), (kinds.wrap(follower), False)], synced=True))
    await StandbyGroupsSender(cache, guard, NODE)._send()
    assert [set(update) for update in guard.updates] == [expected]
