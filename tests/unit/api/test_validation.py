"""Test validation across objects (names, groups, nodes, dependencies, addresses) and of operations."""

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given, settings
from hypothesis import strategies as st

from hasys.api.schema.cycle_detection import find_cycle
from hasys.api.schema.deletion_checks import check_deletion
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import Ref, copy_object, ref_of
from hasys.api.schema.operation_validation import check_operation
from hasys.api.schema.quorum_mode_restrictions import check_ttl_for_etcd, check_two_node_replication
from hasys.api.schema.validation import check_objects
from hasys.model.farm_names import MAX_INSTANCES_PER_NODE
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.api.nodes import node
from tests.support.messages import english, has_message, starts_with_message
from tests.support.store.builders import CommandLog, delay, group, operation, vip


@pytest.fixture
def log() -> CommandLog:
    log = CommandLog()
    cluster = pb.Object()
    cluster.cluster.metadata.name = "demo"
    log.must_put(
        node("n1", "10.77.0.1"),
        node("n2", "10.77.0.2"),
        node("w", "10.77.0.3", pb.NodeSpec.Witness),
        node("o", "10.77.0.4", pb.NodeSpec.Observer),
        cluster,
    )
    return log


def faulty_fields(
    objects: Sequence[pb.Object], machine: ClusterStateMachine, removed: Sequence[Ref] = ()
) -> list[tuple[str, str]]:
    """Validate ``objects`` and return the object name and field of each fault."""
    for obj in objects:
        fill_defaults(obj)
    return [(fault.ref.name, fault.field) for fault in check_objects(objects, machine, removed=removed)]


def test_valid_input_has_no_faults_in_any_order(log: CommandLog) -> None:
    objects = [delay("b", after=["ip"]), vip(), group("web", "n1", "o")]
    assert faulty_fields(objects, log.machine) == []


def test_unknown_witness_or_duplicate_group_node_is_rejected(log: CommandLog) -> None:
    objects = [group("web", "n1", "n9", "w", "n1")]
    assert faulty_fields(objects, log.machine) == [("web", f"spec.nodes[{number}].name") for number in (1, 2, 3)]


def test_resource_group_must_exist_in_store_or_input(log: CommandLog) -> None:
    assert faulty_fields([delay("a", group_name="nope")], log.machine) == [("a", "metadata.group")]
    assert faulty_fields([delay("a", group_name="new"), group("new")], log.machine) == []


def test_duplicate_object_in_input_is_rejected(log: CommandLog) -> None:
    assert faulty_fields([group(), group()], log.machine) == [("web", "metadata.name")]


def test_name_is_unique_across_kinds_in_input_and_store(log: CommandLog) -> None:
    assert faulty_fields([group(), vip("x"), delay("x")], log.machine) == [("x", "metadata.name")]
    log.must_put(group(), vip("x"))
    assert faulty_fields([delay("x")], log.machine) == [("x", "metadata.name")]
    assert faulty_fields([vip("x")], log.machine) == []


@pytest.mark.parametrize("address", ["10.77.0.100/24", "10.77.0.100/16"])
def test_address_in_use_in_input_or_store_is_rejected(log: CommandLog, address: str) -> None:
    assert faulty_fields([group(), vip("a"), vip("b", address=address)], log.machine) == [("b", "spec.address")]
    log.must_put(group("db"), vip("c", "db"))
    assert faulty_fields([group(), vip("d", address=address)], log.machine) == [("d", "spec.address")]


def with_mac(obj: pb.Object, mac: str) -> pb.Object:
    obj.virtual_ip.spec.virtual_mac = mac
    return obj


@pytest.mark.parametrize("mac", ["yes", "Auto", "01:00:5e:00:00:12", "00:00:00:00:00:00", "00-00-5e-00-01-33", "02:01"])
def test_invalid_virtual_mac_is_rejected(log: CommandLog, mac: str) -> None:
    assert faulty_fields([group(), with_mac(vip(), mac)], log.machine) == [("ip", "spec.virtualMAC")]


def test_virtual_mac_is_shared_only_within_a_group(log: CommandLog) -> None:
    log.must_put(group("db"), with_mac(vip("a", "db", address="192.0.2.100/24"), "auto"))
    same = "02:68:C0:00:02:64"
    assert faulty_fields([with_mac(vip("b", "db"), same)], log.machine) == []
    assert faulty_fields([group(), with_mac(vip("b"), same)], log.machine) == [("b", "spec.virtualMAC")]


def test_farm_cannot_have_a_virtual_mac(log: CommandLog) -> None:
    assert faulty_fields([group(farm=True), with_mac(vip(), "auto")], log.machine) == [("ip", "spec.virtualMAC")]


def test_node_address_is_rejected_as_virtual_ip(log: CommandLog) -> None:
    assert faulty_fields([group(), vip(address="10.77.0.2/24")], log.machine) == [("ip", "spec.address")]


def test_two_farms_cannot_share_address(log: CommandLog) -> None:
    farms = [group("f1", farm=True), group("f2", farm=True), vip("a", "f1"), vip("b", "f2")]
    assert faulty_fields(farms, log.machine) == [("b", "spec.address")]


def test_changes_to_immutable_fields_are_reported(log: CommandLog) -> None:
    log.must_put(group(), vip())
    assert faulty_fields([group(farm=True), vip(address="10.77.0.101/24")], log.machine) == [
        ("web", "spec.mode"), ("ip", "spec.address"),
    ]  # fmt: skip


def test_per_node_interface_must_list_exactly_the_group_nodes(log: CommandLog) -> None:
    obj = vip()
    obj.virtual_ip.spec.interface.Clear()
    obj.virtual_ip.spec.interface.per_node.update({"n1": "eth0", "n7": "eth0"})
    assert faulty_fields([group(), obj], log.machine) == [("ip", "spec.interface.n7"), ("ip", "spec.interface")]


def test_dependency_cycle_and_dangling_dependency_are_reported(log: CommandLog) -> None:
    cycle = [group(), delay("a", after=["c"]), delay("b", after=["a"]), delay("c", after=["b"])]
    (fault,) = check_objects(cycle, log.machine)
    assert (fault.field, "a -> c -> b -> a" in fault.message) == ("spec.after", True)
    assert faulty_fields([group(), delay("a", after=["zz"])], log.machine) == [("a", "spec.after[0]")]


def test_pruning_a_dependency_is_rejected(log: CommandLog) -> None:
    log.must_put(group(), delay("a"), delay("b", after=["a"]))
    pruned = Ref("Delay", "web", "a")
    assert faulty_fields([delay("b", after=["a"])], log.machine, removed=[pruned]) == [("b", "spec.after[0]")]
    assert faulty_fields([delay("b")], log.machine, removed=[pruned]) == []


def test_deleting_a_dependency_is_rejected_and_names_dependent(log: CommandLog) -> None:
    log.must_put(group(), delay("a"), delay("b", after=["a"]))
    (fault,) = check_deletion(Ref("Delay", "web", "a"), log.machine)
    assert has_message(fault.message, "validation.resource_has_dependents", names="b")
    assert check_deletion(Ref("Delay", "web", "b"), log.machine) == []


def test_inconsistent_timing_is_rejected(log: CommandLog) -> None:
    cluster = pb.Object()
    cluster.cluster.metadata.name = "demo"
    cluster.cluster.spec.timing.ttl.FromMilliseconds(300)
    (fault,) = check_objects([cluster], log.machine)
    assert fault.field == "spec.timing"
    assert has_message(fault.message, "timing.inequality_violated")


def test_system_managed_kinds_cannot_be_applied(log: CommandLog) -> None:
    assert faulty_fields([node("n5", "10.0.0.1"), operation("x")], log.machine) == [("n5", "kind"), ("x", "kind")]


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        (pb.OperationSpec(), "spec.type"),
        (pb.OperationSpec(type=pb.OperationSpec.Switchover), "spec.group"),
        (pb.OperationSpec(type=pb.OperationSpec.Switchover, group="nope"), "spec.group"),
        (pb.OperationSpec(type=pb.OperationSpec.Switchover, group="web", node="nope"), "spec.node"),
        (pb.OperationSpec(type=pb.OperationSpec.Switchover, group="web", node="o"), "spec.node"),
        (pb.OperationSpec(type=pb.OperationSpec.Failover, group="web"), "spec.node"),
        (pb.OperationSpec(type=pb.OperationSpec.Resolve, group="web", node="n1", role="boss"), "spec.role"),
        (pb.OperationSpec(type=pb.OperationSpec.Drain), "spec.node"),
        (pb.OperationSpec(type=pb.OperationSpec.Retry, group="web", step="nope"), "spec.step"),
        (pb.OperationSpec(type=pb.OperationSpec.Pause, group="web", reason="x" * 300), "spec.reason"),
    ],
)
def test_invalid_operation_is_rejected_with_its_field(log: CommandLog, spec: pb.OperationSpec, field: str) -> None:
    log.must_put(group())
    faults = check_operation(Ref("Operation", "", "x"), spec, log.machine)
    assert [fault.field for fault in faults] == [field]


def test_valid_operation_is_accepted(log: CommandLog) -> None:
    log.must_put(group())
    spec = pb.OperationSpec(type=pb.OperationSpec.Switchover, group="web", node="n2", reason="maintenance")
    assert check_operation(Ref("Operation", "", "x"), spec, log.machine) == []


@settings(max_examples=300, deadline=None)
@given(st.binary(max_size=120))
def test_arbitrary_messages_are_validated_without_exception(data: bytes) -> None:
    obj = pb.Object()
    try:
        obj.group.MergeFromString(data)
    except DecodeError:  # invalid bytes never reach validation
        return
    fill_defaults(obj)
    check_objects([obj], ClusterStateMachine())


names = st.sampled_from("abcd")
dependency_graphs = st.dictionaries(names, st.lists(names, max_size=3), max_size=4)


@given(dependency_graphs)
def test_find_cycle_finds_cycle_exactly_when_one_exists(graph: dict[str, list[str]]) -> None:
    def reaches(start: str, goal: str) -> bool:
        visited, pending = set(), [start]
        while pending:
            for other in graph.get(pending.pop(), ()):
                if other == goal:
                    return True
                if other not in visited and other in graph:
                    visited.add(other)
                    pending.append(other)
        return False

    cycle = find_cycle(graph)
    assert bool(cycle) == any(reaches(name, name) for name in graph)
    assert all(after in graph[name] for name, after in pairwise(cycle))


groups = st.sampled_from(["web", "db"])
inputs = st.lists(
    st.one_of(
        st.builds(group, groups, st.sampled_from(["n1", "n2", "w"])),
        st.builds(delay, names, groups, st.integers(1, 3), st.lists(names, max_size=2)),
        st.builds(vip, names, groups, st.sampled_from(["10.0.0.1/24", "10.0.0.2/24", "10.77.0.1/24"])),
    ),
    max_size=5,
)


@settings(max_examples=200, deadline=None)
@given(st.lists(inputs, max_size=5))
def test_state_machine_accepts_whatever_validation_accepts(history: list[list[pb.Object]]) -> None:
    log = CommandLog()
    log.must_put(node("n1", "10.77.0.1"), node("n2", "10.77.0.2"), node("w", "10.77.0.3", pb.NodeSpec.Witness))
    for objects in history:
        if check_objects(objects, log.machine):
            continue
        outcome = log.apply(*(Mutation(put_spec=copy_object(obj)) for obj in groups_first(objects)))
        assert outcome.done, outcome.message


def groups_first(objects: Sequence[pb.Object]) -> list[pb.Object]:
    """Sort groups before their resources, as the server does before it proposes them."""
    return sorted(objects, key=lambda obj: ref_of(obj).kind != "Group")


def disk(
    name: str = "disk", group_name: str = "web", device: str = "/dev/sdb1", mount_point: str = "/srv/data"
) -> pb.Object:
    obj = pb.Object()
    obj.shared_disk.metadata.name = name
    obj.shared_disk.metadata.group = group_name
    obj.shared_disk.spec.device = device
    obj.shared_disk.spec.mount_point = mount_point
    return obj


def test_device_cannot_back_two_shared_disks_on_one_node(log: CommandLog) -> None:
    log.must_put(group("a", "n1", "n2"), disk("d", "a"))
    assert faulty_fields([group("b", "n2", "o"), disk("e", "b", mount_point="/srv/b")], log.machine) == [
        ("e", "spec.device")
    ]
    assert faulty_fields([group("b", "o"), disk("e", "b")], log.machine) == []
    assert faulty_fields([disk("d", "a")], log.machine) == []


@pytest.mark.parametrize("mount_point", ["/srv/data", "/srv/data/deeper", "/srv"])
def test_mount_points_must_not_overlap(log: CommandLog, mount_point: str) -> None:
    log.must_put(group(), disk("d"))
    assert faulty_fields([disk("e", device="/dev/sdc1", mount_point=mount_point)], log.machine) == [
        ("e", "spec.mountPoint")
    ]
    assert faulty_fields([disk("e", device="/dev/sdc1", mount_point="/srv/data2")], log.machine) == []


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("device", "/srv/disk.img"), ("device", "/dev/../etc"), ("device", "sdb1"), ("mount_point", "/"),
        ("mount_point", "/etc"), ("mount_point", "/usr/x"), ("mount_point", "/srv/../etc"), ("mount_point", "srv"),
        ("mount_point", "/srv/"), ("fs_type", "-x"),
    ],
)  # fmt: skip
def test_unsafe_mount_settings_are_rejected(log: CommandLog, field: str, value: str) -> None:
    obj = disk()
    setattr(obj.shared_disk.spec, field, value)
    manifest_field = {"mount_point": "mountPoint", "fs_type": "fsType"}.get(field, field)
    assert faulty_fields([group(), obj], log.machine) == [("disk", f"spec.{manifest_field}")]


def test_mount_option_must_be_single_word(log: CommandLog) -> None:
    obj = disk()
    obj.shared_disk.spec.options.extend(["noatime", "rw,suid"])
    assert faulty_fields([group(), obj], log.machine) == [("disk", "spec.options[1]")]


def volume(name: str = "vol", drbd: str = "r0", device: str = "/dev/drbd0", mount_point: str = "/srv/vol") -> pb.Object:
    obj = pb.Object()
    obj.replicated_volume.metadata.name = name
    obj.replicated_volume.metadata.group = "web"
    obj.replicated_volume.spec.drbd_resource = drbd
    obj.replicated_volume.spec.device = device
    obj.replicated_volume.spec.mount_point = mount_point
    return obj


def test_b2_volumes_cannot_share_drbd_resource_device_or_mount_point(log: CommandLog) -> None:
    log.must_put(group(), disk("d"), volume())
    assert faulty_fields([volume("w", "r1", "/dev/drbd1", "/srv/w")], log.machine) == []
    assert faulty_fields([volume("w", "r0", "/dev/drbd1", "/srv/w")], log.machine) == [("w", "spec.drbdResource")]
    assert faulty_fields([volume("w", "r1", "/dev/drbd0", "/srv/w")], log.machine) == [("w", "spec.device")]
    assert faulty_fields([volume("w", "r1", "/dev/sdb1", "/srv/w")], log.machine) == [("w", "spec.device")]
    assert faulty_fields([volume("w", "r1", "/dev/drbd1", "/srv/data/w")], log.machine) == [("w", "spec.mountPoint")]
    assert faulty_fields([disk("e", device="/dev/sdc1", mount_point="/srv/vol/e")], log.machine) == [
        ("e", "spec.mountPoint")
    ]


@pytest.mark.parametrize("name", ["all", "-r0", "r0/0", "a b", "", "x" * 65])
def test_b2_volume_must_name_exactly_one_drbd_resource(log: CommandLog, name: str) -> None:
    log.must_put(group())
    assert faulty_fields([volume(drbd=name)], log.machine) == [("vol", "spec.drbdResource")]


def test_shared_disk_is_rejected_in_farm(log: CommandLog) -> None:
    assert faulty_fields([group("web", farm=True), disk()], log.machine) == [("disk", "kind")]


def test_command_is_valid_only_in_run_operation_on_node(log: CommandLog) -> None:
    def faults(**fields: object) -> list[str]:
        spec = pb.OperationSpec(**fields)  # type: ignore[arg-type]
        return [fault.field for fault in check_operation(Ref("Operation", "", "x"), spec, log.machine)]

    log.must_put(group())
    run = pb.OperationSpec.Run
    assert faults(type=run, node="n1", command=["uptime"]) == []
    assert faults(type=run, node="n1") == ["spec.command"]
    assert faults(type=run, command=["uptime"]) == ["spec.node"]
    assert faults(type=run, node="n1", command=["x" * 9000]) == ["spec.command"]
    assert faults(type=run, node="n1", group="web", command=["x"]) == ["spec.group"]
    assert faults(type=pb.OperationSpec.Pause, group="web", command=["x"]) == ["spec.command"]


@pytest.mark.parametrize(
    ("fields", "faults"),
    [
        ({"node": "n1", "role": "guard"}, []),
        ({"node": "n1"}, ["spec.role"]),
        ({"role": "guard"}, ["spec.node"]),
        ({"node": "n1", "role": "supervisor"}, ["spec.role"]),
        ({"node": "n1", "role": "agent", "group": "web"}, ["spec.group"]),
        ({"node": "n1", "role": "agent", "command": ["true"]}, ["spec.command"]),
        ({"node": "n7", "role": "agent"}, ["spec.node"]),
    ],
)
def test_restart_process_needs_node_and_valid_role(
    log: CommandLog, fields: dict[str, object], faults: list[str]
) -> None:
    log.must_put(group())
    spec = pb.OperationSpec(type=pb.OperationSpec.RestartProcess, **fields)  # type: ignore[arg-type]
    assert [fault.field for fault in check_operation(Ref("Operation", "", "x"), spec, log.machine)] == faults


def fencing(name: str, **spec: object) -> pb.Object:
    obj = pb.Object()
    obj.fencing.metadata.name = name
    obj.fencing.spec.CopyFrom(pb.FencingSpec(**{"agent": "fence_ipmilan", **spec}))  # type: ignore[arg-type]
    return obj


def test_fencing_is_named_after_its_node_and_executed_by_other_nodes(log: CommandLog) -> None:
    assert (
        faulty_fields([fencing("n1", options={"ip": "192.0.2.1"}, secret_file="/etc/n1", nodes=["n2"])], log.machine)
        == []
    )
    assert faulty_fields([fencing("w")], log.machine) == [("w", "metadata.name")]
    assert faulty_fields([fencing("n9")], log.machine) == [("n9", "metadata.name")]
    several = faulty_fields([fencing("n1", nodes=["n2", "n1", "w"])], log.machine)
    assert several == [("n1", "spec.nodes[1]"), ("n1", "spec.nodes[2]")]


@pytest.mark.parametrize("option", ["password", "passwd", "snmp_priv_passwd", "api_token", "community", "action"])
def test_secret_or_action_is_rejected_as_fence_agent_option(log: CommandLog, option: str) -> None:
    assert faulty_fields([fencing("n1", options={option: "x"})], log.machine) == [("n1", f"spec.options.{option}")]


@pytest.mark.parametrize("agent", ["ipmilan", "fence_ipmilan; reboot", "./fence_x", "fence_IPMI", ""])
def test_invalid_fence_agent_name_is_rejected(log: CommandLog, agent: str) -> None:
    assert faulty_fields([fencing("n1", agent=agent)], log.machine) == [("n1", "spec.agent")]


def test_multiline_fence_agent_option_is_rejected(log: CommandLog) -> None:
    assert faulty_fields([fencing("n1", options={"ip": "a\naction=on"})], log.machine) == [("n1", "spec.options.ip")]


def test_clients_cannot_create_fence_operation(log: CommandLog) -> None:
    spec = pb.OperationSpec(type=pb.OperationSpec.Fence, node="n1", by="n2")
    assert [f.field for f in check_operation(Ref("Operation", "", "x"), spec, log.machine)] == ["spec.type"]


def database(cluster: str = "15/main", **spec: object) -> pb.Object:
    metadata = pb.Metadata(name="db", group="web")
    return pb.Object(postgresql=pb.PostgreSQL(metadata=metadata, spec=pb.PostgreSQLSpec(cluster=cluster, **spec)))


def test_j4_replicated_database_needs_a_safe_quorum_mode_and_first_replica_in_group(log: CommandLog) -> None:
    log.must_put(group())
    assert faulty_fields([database(first_copy="n1")], log.machine) == []
    assert faulty_fields([database(first_copy="n9")], log.machine) == [("db", "spec.firstCopy")]
    two_nodes = CommandLog()
    two_nodes.must_put(node("n1", "10.0.0.1"), node("n2", "10.0.0.2"), group())
    for policy in ("safe", "arbiter"):
        assert not [*check_two_node_replication([database()], two_nodes.machine, policy)]
    for policy, reason in (("", "witness"), ("alone-allowed", "both nodes")):
        (fault,) = check_two_node_replication([database()], two_nodes.machine, policy)
        assert reason in str(fault)
    (fault,) = check_two_node_replication([database(replication="Asynchronous")], two_nodes.machine, "safe")
    assert fault.field == "spec.replication"


@pytest.mark.parametrize(("profile", "refused"), [("fastest", True), ("fast", True), ("default", True), ("wan", False)])
def test_lease_must_outlast_election_on_etcd(profile: str, refused: bool) -> None:
    cluster = pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="demo"), spec=pb.ClusterSpec(profile=profile)))
    assert [fault.field for fault in check_ttl_for_etcd([group(), cluster])] == ["spec.timing.ttl"] * refused


def test_new_shared_disk_is_refused_under_alone_allowed_policy() -> None:
    two_nodes = CommandLog()
    two_nodes.must_put(node("n1", "10.0.0.1"), node("n2", "10.0.0.2"), group())
    spec = pb.SharedDiskSpec(device="/dev/sdb", mount_point="/srv/data")
    disk = pb.Object(shared_disk=pb.SharedDisk(metadata=pb.Metadata(name="disk", group="web"), spec=spec))
    assert not [*check_two_node_replication([disk], two_nodes.machine, "arbiter")]
    assert [fault.field for fault in check_two_node_replication([disk], two_nodes.machine, "alone-allowed")] == ["kind"]
    two_nodes.must_put(disk)
    assert not [*check_two_node_replication([disk], two_nodes.machine, "alone-allowed")]


def test_directory_needs_both_may_write_under_alone_allowed_policy(log: CommandLog) -> None:
    two_nodes = CommandLog()
    two_nodes.must_put(node("n1", "10.0.0.1"), node("n2", "10.0.0.2"), group())
    for policy in ("safe", "arbiter"):
        assert not [*check_two_node_replication([directory()], two_nodes.machine, policy)]
    assert not [*check_two_node_replication([directory()], log.machine, "")]
    (fault,) = check_two_node_replication([directory()], two_nodes.machine, "alone-allowed")
    assert fault.field == "spec.bothMayWrite"
    assert not [*check_two_node_replication([directory(both_may_write=True)], two_nodes.machine, "alone-allowed")]


@pytest.mark.parametrize("network", ["192.0.2.0", "192.0.2.7/24", "all", "192.0.2.0/33"])
def test_client_network_must_be_valid_for_pg_hba(log: CommandLog, network: str) -> None:
    log.must_put(group())
    assert faulty_fields([database(clients=[network])], log.machine) == [("db", "spec.clients[0]")]


def directory(path: str = "/srv/files", group: str = "web", name: str = "data", **spec: object) -> pb.Object:
    metadata = pb.Metadata(name=name, group=group)
    resource = pb.ReplicatedDirectory(metadata=metadata, spec=pb.ReplicatedDirectorySpec(path=path, **spec))
    return pb.Object(replicated_directory=resource)


def test_first_replica_of_directory_must_be_on_group_node(log: CommandLog) -> None:
    log.must_put(group())
    assert faulty_fields([directory(first_copy="n1")], log.machine) == []
    assert faulty_fields([directory(first_copy="n9")], log.machine) == [("data", "spec.firstCopy")]


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("exclude[0]", {"exclude": ["/log"]}),
        ("exclude[0]", {"exclude": ["../log"]}),
        ("exclude[0]", {"exclude": ["*"]}),
        ("joinLimit", {"join_limit": "200"}),
        ("joinLimit", {"join_limit": "1B/s"}),
        ("compareLimit", {"compare_limit": "fast"}),
        ("compareHours.begin", {"compare_hours": {"begin": "25:00"}}),
        ("compareHours.end", {"compare_hours": {"begin": "02:00", "end": "2:00"}}),
        ("compareHours.end", {"compare_hours": {"begin": "24:00", "end": "00:00"}}),
        ("compareHours.days", {"compare_hours": {"days": [0]}}),
        ("compareHours.timeZone", {"compare_hours": {"time_zone": "Seoul"}}),
        ("path", {"path": "/etc"}),
    ],
)
def test_invalid_directory_spec_is_reported_with_its_field(log: CommandLog, field: str, value: dict[str, Any]) -> None:
    log.must_put(group())
    assert faulty_fields([directory(**value)], log.machine) == [("data", f"spec.{field}")]


def test_directory_must_not_overlap_other_directory_or_mount_point(log: CommandLog) -> None:
    log.must_put(group())
    log.must_put(directory("/srv/files"))
    assert faulty_fields([directory("/srv/files/a", name="more")], log.machine) == [("more", "spec.path")]
    assert faulty_fields([directory("/srv/film", name="more")], log.machine) == []
    disk = pb.SharedDisk(
        metadata=pb.Metadata(name="disk", group="web"),
        spec=pb.SharedDiskSpec(device="/dev/disk/by-id/x", mount_point="/srv/files/b"),
    )
    assert faulty_fields([pb.Object(shared_disk=disk)], log.machine) == [("disk", "spec.mountPoint")]


def config_file(path: str = "/etc/my.cnf", name: str = "settings", **spec: object) -> pb.Object:
    metadata = pb.Metadata(name=name, group="web")
    return pb.Object(config_file=pb.ConfigFile(metadata=metadata, spec=pb.ConfigFileSpec(path=path, **spec)))


def test_config_file_needs_valid_mode_and_unique_persistent_path(log: CommandLog) -> None:
    log.must_put(group())
    assert faulty_fields([config_file(content="[mysqld]\n")], log.machine) == []
    assert faulty_fields([config_file(mode="0640")], log.machine) == []
    assert faulty_fields([config_file(mode="rw")], log.machine) == [("settings", "spec.mode")]
    assert faulty_fields([config_file(content="x", path="/run/x")], log.machine) == [("settings", "spec.path")]
    log.must_put(config_file(content="x"))
    assert faulty_fields([config_file(content="y", name="again")], log.machine) == [("again", "spec.path")]


def test_share_must_list_its_clients(log: CommandLog) -> None:
    log.must_put(group())
    share = pb.Share(metadata=pb.Metadata(name="plans", group="web"), spec=pb.ShareSpec(path="/srv/files"))
    assert faulty_fields([pb.Object(share=share)], log.machine) == [("plans", "spec.clients")]
    share.spec.clients.append("192.0.2.0/24")
    assert faulty_fields([pb.Object(share=share)], log.machine) == []


def group_needing(name: str, *others: str) -> pb.Object:
    obj = group(name, "n1", "n2")
    obj.group.spec.needs.extend(others)
    return obj


def test_group_dependencies_must_exist_and_be_acyclic(log: CommandLog) -> None:
    assert faulty_fields([group_needing("web", "db"), group("db", "n1")], log.machine) == []
    assert faulty_fields([group_needing("web", "db", "web")], log.machine) == [
        ("web", "spec.needs[0]"),
        ("web", "spec.needs[1]"),
    ]
    assert faulty_fields([group_needing("web", "db", "db"), group("db", "n1")], log.machine) == [
        ("web", "spec.needs[1]")
    ]
    log.must_put(group_needing("web", "app"), group_needing("app", "db"), group("db", "n1"))
    (fault,) = check_objects([group_needing("db", "web")], log.machine)
    assert str(fault) == ("Group/db: spec.needs: " + english("validation.group_cycle", cycle="app -> db -> web -> app"))
    assert len(check_objects([group_needing("a", "b"), group_needing("b", "a")], log.machine)) == 1


def test_needed_group_cannot_be_deleted_before_its_dependents(log: CommandLog) -> None:
    log.must_put(group_needing("web", "db"), group("db", "n1"))
    (fault,) = check_deletion(Ref("Group", "", "db"), log.machine)
    assert starts_with_message(fault.message, "validation.group_has_dependents", names="web")
    assert check_deletion(Ref("Group", "", "web"), log.machine) == []
    log.apply(Mutation(delete=Ref("Group", "", "web").key()))
    assert check_deletion(Ref("Group", "", "db"), log.machine) == []


def test_directory_path_allows_spaces_and_unicode_but_no_unsafe_paths(log: CommandLog) -> None:
    log.must_put(group())
    for path in ("/data/영상 저장", "/srv/files", "/srv/A & B (2026), alt"):
        assert faulty_fields([directory(path)], log.machine) == []
    for path in (
        "/etc",
        "/etc/ssh/영상",
        "/srv/",
        "/srv//x",
        "srv",
        "/srv/ x",
        "/srv/../x",
        "/srv/a\nb",
        "/srv/a\\b",
        "/x" * 999,
    ):
        assert faulty_fields([directory(path)], log.machine) == [("data", "spec.path")], path


def farm(number: int, *nodes: str) -> pb.Object:
    obj = group(f"farm{number}", *nodes)
    obj.group.spec.mode = pb.GroupSpec.Farm
    return obj


def test_farms_per_node_are_limited(log: CommandLog) -> None:
    log.must_put(*(farm(number, "n1", "n2") for number in range(MAX_INSTANCES_PER_NODE - 1)))
    last, one_more = farm(MAX_INSTANCES_PER_NODE - 1, "n1"), farm(MAX_INSTANCES_PER_NODE, "n2", "n1")
    assert faulty_fields([last], log.machine) == []
    log.must_put(last)
    assert faulty_fields([one_more], log.machine) == [(f"farm{MAX_INSTANCES_PER_NODE}", "spec.nodes[1].name")]
    assert faulty_fields([last], log.machine) == [], "it is there already"
    assert faulty_fields([one_more], log.machine, removed=[Ref("Group", "", "farm0")]) == []


def test_config_file_inside_a_replicated_directory_must_start_after_it(log: CommandLog) -> None:
    def config_file(path: str, *after: str) -> pb.Object:
        spec = pb.ConfigFileSpec(path=path, after=after)
        return pb.Object(config_file=pb.ConfigFile(metadata=pb.Metadata(name="file", group="web"), spec=spec))

    directory = pb.Object()
    directory.replicated_directory.metadata.CopyFrom(pb.Metadata(name="data", group="web"))
    directory.replicated_directory.spec.path = "/srv/app"
    log.must_put(group("web", "n1", "n2"), config_file("/srv/app/settings"))
    assert faulty_fields([directory], log.machine) == [("data", "spec.path")]
    assert faulty_fields([directory], log.machine, [Ref("ConfigFile", "web", "file")]) == []
    ordered = [directory, delay("between", after=["data"]), config_file("/srv/app/settings", "between")]
    assert faulty_fields(ordered, log.machine) == []
    log.must_put(*ordered)
    assert faulty_fields([config_file("/srv/app/settings")], log.machine) == [("file", "spec.path")]


def test_gateway_policy_refuses_more_groups_than_a_heartbeat_holds() -> None:
    two_nodes = CommandLog()
    two_nodes.must_put(node("n1", "10.0.0.1"), node("n2", "10.0.0.2"), *(group(f"g{i}") for i in range(150)))
    assert not [*check_two_node_replication([group("g0")], two_nodes.machine, "gateway")]
    assert not [*check_two_node_replication([group("new")], two_nodes.machine, "arbiter")]
    (fault,) = check_two_node_replication([group("new")], two_nodes.machine, "gateway")
    assert "at most 150 groups" in str(fault)


@pytest.mark.parametrize("kind", ["shared_disk", "replicated_volume"])
def test_disks_are_refused_under_gateway_policy(kind: str) -> None:
    two_nodes, resource = CommandLog(), pb.Object(**{kind: {"metadata": {"name": "disk", "group": "web"}}})
    nodes = [node(f"n{number}", f"10.0.0.{number}") for number in (1, 2)]
    for number, member in enumerate(nodes, 1):
        member.node.spec.addresses.append(f"10.0.1.{number}")
    two_nodes.must_put(*nodes, group())
    assert not [*check_two_node_replication([resource], two_nodes.machine, "arbiter")]
    (fault,) = check_two_node_replication([resource, directory(), database()], two_nodes.machine, "gateway")
    assert "use a ReplicatedDirectory" in str(fault)
