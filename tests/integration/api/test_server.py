"""Test the API end to end on loopback, with real gRPC and TLS and an in-memory engine."""

import asyncio
from dataclasses import fields, replace

import pytest

from hasys.api.schema.errors import Denied, Invalid, TooLarge
from hasys.api.schema.kinds import KINDS, Ref, copy_object
from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.api.schema.protobuf_time_conversion import duration, timing_of
from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.coded_messages import iter_coded_messages
from hasys.model.errors import Conflict, NotFound
from hasys.model.timing import PROFILES, Timing
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse
from tests.support.api.cluster import Cluster
from tests.support.api.objects import group, vip
from tests.support.messages import english, pattern

pytestmark = pytest.mark.anyio


def cluster_with_timing(profile: str, **overrides: float) -> pb.Object:
    obj = pb.Object()
    obj.cluster.metadata.name = "demo"
    obj.cluster.spec.profile = profile
    for name, value in overrides.items():
        getattr(obj.cluster.spec.timing, name).CopyFrom(duration(value))
    return obj


async def test_apply_reports_created_then_unchanged_then_configured(cluster: Cluster) -> None:
    client = await cluster.client()
    first = await client.apply([vip("web-ip", "web"), group("web")])
    assert [(result.key.name, result.action) for result in first.results] == [("web-ip", "created"), ("web", "created")]
    second = await client.apply([group("web"), vip("web-ip", "web")])
    assert {result.action for result in second.results} == {"unchanged"}
    third = await client.apply([group("web", "n1", "n2", "n3")])
    assert [result.action for result in third.results] == ["configured"]
    stored = await client.get("Group", "web")
    assert stored.group.metadata.generation == 2
    assert stored.group.spec.failover.stop_timeout.seconds == 120


async def test_all_timing_values_are_stored_so_other_versions_read_the_same(cluster: Cluster) -> None:
    client = await cluster.client()
    for desired in (cluster_with_timing("fast"), cluster_with_timing("wan", ttl=6.0)):
        await client.apply([desired])
        stored = cluster.machine.cluster()
        assert stored is not None
        assert len(stored.spec.timing.ListFields()) == len(fields(Timing))
        assert timing_of(stored.spec) == timing_of(desired.cluster.spec)
        assert (await client.apply([desired])).results[0].action == "unchanged"


async def test_lease_cannot_grow_beyond_half_of_a_watchdog_timeout(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([cluster_with_timing("wan", ttl=20.0)])
    node = copy_object(await client.get("Node", "n2"))
    node.node.status.watchdog.seconds = 12
    command = store_pb2.Command(mutations=[store_pb2.Mutation(put_status=node)])
    cluster.members["n1"].engine.apply_now(command.SerializeToString())
    for ttl in (20.0, 10.0, 5.0, 6.0):  # A lease that is already too long may stay or shrink.
        await client.apply([cluster_with_timing("wan", ttl=ttl)])
    for dry_run in (True, False):
        with pytest.raises(Invalid, match=pattern("detection.watchdog_too_short", node="n2", seconds=13)):
            await client.apply([cluster_with_timing("wan", ttl=6.1)], dry_run=dry_run)


async def test_last_node_setting_outlasts_a_manifest_without_it(cluster: Cluster) -> None:
    client, desired = await cluster.client(), cluster_with_timing("fast")
    for value in (pb.ClusterSpec.Serve, pb.ClusterSpec.Stop):
        desired.cluster.spec.last_node = value
        await client.apply([desired])
        await client.apply([cluster_with_timing("wan")])
        assert (await client.get("Cluster", "demo")).cluster.spec.last_node == value


async def test_changing_only_profile_name_adopts_its_timing(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([cluster_with_timing("wan")])
    fetched = await client.get("Cluster", "demo")
    fetched.cluster.spec.profile = "fast"
    await client.apply([fetched])
    stored = cluster.machine.cluster()
    assert stored is not None
    assert timing_of(stored.spec) == PROFILES["fast"]


async def test_follower_forwards_requests_with_caller_identity(cluster: Cluster) -> None:
    client = await cluster.client("admin", "alice", "n2", "n1")
    await client.apply([group("web")])
    listed = await client.list("Group")
    assert [obj.group.metadata.name for obj in listed.objects] == ["web"]
    operation = await client.create_operation(pb.OperationSpec(type=pb.OperationSpec.Pause, group="web"))
    assert operation.spec.actor == "alice"
    assert operation.status.state == "Pending"


async def test_state_machine_refusal_keeps_its_code_when_forwarded_by_follower(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the state machine checks the size of the store, so the API's validation cannot refuse this request first."""
    monkeypatch.setattr("hasys.store.transaction.MAX_STATE_BYTES", 0)
    client = await cluster.client("admin", "admin", "n2", follow_leader=False)
    with pytest.raises(TooLarge) as raised:
        await client.apply([group("web")])
    messages = [(message.code, message.arguments) for message in iter_coded_messages(str(raised.value))]
    assert messages == [("transaction.store_full", {"ref": "Group/web", "size": "0"})]


async def test_invalid_apply_lists_every_fault_and_changes_nothing(cluster: Cluster) -> None:
    client = await cluster.client()
    revision = cluster.machine.revision
    with pytest.raises(Invalid) as raised:
        await client.apply(
            [group("web", "n1", "n9"), vip("web-ip", "nope", "10.77.0.100"), vip("ip2", "web", "10.77.0.1/24")]
        )
    assert [(fault.ref.name, fault.field) for fault in raised.value.faults] == [
        ("web-ip", "spec.address"),
        ("web", "spec.nodes[1].name"),
        ("ip2", "spec.address"),
    ]
    assert "node n1" in str(raised.value) or "node 'n1'" in str(raised.value)
    assert cluster.machine.revision == revision


async def test_kind_of_a_new_level_is_rejected_until_all_members_are_upgraded(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, fencing = await cluster.client(), pb.Object(fencing={"metadata": {"name": "n1"}})
    fencing.fencing.spec.agent = "fence_ipmilan"
    monkeypatch.setitem(KINDS, "Fencing", replace(KINDS["Fencing"], level=LEVEL))
    cluster.set_feature_level(BASE_LEVEL)
    revision = cluster.machine.revision
    with pytest.raises(
        Invalid, match=pattern("cluster_level.unsupported", feature=english("feature.kind", kind="Fencing"))
    ):
        await client.apply([group("web"), fencing])
    assert cluster.machine.revision == revision
    cluster.set_feature_level(LEVEL)
    await client.apply([group("web"), fencing])


async def test_stored_level_of_an_old_release_withholds_no_feature(cluster: Cluster) -> None:
    cluster.set_feature_level(0)
    response = await (await cluster.client()).apply([group("web")])
    assert [result.action for result in response.results] == ["created"]


async def test_dry_run_reports_actions_and_changes_nothing(cluster: Cluster) -> None:
    client = await cluster.client()
    revision = cluster.machine.revision
    response = await client.apply([group("web")], dry_run=True)
    assert [result.action for result in response.results] == ["created"]
    assert cluster.machine.revision == revision


async def test_prune_removes_unlisted_resources_of_applied_groups_only(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply(
        [
            group("web"),
            group("db"),
            vip("a", "web"),
            vip("b", "web", "10.77.0.101/24"),
            vip("c", "db", "10.77.0.102/24"),
        ]
    )
    response = await client.apply([group("web"), vip("a", "web")], prune=True)
    assert [(result.key.name, result.action) for result in response.results] == [
        ("web", "unchanged"), ("a", "unchanged"), ("b", "pruned"),
    ]  # fmt: skip
    with pytest.raises(NotFound):
        await client.get("VirtualIP", "b", "web")
    assert (await client.get("VirtualIP", "c", "db")).virtual_ip.metadata.name == "c"


async def test_creating_never_changes_an_existing_object(cluster: Cluster) -> None:
    client, erp = await cluster.client(), [group("erp"), vip("ip", "erp")]
    await client.apply(erp, create_only=True)
    revision, changed = cluster.machine.revision, vip("ip", "erp")
    changed.virtual_ip.spec.disable_tickle_acks = True
    for objects, name in (
        ([group("erp"), changed], "Group/erp"),
        ([*erp, vip("second", "erp", "10.77.0.101/24")], "Group/erp"),
        ([group("mes"), changed], "VirtualIP/ip"),
    ):
        with pytest.raises(Invalid) as refusal:
            await client.apply(objects, create_only=True)
        assert list(map(str, refusal.value.faults)) == [f"{name}: metadata.name: {english('validation.name_exists')}"]
    assert cluster.machine.revision == revision


async def test_only_one_of_several_concurrent_creations_succeeds(cluster: Cluster) -> None:
    client = await cluster.client()
    requests = (client.apply([group("erp", node)], create_only=True) for node in ("n1", "n2", "n3") * 3)
    results = await asyncio.gather(*requests, return_exceptions=True)
    assert len([result for result in results if not isinstance(result, Invalid | Conflict)]) == 1


async def test_stale_resource_version_is_a_conflict(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group("web")])
    stale = await client.get("Group", "web")
    await client.apply([group("web", "n1")])
    stale.group.spec.nodes[0].priority = 77
    with pytest.raises(Conflict):
        await client.apply([stale])


async def test_watch_lists_existing_objects_then_streams_changes(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group("web")])
    changes: list[tuple[int, str]] = []
    async for response in client.watch(["Group"]):
        for change in response.changes:
            changes.append((change.type, change.object.group.metadata.name))
            if change.type == WatchResponse.SYNCED:
                await client.apply([group("db")])
        if "db" in {name for _, name in changes}:
            break
    assert changes == [(WatchResponse.ADDED, "web"), (WatchResponse.SYNCED, ""), (WatchResponse.ADDED, "db")]


async def test_watch_survives_leader_change_without_gap_or_duplicate(cluster: Cluster) -> None:
    client = await cluster.client("node", "n2", "n2", follow_leader=False)
    admin = await cluster.client("admin", "admin", "n1", "n3")
    names = []
    async for response in client.watch(["Group"]):
        for change in response.changes:
            if change.type == WatchResponse.SYNCED:
                await admin.apply([group("g1")])
            else:
                names.append((change.type, change.object.group.metadata.name))
                if names[-1][1] == "g1":
                    cluster.elect("n3")
                    await admin.apply([group("g2")])
        if len(names) >= 2:
            break
    assert names == [(WatchResponse.ADDED, "g1"), (WatchResponse.ADDED, "g2")]


async def test_node_reports_only_for_itself_and_stale_epoch_is_refused(cluster: Cluster) -> None:
    admin = await cluster.client()
    node = await cluster.client("node", "n1")
    await admin.apply([group("web"), vip("web-ip", "web")])
    status = pb.ResourceStatus(node="n1", epoch=1, state="Running")
    report = api_pb2.StatusReport(key=Ref("VirtualIP", "web", "web-ip").key(), status=status)
    response = await node.report("n1", [report], [pb.Event(type="Normal", reason="Started", message="up")])
    assert response.refused == ["VirtualIP/web-ip: node n1 is not assigned to group 'web' (epoch 0)"]
    with pytest.raises(Denied):
        await node.report("n2", [report])
    with pytest.raises(Denied):
        await node.apply([group("db")])
    events = await admin.list("Event", limit=1)
    assert [(obj.event.reason, obj.event.actor, obj.event.node) for obj in events.objects] == [
        ("Started", "agent/n1", "n1")
    ]


async def test_deleting_unassigned_group_deletes_its_resources(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group("web"), vip("web-ip", "web")])
    await client.delete(Ref("Group", "", "web"))
    assert not (await client.list("VirtualIP")).objects
    with pytest.raises(NotFound):
        await client.delete(Ref("Group", "", "web"))


async def test_status_is_served_once_and_as_a_stream(cluster: Cluster) -> None:
    client = await cluster.client("admin", "admin", "n2")
    assert (await client.status()).cluster.name == "demo"
    async for response in client.watch_status():
        assert response.cluster.name == "demo"
        break


async def test_concurrent_writes_to_one_object_all_succeed(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group("web")])
    responses = await asyncio.gather(*(client.apply([group_with_priority(number)]) for number in range(1, 33)))
    assert {response.results[0].action for response in responses} == {"configured"}
    assert (await client.get("Group", "web")).group.metadata.generation == 33


def group_with_priority(priority: int) -> pb.Object:
    obj = group("web")
    obj.group.spec.nodes[0].priority = priority * 3
    return obj


async def test_restart_of_one_resource_of_a_farm_is_refused(cluster: Cluster) -> None:
    client, farm = await cluster.client(), group("web")
    farm.group.spec.mode = pb.GroupSpec.Farm
    await client.apply([farm, vip("web-ip", "web")])
    with pytest.raises(Invalid, match=pattern("restart.farm_resource")):
        await client.create_operation(pb.OperationSpec(type=pb.OperationSpec.Restart, group="web", step="web-ip"))
    whole = await client.create_operation(pb.OperationSpec(type=pb.OperationSpec.Restart, group="web"))
    assert whole.status.state == "Pending"
