"""Test which ``GroupRunning`` of a leader is hidden from people because a node has recorded the start."""

from unittest.mock import Mock

import pytest

from hasys.placement.decision import Change, Event
from hasys.store import indexed_objects
from hasys.store.leader.decision_writer import build_command
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.store.builders import CommandLog


def event(reason: str, time: int, epoch: int = 2, *, is_observed: bool = True) -> pb.Event:
    return pb.Event(
        reason=reason, regarding={"kind": "Group", "name": "web"}, node="n1", epoch=epoch, time={"seconds": time},
        id=f"id{time}" if is_observed else "", actor="agent/n1" if is_observed else "controller",
    )  # fmt: skip


TAKEOVER = (event("FailoverStarted", 10), event("GroupRunning", 12))
MOVE = event("MoveStarted", 10, 3, is_observed=False)
STOP = event("ResourceStopped", 50)
ADOPTION = event("OathAdopted", 100, 3, is_observed=False)


@pytest.mark.parametrize(
    ("committed", "is_hidden"),
    [
        pytest.param((*TAKEOVER, ADOPTION), True, id="nothing has happened"),
        pytest.param((ADOPTION, *TAKEOVER), True, id="the takeover is committed late"),
        pytest.param((MOVE, event("GroupRunning", 12, 3)), True, id="the leader had gone during a move"),
        pytest.param((*TAKEOVER, STOP, event("GroupRestored", 52), ADOPTION), True, id="a restart is over"),
        pytest.param((*TAKEOVER, event("GroupRestored", 40), STOP, ADOPTION), False, id="a restart is not over"),
        pytest.param((MOVE,), False, id="an ordinary move"),
        pytest.param((MOVE, event("GroupRunning", 12, 2)), False, id="the start of an earlier epoch"),
        pytest.param((ADOPTION,), False, id="an older agent has recorded nothing"),
        pytest.param((TAKEOVER[0], ADOPTION), False, id="the group had not started"),
        pytest.param((TAKEOVER[1], ADOPTION), False, id="an operator has forced it"),
        pytest.param((*TAKEOVER, event("GroupFailed", 50), ADOPTION), False, id="it has failed since"),
        pytest.param((*TAKEOVER, ADOPTION, event("ResourceStopped", 101)), False, id="a resource was replaced"),
        pytest.param((event("GroupBlocked", 99, 1, is_observed=False), *TAKEOVER, ADOPTION), False, id="blocked"),
        pytest.param((*TAKEOVER, ADOPTION, event("GroupDegraded", 200, 3, is_observed=False)), False, id="later"),
    ],
)
def test_start_is_hidden_only_if_the_node_has_told_it(committed: tuple[pb.Event, ...], is_hidden: bool) -> None:
    log = CommandLog()
    assert log.apply(*(Mutation(record=item) for item in committed)).done
    running = Event("GroupRunning", "web is running on n1", "web", "n1", 3)
    command = build_command(Change("Group", "web", (running,)), log.machine)
    assert command is not None
    assert [mutation.record.internal for mutation in command.mutations] == [is_hidden]


@pytest.mark.parametrize("own", [(MOVE,), (*TAKEOVER, ADOPTION)])
def test_events_of_other_groups_are_not_read(own: tuple[pb.Event, ...], monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a failover of a thousand groups would keep the leader's event loop busy for seconds."""
    log, unpack = CommandLog(), Mock(side_effect=indexed_objects._unpack)
    others = (pb.Event(reason="FailoverStarted", regarding={"kind": "Group", "name": f"g{n}"}) for n in range(50))
    assert log.apply(*(Mutation(record=item) for item in (*own, *others))).done
    monkeypatch.setattr(indexed_objects, "_unpack", unpack)
    assert build_command(Change("Group", "web", (Event("GroupRunning", "", "web", "n1", 3),)), log.machine)
    assert {call.args[0].event.regarding.name for call in unpack.call_args_list} == {"web"}


@pytest.mark.parametrize("packed", [False, True])
def test_events_of_a_group_follow_replacements_and_evictions(packed: bool) -> None:
    events = indexed_objects.EventList(packed=packed)
    for epoch, (name, group) in enumerate([("a", "web"), ("b", "db"), ("c", "web"), ("d", "web"), ("c", "web")]):
        events.put(name, pb.Object(event={"epoch": epoch, "regarding": {"kind": "Monitor", "group": group}}))
    for name in "ab":
        events.pop(name)
    assert [obj.event.epoch for obj in events.iterate_newest("web")] == [3, 4]
    assert list(events.iterate_newest("db")) == []
