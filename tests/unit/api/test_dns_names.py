"""Test that a DnsName is validated against its group and resolves to the addresses of a node (A29)."""

from typing import Any

import pytest

from hasys.api.schema.post_lease_stop_time import can_outlive_lease
from hasys.api.schema.validation import check_objects
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.kinds.dns_name import find_dns_target
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.nodes import node
from tests.support.messages import english
from tests.support.store.builders import CommandLog, group, vip

pytestmark = proves("A29")


@pytest.fixture
def log() -> CommandLog:
    store = CommandLog()
    store.must_put(node("n1", "10.0.0.1"), node("n2", "10.0.0.2"), group(), group("other"))
    return store


def dns_name(group_name: str = "web", **spec: Any) -> pb.Object:
    fields = {"name": "shop.example.com", "servers": ["10.0.0.53"], **spec}
    return pb.Object(
        dns_name=pb.DnsName(metadata=pb.Metadata(name="dns", group=group_name), spec=pb.DnsNameSpec(**fields))
    )


def faults(log: CommandLog, *objects: pb.Object) -> list[str]:
    return [f"{fault.field}: {fault.message}" for fault in check_objects(objects, log.machine)]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"name": "shop"}, "spec.name: " + english("format.domain", text="'shop'")),
        ({"name": "shop.example.com; rm"}, "spec.name: "),
        ({"name": "192.0.2.1"}, "spec.name: "),
        ({"servers": ["ns.example.com"]}, "spec.servers[0]: " + english("format.ip_address", text="'ns.example.com'")),
        ({"servers": []}, "spec: "),
        ({"key_file": "/etc/a", "keytab": "/etc/b"}, "spec: "),
        (
            {"addresses": ["ip6"]},
            "spec.addresses[0]: " + english("validation.unknown_virtual_ip", group="'web'", name="'ip6'", names="ip"),
        ),
    ],
)
def test_invalid_spec_is_reported_with_field_and_fix(log: CommandLog, spec: dict[str, Any], expected: str) -> None:
    (fault,) = faults(log, vip(), dns_name(**spec))
    assert fault.startswith(expected)


def test_two_groups_cannot_claim_same_name(log: CommandLog) -> None:
    log.must_put(dns_name())
    assert faults(log, dns_name("other", name="Shop.example.com.")) == [
        "spec.name: "
        + english("validation.already_claimed", value="Shop.example.com.", other="DnsName/dns", group="'web'")
    ]


def test_dns_name_does_not_outlive_lease() -> None:
    assert not can_outlive_lease([dns_name().dns_name])


def test_name_resolves_to_virtual_ips_of_node_or_else_to_node_address() -> None:
    cache, remote = ObjectCache(), vip("far", address="10.88.0.7/24")
    remote.virtual_ip.spec.nodes.append("n2")
    local = vip("near", address="10.77.0.7/24")
    local.virtual_ip.spec.nodes.append("n1")
    cluster = pb.Object(cluster=pb.Cluster(status=pb.ClusterStatus(history=2)))
    objects = [node("n1", "10.0.0.1"), node("n3", "10.0.0.3"), group(), local, remote, dns_name(), cluster]
    cache.apply(WatchBatch([(obj, False) for obj in objects], synced=True))
    targets = {node: find_dns_target(cache, node, dns_name().dns_name) for node in ("n1", "n2", "n3")}
    assert {node: list(target.addresses) for node, target in targets.items()} == {
        "n1": ["10.77.0.7"], "n2": ["10.88.0.7"], "n3": ["10.0.0.3"],
    }  # fmt: skip
    assert targets["n1"].generation == 2
