"""Test the validation of placement rules and fencing levels."""

from typing import Any

import pytest

from hasys.api.schema.deletion_checks import check_deletion
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import Ref
from hasys.api.schema.quorum_mode_restrictions import check_two_node_replication
from hasys.api.schema.validation import check_objects
from hasys.v1 import objects_pb2 as pb
from tests.support.api.nodes import node
from tests.support.store.builders import CommandLog, group


@pytest.fixture
def log() -> CommandLog:
    log = CommandLog()
    log.must_put(node("n1", "10.77.0.1"), node("n2", "10.77.0.2"), node("n3", "10.77.0.3"))
    return log


def placed(name: str, nodes: str = "n1 n2", **rules: Any) -> pb.Object:
    obj = group(name, *nodes.split())
    if rules:
        obj.group.spec.placement.CopyFrom(pb.GroupPlacement(**rules))
    return obj


def farm(name: str, **rules: Any) -> pb.Object:
    obj = placed(name, **rules)
    obj.group.spec.mode = pb.GroupSpec.Farm
    return obj


def faults(log: CommandLog, *objects: pb.Object) -> list[str]:
    for obj in objects:
        fill_defaults(obj)
    return [f"{fault.ref.name} {fault.field}" for fault in check_objects(objects, log.machine)]


def test_consistent_rules_are_accepted_in_any_order(log: CommandLog) -> None:
    app = placed("app", with_group="db", apart_from=["batch"])
    assert faults(log, app, placed("db", prefer_apart_from=["batch"]), placed("batch")) == []


@pytest.mark.parametrize(
    ("objects", "fault"),
    [
        ([placed("a", with_group="a")], "a spec.placement.with"),
        ([placed("a", apart_from=["x"])], "a spec.placement.apartFrom[0]"),
        ([placed("a", with_group="b", apart_from=["b"]), placed("b")], "a spec.placement.apartFrom[0]"),
        ([placed("a", with_group="b", prefer_with=["c"]), placed("b"), placed("c")], "a spec.placement.preferWith[0]"),
        ([placed("a", apart_from=["b"]), placed("b", prefer_apart_from=["a"])], "a spec.placement"),
        ([placed("a", with_group="b"), farm("b")], "a spec.placement.with"),
        ([farm("a", apart_from=["b"]), placed("b")], "a spec.placement.apartFrom[0]"),
        ([placed("a", "n1", with_group="b"), placed("b", "n2 n3")], "a spec.placement.with"),
        ([placed("a", "n1", apart_from=["b"]), placed("b", "n1")], "a spec.placement.apartFrom[0]"),
        (
            [placed("a", with_group="c", apart_from=["b"]), placed("b", with_group="c"), placed("c")],
            "a spec.placement.apartFrom[0]",
        ),
    ],
)
def test_impossible_rule_is_rejected(log: CommandLog, objects: list[pb.Object], fault: str) -> None:
    assert faults(log, *objects) == [fault]


def test_change_of_named_group_may_not_break_a_stored_rule(log: CommandLog) -> None:
    log.must_put(placed("db"), placed("app", "n1", with_group="db"))
    assert faults(log, placed("db", "n2 n3")) == ["app spec.placement.with"]
    assert faults(log, placed("db", apart_from=["app"])) == ["db spec.placement"]


def test_stored_contradiction_does_not_block_other_groups(log: CommandLog) -> None:
    log.must_put(placed("db", "n2"), placed("app", "n1", with_group="db"))
    assert faults(log, placed("web")) == []


def test_named_group_cannot_be_deleted(log: CommandLog) -> None:
    log.must_put(placed("db"), placed("app", prefer_with=["db"]))
    assert len(check_deletion(Ref("Group", "", "db"), log.machine)) == 1
    assert check_deletion(Ref("Group", "", "app"), log.machine) == []


@pytest.mark.parametrize(("policy", "count"), [("safe", 0), ("arbiter", 1), ("gateway", 1), ("alone-allowed", 1)])
def test_apart_is_refused_if_a_node_takes_over_without_a_leader(log: CommandLog, policy: str, count: int) -> None:
    objects = [placed("db"), placed("batch", apart_from=["db"]), placed("app", with_group="db")]
    assert len(list(check_two_node_replication(objects, log.machine, policy))) == count


def fencing(*devices: pb.FencingDevice, **spec: Any) -> pb.Object:
    levels = [pb.FencingLevel(devices=devices)]
    return pb.Object(fencing=pb.Fencing(metadata=pb.Metadata(name="n1"), spec=pb.FencingSpec(levels=levels, **spec)))


def test_levels_replace_the_single_agent_and_follow_its_rules(log: CommandLog) -> None:
    first, second = (pb.FencingDevice(agent="fence_apc", options={"plug": plug}) for plug in "12")
    assert faults(log, fencing(first, second)) == []
    assert faults(log, fencing(first, agent="fence_ipmilan")) == ["n1 spec.agent"]
    assert faults(log, fencing()) == ["n1 spec.levels[0].devices"]
    assert faults(log, fencing(first, first)) == ["n1 spec.levels[0].devices[1]"]
    with_secret = pb.FencingDevice(agent="fence_apc", options={"password": "x"})
    assert faults(log, fencing(with_secret)) == ["n1 spec.levels[0].devices[0].options.password"]
