"""Test the validation of farms. Each fault is reported in one clear line."""

import pytest

from hasys.api.schema.deletion_checks import check_deletion
from hasys.api.schema.kinds import Ref, copy_object, ref_of
from hasys.api.schema.operation_validation import check_operation
from hasys.api.schema.validation import check_objects
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.proofs import proves
from tests.support.messages import english, has_message
from tests.support.store.builders import CommandLog, delay, group, vip

pytestmark = proves("E1")


@pytest.fixture
def log() -> CommandLog:
    log = CommandLog()
    for number, name in enumerate(("n1", "n2"), start=1):
        node = pb.Object()
        node.node.metadata.name = name
        node.node.spec.addresses.append(f"10.77.0.{number}")
        log.must_put(node)
    return log


def faults(log: CommandLog, *objects: pb.Object) -> list[str]:
    return [str(fault) for fault in check_objects(objects, log.machine)]


def farm() -> pb.Object:
    return group("web", "n1", "n2", farm=True)


def farm_instance() -> pb.Object:
    instance = group("web@n1", "n1")
    instance.group.metadata.owner = "web"
    return instance


def test_generated_farm_objects_cannot_be_applied_or_deleted(log: CommandLog) -> None:
    log.must_put(farm(), farm_instance(), delay("a", "web@n1"))
    message = english("validation.generated_by_farm", farm="web")
    assert faults(log, farm_instance(), delay("a", "web@n1")) == [f"Group/web@n1: {message}", f"Delay/a: {message}"]
    assert [str(f) for f in check_deletion(Ref("Group", "", "web@n1"), log.machine)] == [f"Group/web@n1: {message}"]


def test_farm_instance_can_be_stopped_by_name(log: CommandLog) -> None:
    log.must_put(farm(), farm_instance())
    spec = pb.OperationSpec(type=pb.OperationSpec.Stop, group="web@n1")
    assert check_operation(Ref("Operation", "", "stop-1"), spec, log.machine) == []


def test_farm_address_can_be_reapplied_although_instances_have_it(log: CommandLog) -> None:
    log.must_put(farm(), farm_instance(), vip(), vip(group_name="web@n1"))
    assert faults(log, farm(), vip()) == []


def test_farm_with_all_weights_zero_is_rejected(log: CommandLog) -> None:
    desired = farm()
    for node in desired.group.spec.nodes:
        node.weight = 0
    (message,) = faults(log, desired)
    assert has_message(message, "validation.all_weights_zero")


def test_farm_address_needs_its_network_prefix(log: CommandLog) -> None:
    (message,) = faults(log, farm(), vip(address="10.77.0.100/32"))
    assert has_message(message, "validation.farm_address_needs_network", example="10.77.0.100/24")


def test_single_node_resources_are_rejected_in_farm(log: CommandLog) -> None:
    disk, database = pb.Object(), pb.Object()
    disk.shared_disk.metadata.CopyFrom(pb.Metadata(name="disk", group="web"))
    disk.shared_disk.spec.CopyFrom(pb.SharedDiskSpec(device="/dev/sdb", mount_point="/srv/a", fs_type="ext4"))
    database.database.metadata.CopyFrom(pb.Metadata(name="db", group="web"))
    for step in (database.database.spec.start, database.database.spec.stop, database.database.spec.status):
        step.append("pg")
    messages = faults(log, farm(), disk, database)
    assert [line.partition(":")[0] for line in messages] == [str(ref_of(disk)), str(ref_of(database))]
    assert all(has_message(line, "validation.kind_not_for_farm") for line in messages)


def test_sticky_setting_can_change_only_while_farm_is_stopped(log: CommandLog) -> None:
    """If two nodes distributed clients differently, a client would be answered by both or by neither."""
    log.must_put(farm())
    changed = farm()
    changed.group.spec.farm.sticky = True
    (message,) = faults(log, changed)
    assert has_message(message, "validation.sticky_while_serving", group="web")
    assert has_message(log.put(changed).message, "transaction.field_immutable", field="spec.farm.sticky")

    stopped = copy_object(log.stored(ref_of(changed)))
    stopped.group.status.phase, stopped.group.status.assignment.stopped = "Stopped", True
    log.apply(Mutation(put_status=stopped))
    assert faults(log, changed) == []
    log.must_put(changed)
    assert log.stored(ref_of(changed)).group.spec.farm.sticky


def test_sticky_ports_are_checked_and_cannot_change_while_the_farm_serves(log: CommandLog) -> None:
    def with_ports(*ports: int, sticky: bool = False) -> pb.Object:
        obj = farm()
        obj.group.spec.farm.MergeFrom(pb.Farm(sticky=sticky, sticky_ports=ports))
        return obj

    assert has_message(faults(log, with_ports(80, 70000))[0], "validation.sticky_port", value=70000)
    assert has_message(faults(log, with_ports(80, sticky=True))[0], "validation.sticky_twice")
    log.must_put(with_ports(80, 443))
    assert faults(log, with_ports(443, 80)) == []
    assert has_message(faults(log, with_ports(443))[0], "validation.sticky_while_serving")
    assert has_message(log.put(with_ports(443)).message, "transaction.field_immutable", field="spec.farm.stickyPorts")


def test_farm_settings_are_rejected_in_mirror_group(log: CommandLog) -> None:
    mirror, address = group("web", "n1", "n2"), vip()
    mirror.group.spec.farm.sticky = True
    address.virtual_ip.spec.way_in = pb.Relay
    assert [line.split(": ")[1] for line in faults(log, mirror, address)] == ["spec.farm", "spec.ingress"]
