"""Test the choices of ``hasys data restore``, and the order of its requests when something fails."""

from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest

from hasys.api.schema.node_steps.base import StepCall
from hasys.features.backups.agent.restores.context import RestoreContext
from hasys.features.backups.restore.procedure import choose_marker
from hasys.features.backups.workflow.restores import execution, planning
from hasys.features.backups.workflow.restores.planning import Subject, plan_restore, plan_undo
from hasys.model.data_restore import CHANGING, DONE, Marker, Outcome, Prepared, Source
from hasys.model.errors import Refused
from hasys.model.snapshots import REQUESTED, UNDO, Snapshot, find_mass_change
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message, pattern
from tests.support.stored_data import reported_directory

pytestmark = pytest.mark.anyio
SNAPSHOT = Snapshot("good", 100.5, directories=("/srv",))


def subject(reachable: str = "n1 n2", in_sync: str = "n1 n2") -> Subject:
    group = pb.Group(
        metadata={"name": "shop"},
        spec={"nodes": [{"name": "n1"}, {"name": "n2"}], "backup": {"repository": "/backup"}},
        status={
            "phase": "Running",
            "assignment": {"node": "n1"},
            "directories": {"members": dict.fromkeys(in_sync.split(), "life"), "writer": "n1"},
        },
    )
    directory = reported_directory("shop", n1="life", n2="life")
    return Subject(group, (directory,), frozenset(reachable.split()))


@pytest.mark.parametrize(
    ("reachable", "members", "reports", "in_sync"),
    [
        pytest.param("n1 n2", "", {}, "n1 n2", id="new group"),
        pytest.param("n1 n2", "n1 n2", {"n1": "", "n2": ""}, "n1 n2", id="no incarnations"),
        pytest.param("n1 n2", "n1 n2", {"n1": "life", "n2": "new"}, "n1", id="Standby rebooted"),
        pytest.param("n2", "n1 n2", {"n1": "life", "n2": "new"}, "n2", id="Standby rebooted and alone"),
        pytest.param("n1 n2", "n1 n2", {"n1": "new", "n2": "life"}, "n1 n2", id="last primary rebooted"),
        pytest.param("n1 n2", "n1 n2", {"n1": "new", "n2": "new"}, "n1 n2", id="both rebooted"),
        pytest.param("n1 n2", "n1 n2", {}, "n1", id="directory not replicated yet"),
        pytest.param("n2", "n1", None, "n2", id="directory deleted"),
    ],
)
def test_nodes_that_may_restore(reachable: str, members: str, reports: dict[str, str] | None, in_sync: str) -> None:
    resources = () if reports is None else (reported_directory("shop", **reports),)
    group = replace(subject(reachable, members), resources=resources)
    assert list(filter(group.is_in_sync, ("n1", "n2"))) == in_sync.split()


@pytest.mark.parametrize(
    ("history", "restored_at", "expected"),
    [
        ("...", 0, None),
        ("..!", 0, "1"),
        ("..!!.", 0, "1"),
        (".!..!", 0, "3"),
        (".!u", 2.5, "0"),
        (".!u.", 2.5, None),
        (".!........", 0, None),
    ],
)
def test_proposal_after_a_mass_change(history: str, restored_at: float, expected: str | None) -> None:
    """Each character is the backup of one day: ``!`` has a mass change, and ``u`` precedes a restore."""
    snapshots = [
        Snapshot(
            str(day), day * 86400, reason=UNDO if kind == "u" else REQUESTED, mass_changes=("/srv",) * (kind == "!")
        )
        for day, kind in enumerate(history)
    ]
    found = find_mass_change(snapshots, restored_at * 86400).intact
    assert (found and found.id) == expected


@pytest.mark.parametrize(("restored_at", "expected"), [(0, ["1"]), (1.5, [])])
def test_an_earlier_mass_change_is_named_unless_it_was_undone(restored_at: float, expected: list[str]) -> None:
    snapshots = [Snapshot(str(n), n, mass_changes=("/srv",) * (kind == "!")) for n, kind in enumerate(".!.!!.")]
    assert [item.id for item in find_mass_change(snapshots, restored_at).earlier] == expected


def test_node_that_is_not_in_sync_needs_consent() -> None:
    assert plan_restore(subject("n2"), SNAPSHOT).node == "n2"
    with pytest.raises(Refused, match=pattern("data_restore.node_not_in_sync")):
        plan_restore(subject(in_sync="n1"), SNAPSHOT, node="n2", accept_loss=True)
    with pytest.raises(Refused, match=pattern("postgresql_restore.needs_accept_loss")):
        plan_restore(subject("n2", "n1"), SNAPSHOT)
    assert plan_restore(subject("n2", "n1"), SNAPSHOT, accept_loss=True).node == "n2"


def test_displayed_time_of_a_backup_means_that_backup() -> None:
    assert [plan_restore(subject(), SNAPSHOT, time).source.until for time in (100, 101)] == [0, 101]


async def test_undo_uses_the_backup_only_if_the_kept_copy_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    previous = Source(200.0, "good", node="n2", copy="1")

    async def call_step(cluster: None, node: str, *_: object) -> Outcome:
        return Outcome(Marker("1", node, Source(), previous), copies=("1",)) if node == "n2" else Outcome()

    async def read_snapshots(*_: object) -> list[Snapshot]:
        return [SNAPSHOT]

    monkeypatch.setattr(planning, "call_step", call_step)
    monkeypatch.setattr(planning, "read_snapshots", read_snapshots)
    plan = await plan_undo(None, subject())
    assert (plan.node, plan.source, plan.warnings) == ("n2", previous, ())
    for degraded in (subject("n1"), subject(in_sync="n1")):
        degraded.group.status.restore.MergeFrom(pb.RestoreStatus(undo_time={"seconds": 200}, undo_backup="good"))
        plan = await plan_undo(None, degraded)
        assert (plan.node, plan.source) == ("n1", Source(SNAPSHOT.time, "good"))
        assert has_message(plan.warnings[0], "data_restore.undo_from_backup")


class LoneNode:
    """Answers the requests of a restore. The repository is full after ``room`` backups."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, can_keep: bool, room: int) -> None:
        self.subject, self.log = replace(subject("n1"), has_leader=False), list[str]()
        self.marker: Marker | None = None
        self._can_keep, self._room = can_keep, room
        for name in ("call_step", "run_operation", "load_subject"):
            monkeypatch.setattr(execution, name, getattr(self, name))

    async def load_subject(self, *_: object) -> Subject:
        return self.subject

    async def run_operation(self, cluster: None, spec: pb.OperationSpec, *_: object, **__: object) -> pb.Operation:
        self.log.append(spec.Type.Name(spec.type))
        return pb.Operation(status={"state": "Succeeded"})

    async def call_step(self, cluster: None, node: str, call: StepCall[Any], reason: str) -> object:
        if (name := call.step.prefix[-1]) == "outcome":
            return Outcome(self.marker and replace(self.marker, phase=DONE))
        self.log.append(name)
        self.marker = call.arguments.get("marker")
        if name == "back-up" and self.log.count(name) > self._room:
            raise Refused("full")
        return Source(300.0, str(self.log.count(name))) if name == "back-up" else Prepared(self._can_keep)

    async def restore(self) -> None:
        job = execution.GroupRestore(plan_restore(self.subject, SNAPSHOT))
        await job.prepare(None)
        await job.install(None)


@pytest.mark.parametrize(
    ("can_keep", "room", "requests", "previous"),
    [
        (True, 1, "prepare back-up Stop arm Start", Source(0.0, "1")),
        (True, 0, "prepare back-up Stop arm Start", Source()),
        (False, 2, "prepare back-up Stop back-up arm Start", Source(300.0, "2")),
    ],
)
async def test_only_a_backup_of_the_stopped_group_replaces_the_local_copy(
    monkeypatch: pytest.MonkeyPatch, can_keep: bool, room: int, requests: str, previous: Source
) -> None:
    node = LoneNode(monkeypatch, can_keep, room)
    await node.restore()
    assert (node.log, node.marker.previous) == (requests.split(), previous)


@pytest.mark.parametrize(
    ("room", "requests"), [(0, "prepare back-up cancel"), (1, "prepare back-up Stop back-up cancel Start")]
)
async def test_data_that_fits_nowhere_is_not_replaced(
    monkeypatch: pytest.MonkeyPatch, room: int, requests: str
) -> None:
    node = LoneNode(monkeypatch, False, room)
    with pytest.raises(Refused, match=pattern("data_restore.no_room_to_keep")):
        await node.restore()
    assert node.log == requests.split()


@pytest.mark.parametrize("is_superseded", [False, True])
async def test_restore_onto_new_servers_has_no_undo(monkeypatch: pytest.MonkeyPatch, is_superseded: bool) -> None:
    node = LoneNode(monkeypatch, True, 0)
    monkeypatch.setattr(execution, "read_snapshots", AsyncMock(return_value=[SNAPSHOT]))
    await execution.restore_group(None, "shop", "good")
    marker = replace(node.marker, phase=CHANGING, previous=Source(200.0, node="n1", copy="1"))
    marker = replace(choose_marker([marker], Marker("2", "n1", Source()) if is_superseded else None), phase=DONE)

    context = RestoreContext(MagicMock(node="n1", **{"cache.groups": {}}), "shop")
    context.report("Restored", marker.source, marker)
    assert not context.status.HasField("undo_time")
    monkeypatch.setattr(planning, "call_step", AsyncMock(return_value=Outcome(marker, copies=("1",))))
    with pytest.raises(Refused, match=pattern("data_restore.nothing_to_undo")):
        await plan_undo(None, subject())
    context.report("Restored", marker.source, Marker("3", "n1", Source(), marker.previous, phase=DONE))
    assert context.status.undo_time.seconds == 200
