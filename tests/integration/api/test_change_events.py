"""Test that a configuration change produces an event with the actor, the diff and the previous manifest."""

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.manifest import load
from hasys.api.server.config_audit_events import MAX_EVENTS, describe_diff
from hasys.v1 import objects_pb2 as pb
from tests.support.api.cluster import Cluster
from tests.support.api.objects import group, vip
from tests.support.messages import english

pytestmark = pytest.mark.anyio


def stored_events(cluster: Cluster) -> list[pb.Event]:
    return [obj.event for obj in cluster.machine.list("Event")]


async def test_apply_records_actor_and_old_and_new_values(cluster: Cluster) -> None:
    client = await cluster.client("admin", "kim", "n2")
    await client.apply([group("web"), vip("web-ip", "web")])
    assert [e.message for e in stored_events(cluster)] == ["kim created Group/web", "kim created VirtualIP/web-ip"]
    changed = group("web")
    changed.group.spec.failover.mode = pb.Failover.Manual
    changed.group.spec.nodes[1].priority = 60
    await client.apply([changed, vip("web-ip", "web")])
    event = stored_events(cluster)[-1]
    assert event.message == (
        "kim changed Group/web: spec.nodes[1].priority: 10 -> 60; spec.failover.mode: Auto -> Manual"
    )
    assert (event.actor, event.regarding, event.clock) == ("kim", pb.Key(kind="Group", name="web"), "n1")
    await client.apply([changed])
    assert len(stored_events(cluster)) == 3, "a write that changes nothing records no event"


async def test_previous_manifest_in_event_can_be_applied_again(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group("web"), vip("web-ip", "web")])
    before = cluster.machine.get(Ref("VirtualIP", "web", "web-ip"))
    assert before is not None
    await client.delete(Ref("Group", "", "web"))
    deleted = {e.regarding.name: e.before for e in stored_events(cluster) if e.reason == "ObjectDeleted"}
    assert set(deleted) == {"web", "web-ip"}, "a group takes its resources along"
    assert cluster.machine.group("web") is None
    await client.apply(load([("before", text) for text in deleted.values()]).objects)
    restored = cluster.machine.get(Ref("VirtualIP", "web", "web-ip"))
    assert restored is not None
    assert restored.virtual_ip.spec == before.virtual_ip.spec


async def test_events_of_one_apply_are_capped_and_summarized(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group(f"g{number}") for number in range(MAX_EVENTS + 7)])
    assert len(stored_events(cluster)) == MAX_EVENTS + 1
    assert stored_events(cluster)[-1].message == english("event.MoreChanged", actor="admin", count=7)


async def test_large_object_is_changed_without_previous_manifest_in_event(cluster: Cluster) -> None:
    client = await cluster.client()
    app = pb.Object()
    app.application.metadata.MergeFrom(pb.Metadata(name="app", group="web"))
    app.application.spec.run.command.extend(["한" * 250] * 200)
    await client.apply([group("web"), app])
    app.application.spec.run.command[0] = "글" * 250
    await client.apply([app])
    event = stored_events(cluster)[-1]
    assert (event.reason, event.before) == ("ObjectChanged", "")


def test_diff_uses_manifest_field_names_and_hides_environment_values() -> None:
    before = {"spec": {"run": {"command": ["a", "b"]}, "env": {"PASSWORD": "old"}, "user": "www"}}
    after = {"spec": {"run": {"command": ["a", "c"]}, "env": {"PASSWORD": "new"}, "nodes": [{"name": "n1"}]}}
    assert describe_diff(before, after) == (
        'spec.run.command: ["a", "b"] -> ["a", "c"]; spec.env.PASSWORD changed; spec.user: www -> none; '
        "spec.nodes[0].name: none -> n1"
    )
