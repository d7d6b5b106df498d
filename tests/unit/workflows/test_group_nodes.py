"""Tests for the edits that give a new node the place of an old one in a group."""

import shlex
import sys
from dataclasses import replace
from ipaddress import ip_interface

import pytest

from hasys.api.schema.kinds import Resource
from hasys.model.errors import Refused
from hasys.modules.builtin import builtin_modules
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership.group_nodes import (
    GroupObjects,
    add_node,
    check_can_lose_node,
    parse_interfaces,
    reassign_monitors,
    remove_node,
)
from hasys.workflows.membership.group_sites import SiteNode, check_monitors, with_site
from hasys.workflows.membership.node_preparation import plan_preparation
from tests.support.messages import pattern

ETH0 = {"lo": ["127.0.0.1/8"], "eth0": ["192.0.2.15/24"]}
DR1 = SiteNode("dr1", "busan", {"ens3": ["198.51.100.7/24"]}, ip_interface("198.51.100.100/24"))


def shop(*resources: Resource, status: pb.GroupStatus | None = None) -> GroupObjects:
    nodes = [
        pb.GroupNode(name="n1", priority=100, takeover=pb.GroupNode.Manual),
        pb.GroupNode(name="n2", priority=90),
    ]
    group = pb.Group(metadata=pb.Metadata(name="shop"), spec=pb.GroupSpec(nodes=nodes), status=status)
    return GroupObjects(group, resources)


def directory() -> pb.ReplicatedDirectory:
    return pb.ReplicatedDirectory(
        metadata=pb.Metadata(name="data"),
        spec=pb.ReplicatedDirectorySpec(path="/srv", first_copy="n1"),
        status=pb.ResourceStatus(copies={"n1": pb.CopyStatus()}),
    )


def database() -> pb.PostgreSQL:
    return pb.PostgreSQL(
        metadata=pb.Metadata(name="db", group="shop"), spec=pb.PostgreSQLSpec(cluster="15/main", first_copy="n1")
    )


def address(interface: pb.Interface, *nodes: str) -> pb.VirtualIP:
    return pb.VirtualIP(spec=pb.VirtualIPSpec(address="192.0.2.100/24", interface=interface, nodes=nodes))


def in_sync(*nodes: str) -> pb.GroupStatus:
    return pb.GroupStatus(directories=pb.CopySet(members=dict.fromkeys(nodes, "a"), writer=nodes[0]))


def replace_n1(objects: GroupObjects, interfaces: dict[str, list[str]] = ETH0) -> None:
    add_node(objects, "n4", "n1", interfaces)
    remove_node(objects, "n1")


def test_successor_inherits_settings_but_first_copy_goes_to_the_node_with_the_data() -> None:
    files, db, status = directory(), database(), in_sync("n1", "n2")
    status.copies["db"].CopyFrom(pb.Copies(system="7", primary="n1", partner="n2"))
    objects = shop(files, db, status=status)
    check_can_lose_node(objects, "n1")
    replace_n1(objects)
    assert list(objects.group.spec.nodes) == [
        pb.GroupNode(name="n2", priority=90),
        pb.GroupNode(name="n4", priority=100, takeover=pb.GroupNode.Manual),
    ]
    assert (files.spec.first_copy, db.spec.first_copy) == ("n2", "n2")


def test_successor_gets_the_addresses_of_its_predecessor_only() -> None:
    own, other = address(pb.Interface(name="eth0"), "n1"), address(pb.Interface(name="eth0"), "n2")
    replace_n1(shop(own, other))
    assert (list(own.spec.nodes), list(other.spec.nodes)) == (["n4"], ["n2"])
    assert own.spec.interface == pb.Interface(name="eth0")


@pytest.mark.parametrize("interface", [pb.Interface(name="eth0"), pb.Interface(per_node={"n1": "em1", "n2": "eth0"})])
def test_successor_uses_its_own_interface_in_the_network(interface: pb.Interface) -> None:
    vip = address(interface)
    replace_n1(shop(vip), {"eth0": ["198.51.100.15/24"], "ens3": ["192.0.2.15/24", "fe80::1/64"]})
    assert vip.spec.interface == pb.Interface(per_node={"n2": "eth0", "n4": "ens3"})


def test_successor_without_a_suitable_interface_is_refused() -> None:
    with pytest.raises(Refused, match=pattern("group_nodes.no_interface", node="n4")):
        replace_n1(shop(address(pb.Interface(name="eth0"))), {"ens3": ["198.51.100.15/24"]})


def test_addresses_of_an_observer_are_read_from_the_output_of_ip() -> None:
    output = (
        "ft forever preferred_lft forever\n"
        "2: eth0    inet 192.0.2.14/24 brd 192.0.2.255 scope global eth0\\       valid_lft forever\n"
        "2: eth0    inet6 2001:db8::14/64 scope global \\       valid_lft forever\n"
        "3: tun0    inet 198.51.100.1 peer 198.51.100.2/32 scope global tun0\\       valid_lft forever\n"
    )
    assert parse_interfaces(output) == {"eth0": ["192.0.2.14/24", "2001:db8::14/64"], "tun0": ["198.51.100.1"]}


def test_address_of_a_removed_node_does_not_spread_to_all_nodes() -> None:
    with pytest.raises(Refused, match=pattern("group_nodes.address_only_on_node", node="n1")):
        remove_node(shop(address(pb.Interface(name="eth0"), "n1")), "n1")


@pytest.mark.parametrize(
    ("objects", "code"),
    [
        (shop(directory(), status=in_sync("n1")), "only_current_replica"),
        (shop(directory(), status=in_sync("n1", "former")), "only_current_replica"),
        (shop(pb.ReplicatedDirectory(), status=in_sync("n1", "n2")), "only_current_replica"),
        (shop(database(), status=pb.GroupStatus(copies={"db": pb.Copies(primary="n1")})), "only_current_replica"),
        (shop(directory()), "replicas_unknown"),
        (shop(database()), "replicas_unknown"),
        (shop(status=pb.GroupStatus(assignment=pb.Assignment(node="n1"))), "still_assigned"),
    ],
)
def test_node_that_the_group_depends_on_cannot_be_lost(objects: GroupObjects, code: str) -> None:
    with pytest.raises(Refused, match=pattern(f"group_nodes.{code}", node="n1", group="shop")):
        check_can_lose_node(objects, "n1")


def test_preparation_checks_the_software_and_disables_the_units() -> None:
    plan = plan_preparation(shop(database(), pb.SystemdUnit(spec=pb.SystemdUnitSpec(unit="app.service"))))
    assert [shlex.split(check)[0] for check in plan.checks] == ["test", "systemctl", "sh"]
    assert list(plan.steps) == ["systemctl disable --now app.service"]


@pytest.mark.parametrize("name", builtin_modules())
def test_preparation_tolerates_answers_of_an_older_module_version(name: str) -> None:
    objects = shop()
    objects.group.spec.module.name = name
    plan = plan_preparation(objects)
    placeholders = [f"<{parameter.name}>" for parameter in builtin_modules()[name].parameters]
    assert not [command for command in (*plan.checks, *plan.steps) if any(p in command for p in placeholders)]


@pytest.mark.parametrize(
    ("resource", "runs_programs", "has_jobs"),
    [
        (pb.OcfResource(spec={"agent": "ocf:heartbeat:redis"}), True, False),
        (pb.Database(), True, False),
        (pb.ScheduledJobs(), True, True),
        (pb.Delay(), False, False),
    ],
)
def test_preparation_covers_services_and_jobs(
    resource: Resource, runs_programs: bool, has_jobs: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "hasys.resources.registry", None)  # Windows cannot import the drivers.
    plan = plan_preparation(shop(resource))
    assert (plan.runs_programs, plan.has_jobs) == (runs_programs, has_jobs)


def test_first_node_of_a_site_gets_its_own_address_which_a_module_upgrade_keeps() -> None:
    original = address(pb.Interface(name="eth0"))
    original.metadata.name = "shop-ip"
    unit, name = pb.SystemdUnit(spec={"after": ["shop-ip"]}), pb.DnsName(spec={"addresses": ["shop-ip"]})
    objects = shop(original, unit, name)
    objects.group.spec.module.CopyFrom(pb.Module(name="website", answers={"module.objects": "VirtualIP/shop-ip"}))
    added = with_site(objects, DR1).resources[-1]
    assert added.spec == pb.VirtualIPSpec(address="198.51.100.100/24", nodes=["dr1"])
    assert original.spec == address(pb.Interface(name="eth0"), "n1", "n2").spec
    assert list(unit.spec.after) == list(name.spec.addresses) == ["shop-ip", added.metadata.name]
    assert objects.group.spec.nodes[-1] == pb.GroupNode(name="dr1")
    assert dict(objects.group.spec.module.answers) == {
        "module.objects": "VirtualIP/shop-ip VirtualIP/shop-ip-busan",
        "site-address": "busan=198.51.100.100/24",
    }


def test_site_in_the_same_network_shares_the_address() -> None:
    result = with_site(shop(address(pb.Interface(name="eth0"), "n1", "n2")), SiteNode("dr1", "busan", ETH0))
    assert list(result.resources) == [address(pb.Interface(name="eth0"), "n1", "n2", "dr1")]


@pytest.mark.parametrize(
    ("resource", "node", "code"),
    [
        (directory(), replace(DR1, address=None), "address_required"),
        (directory(), replace(DR1, address=ip_interface("203.0.113.1/24")), "address_required"),
        (directory(), replace(DR1, interfaces=ETH0), "address_unneeded"),
        (pb.SharedDisk(), DR1, "bound_to_site"),
        (pb.CommandStep(spec={"run": {"command": ["route", "192.0.2.100"]}}), DR1, "bound_to_site"),
    ],
)
def test_site_at_which_the_group_could_not_serve_is_refused(resource: Resource, node: SiteNode, code: str) -> None:
    with pytest.raises(Refused, match=pattern(f"group_sites.{code}")):
        with_site(shop(address(pb.Interface(name="eth0")), resource), node)


def test_monitor_that_would_restart_the_group_at_the_new_site_is_refused() -> None:
    monitor = pb.Monitor(spec={"http": {"url": "http://192.0.2.100/"}, "action": "Restart"})
    check_monitors([monitor], "dr1", ["192.0.2.10/24"])
    with pytest.raises(Refused, match=pattern("group_sites.fixed_monitor")):
        check_monitors([monitor], "dr1", ["192.0.2.100/24"])
    monitor.spec.at_virtual_ip = True
    check_monitors([monitor], "dr1", ["192.0.2.100/24"])


def test_monitor_follows_the_successor_and_never_widens_to_all_nodes() -> None:
    objects = replace(shop(), monitors=[pb.Monitor(spec={"nodes": ["n1", "n2"]})])
    reassign_monitors(objects, "n1", "n4")
    reassign_monitors(objects, "n2", "")
    assert objects.to_objects()[-1].monitor.spec.nodes == ["n4"]
    with pytest.raises(Refused, match=pattern("group_nodes.monitor_only_on_node", node="n4")):
        reassign_monitors(objects, "n4", "")
