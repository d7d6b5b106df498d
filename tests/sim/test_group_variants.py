"""Test the everyday commands on farms, applications and unusual addresses, and before the cluster is upgraded."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from ipaddress import ip_interface
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.render import manifest_of
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import Prerequisites, ServiceProfile, UnitProfile
from hasys.v1 import api_pb2 as api
from tests.support.cli.simulated_cluster import MEMBERS, Process, SimulatedCluster, simulated_cluster
from tests.support.messages import has_message

OLD, NEW = "192.0.2.100", "192.0.2.101"
PAIR = "nodes: [{name: n1, priority: 2}, {name: n2, priority: 1}]"
PROTECT = f"protect mariadb --group db --node n2 --address {OLD}/24 --yes"
ANSWERS = "--set check-address=no --set config=local"
MODULE = f"protect --module mariadb --group db --node n1 --node n2 --address {OLD}/24 {ANSWERS} --yes"


def profile(names: list[str], directories: tuple[str, ...] = ()) -> ServiceProfile:
    """Describe a new service with its directories, or else units that join a group."""
    parts = tuple(UnitProfile(f"{name}.service", boot_units=(f"{name}.service",)) for name in names)
    unit = parts[0].unit if directories else ""
    is_alone = unit and len(parts) == 1
    return ServiceProfile(
        unit, Prerequisites("n1", unit), data_directories=directories, parts=() if is_alone else parts
    )


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[SimulatedCluster]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HASYS_CONTEXT", str(tmp_path / "client" / "client.yaml"))
    monkeypatch.setattr("hasys.node.paths.CLUSTERS_DIR", tmp_path)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr(Process, "try_monitor", AsyncMock(return_value=api.TryMonitorResponse()))
    for name, replacement in {
        "hasys.cli.commands.module.parameters.detect_value": lambda *_: "",
        "hasys.cli.commands.module.commands.list_local_addresses": list,
        "hasys.features.protect.commands.protect._inspect": lambda names, *_, **__: (
            profile(names, ("/var/lib/mysql",)),
            ["n1", "n2"],
        ),
        "hasys.features.protect.commands.protect.with_directory_obstacles": lambda profile, _: profile,
        "hasys.features.protect.commands.storage_choice.choose_storage": lambda profile, *_, **__: profile,
        "hasys.features.protect.commands.protect.list_local_addresses": list,
        "hasys.features.protect.commands.addition.local_node_name": lambda: "n1",
        "hasys.features.protect.commands.addition.new_parts.inspect": lambda names, *_: profile(names),
        "hasys.features.protect.commands.addition.new_parts.find_new_jobs": lambda *_: JobPlan(),
        "hasys.features.protect.commands.addition.new_parts.find_uses": lambda units: {},
        "hasys.features.protect.commands.flow.plan_proof": lambda *_: None,
    }.items():
        monkeypatch.setattr(name, replacement)
    members = tuple(replace(member, addresses=("198.51.100.5",)) if member.site else member for member in MEMBERS)
    monkeypatch.setattr("tests.support.cli.simulated_cluster.MEMBERS", members)
    with simulated_cluster(members) as cluster:
        yield cluster


def run(cluster: SimulatedCluster, script: str) -> str:
    return [cluster.must_run(*command.split()) for command in script.split(";")][-1]


def create(cluster: SimulatedCluster, group: str, **members: str) -> None:
    """Apply the group db with one member of each given kind."""
    objects = [("Group", "name: db", group)]
    objects += [(kind, f"name: {kind.lower()}, group: db", spec) for kind, spec in members.items()]
    documents = (f"apiVersion: hasys/v1\nkind: {k}\nmetadata: {{{m}}}\nspec: {{{s}}}\n" for k, m, s in objects)
    Path("m.yaml").write_text("---\n".join(documents))
    run(cluster, "apply m.yaml --wait")


def stored(cluster: SimulatedCluster) -> str:
    objects = sorted((*cluster.machine.list("Group"), *cluster.machine.members_of("db").values()), key=ref_of)
    return json.dumps([manifest_of(obj) for obj in objects], indent=0)


@contextmanager
def replacing(cluster: SimulatedCluster, old: str, new: str) -> Iterator[None]:
    """Assert that the block replaces every mention of an address, and changes nothing else."""
    before = stored(cluster)
    assert old in before
    yield
    assert stored(cluster) == before.replace(old, new)
    assert cluster.machine.group("db").status.phase == "Running"


@pytest.mark.parametrize(
    "command", [f"{PROTECT} --no-module", f"{PROTECT} cache", MODULE], ids=["unit", "application", "module"]
)
def test_protect_keeps_a_changed_address_and_setting(cluster: SimulatedCluster, command: str) -> None:
    run(cluster, command)
    with replacing(cluster, OLD, NEW):
        run(cluster, f"config set db address={NEW}")
    run(cluster, "config set db failover.mode=Manual failover.stopTimeout=50m; protect worker --group db --yes")
    if command == MODULE:
        run(cluster, "module upgrade db --yes")
    assert OLD not in stored(cluster)
    assert all(text in stored(cluster) for text in (NEW, "Manual", "worker.service"))
    assert cluster.machine.group("db").spec.failover.stop_timeout.seconds > 50 * 60  # The new unit adds its own time.
    run(cluster, "unprotect db --yes")
    assert not cluster.machine.list("VirtualIP")


@pytest.mark.parametrize(
    ("address", "new", "options"),
    [
        (f"{OLD}/24", NEW, ""),
        ("2001:db8::100/64", "2001:db8::101", "interface: eth0"),
        ("198.51.100.1/32", "203.0.113.1", "bgp: true"),
        ("2001:db8:1::1/128", "2001:db8:2::1", "bgp: true"),
    ],
)
def test_dns_name_and_monitor_follow_the_address(
    cluster: SimulatedCluster, address: str, new: str, options: str
) -> None:
    old = ip_interface(address).ip
    create(
        cluster,
        PAIR,
        VirtualIP=f"address: '{address}', {options}",
        DnsName="name: db.example.com, servers: [192.0.2.53], keyFile: /etc/key, addresses: [virtualip]",
        Monitor=f"tcp: {{host: '{old}', port: 80}}",
    )
    with replacing(cluster, str(old), new):
        run(cluster, f"config set db address={new}")


def test_every_spelling_of_an_ipv6_address_is_replaced(cluster: SimulatedCluster) -> None:
    command = "[/bin/check, 'http://[2001:0DB8:0:0::100]:80/', '2001:db8:0::100/64', '2001:db8::100:1', '12:30:00']"
    create(
        cluster,
        PAIR,
        VirtualIP="address: '2001:db8::100/64', interface: eth0",
        Monitor=f"script: {{command: {command}}}",
    )
    run(cluster, "config set db address=2001:db8::101")
    arguments = cluster.machine.list("Monitor")[0].monitor.spec.script.command[1:]
    assert arguments == ["http://[2001:db8::101]:80/", "2001:db8::101/64", "2001:db8::100:1", "12:30:00"]


def test_each_site_changes_its_own_address(cluster: SimulatedCluster) -> None:
    run(cluster, f"{MODULE} --node dr --site-address busan=198.51.100.200/24")
    for target, old, new in (("db", OLD, NEW), ("vip/db-ip-busan", "198.51.100.200", "198.51.100.201")):
        with replacing(cluster, old, new):
            run(cluster, f"config set {target} address={new}; module upgrade db --yes")


def test_doctor_and_start_on_a_farm(cluster: SimulatedCluster) -> None:
    create(cluster, f"mode: Farm, {PAIR}", SystemdUnit="unit: web.service")
    assert has_message(run(cluster, "start db; doctor db"), "doctor_group.farm")
    run(cluster, "stop db")
    assert "'hasys start db'" in cluster.run("doctor", "db").terminal.getvalue()
    cluster.nodes.starts_fail = True
    assert cluster.run("start", "db").exit_status == 1
    cluster.nodes.starts_fail = False
    run(cluster, "start db")
    assert has_message(run(cluster, "doctor db"), "doctor_group.farm")
    cluster.nodes.cut_power("n1", boots=False)
    cluster.sleep(30)
    assert has_message(cluster.run("doctor", "db").terminal.getvalue(), "doctor_group.stays_down", node="n2")


def test_list_of_ports_needs_no_brackets(cluster: SimulatedCluster) -> None:
    create(cluster, f"mode: Farm, {PAIR}", SystemdUnit="unit: web.service")
    run(cluster, "stop db; config set db farm.stickyPorts=80,443")
    assert cluster.machine.group("db").spec.farm.sticky_ports == [80, 443]
    assert cluster.run("config", "set", "db", "farm.stickyPorts=https").exit_status == 1
