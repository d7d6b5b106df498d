"""Tests for how single Pacemaker resources and their settings are translated."""

from pathlib import Path
from typing import Any

import pytest

from hasys.features.migration.importing import pacemaker
from hasys.features.migration.importing.pacemaker import Severity, Target
from hasys.features.migration.importing.pacemaker.installed_agents import read_installed_agent
from tests.proofs import proves
from tests.support.cli.import_results import specs, validation_errors
from tests.support.cli.pacemaker_samples import SECRET, SHOP_CRM, SHOP_XML
from tests.unit.features.migration.importing.pacemaker.helpers import cib, codes, crm, groups, omitted

DRBD = """
primitive disk ocf:linbit:drbd params drbd_resource=r0
ms ms-disk disk
primitive fs Filesystem params device=/dev/drbd0 directory=/srv/data/ fstype=xfs options=noatime,nodev
group g fs app
colocation c inf: g ms-disk:Master
order o inf: ms-disk:promote g:start
"""


@proves("K5")
@pytest.mark.parametrize("text", [SHOP_CRM, SHOP_XML], ids=["crm", "xml"])
def test_both_syntaxes_give_the_same_valid_objects(text: str) -> None:
    result = pacemaker.translate(text)
    assert validation_errors(result) == []
    assert result.losses == []
    timeouts = dict.fromkeys(("start", "stop", "promote", "demote", "notify"), "20s") | {"monitor": "30s"}
    assert specs(result) == {
        "Group/front": {"nodes": [{"name": "n2", "priority": 100}, {"name": "n1", "priority": 50}]},
        "OcfResource/db": {
            "agent": "ocf:heartbeat:mysql", "instance": "db", "promotable": True,
            "parameters": {"datadir": "/srv/my sql"}, "secretFile": "/etc/hasys/front-db.secret", "timeouts": timeouts,
            "checkLevel": 10, "checkInterval": "5s", "restart": {"retries": 1},
        },
        "VirtualIP/ip": {"address": "192.0.2.10/24", "interface": "eth0", "after": ["db"]},
        "SystemdUnit/web": {
            "unit": "nginx.service", "startTimeout": "120s", "stopTimeout": "20s", "checkInterval": "30s",
            "restart": {"retries": 1}, "after": ["ip"],
        },
        "Fencing/n1": {
            "agent": "fence_ipmilan", "options": {"ip": "192.0.2.21"}, "secretFile": "/etc/hasys/fence-n1.secret",
            "wait": "24h",
        },
    }  # fmt: skip
    assert result.resources["db"] == Target("front", "db", "OcfResource")
    assert result.secrets["/etc/hasys/front-db.secret"] == {"replication_passwd": SECRET}
    assert SECRET not in result.render_manifest("x") + repr(result)


@pytest.mark.parametrize(
    "statement",
    [
        f"primitive a pgsql params primary_conninfo_opt='user=x password={SECRET}'",
        f"primitive a apache params statusurl=http://admin:{SECRET}@localhost/",
        f"primitive a Dummy params db_pass={SECRET} meta token={SECRET} op monitor interval=5 password={SECRET}",
        f'primitive a Dummy params password="{SECRET}',
        f"primitive a Dummy params password=x password={SECRET}",
        f"primitive a Dummy params password= {SECRET}",
        f"primitive a stonith:external/ipmi params hostname=n1 passwd={SECRET}",
        f"primitive a Dummy\n{SECRET} wrapped\nproperty password={SECRET}",
    ],
)
def test_secrets_are_never_printed(statement: str) -> None:
    assert SECRET not in crm(statement, "z").render_manifest("x")


@pytest.mark.parametrize(
    ("parameters", "spec", "note"),
    [
        ("ip=192.0.2.9 cidr_netmask=255.255.255.192 nic=eth1:0", {"address": "192.0.2.9/26", "interface": "eth1"}, ""),
        ("ip=192.0.2.9 nic=eth0", {"address": "192.0.2.9/32", "interface": "eth0"}, "host_prefix"),
        ("ip=192.0.2.9 cidr_netmask=32", {"address": "192.0.2.9/24"}, "prefix_assumed"),
        ("ip=2001:DB8::9", {"address": "2001:db8::9/64"}, "prefix_assumed"),
    ],
)
def test_address_becomes_a_virtual_ip(parameters: str, spec: dict[str, str], note: str) -> None:
    result = crm(f"primitive ip IPaddr2 params {parameters}")
    assert specs(result)["VirtualIP/ip"] == spec
    assert codes(result.notes) & {"host_prefix", "prefix_assumed"} == {note} - {""}


@pytest.mark.parametrize("parameters", ["ip=192.0.2.9 lvs_support=true", "ip=www.example.com"])
def test_address_keeps_its_agent_if_only_the_agent_can_serve_it(parameters: str) -> None:
    result = crm(f"primitive ip IPaddr2 params {parameters}")
    assert result.resources["ip"].kind == "OcfResource"
    assert "address_by_agent" in codes(result.notes)


def test_init_script_runs_outside_systemd() -> None:
    spec = specs(crm("primitive a lsb:nfs op monitor interval=1min timeout=500ms op stop timeout=90"))["Application/a"]
    assert spec["stop"] == {
        "command": ["/etc/init.d/nfs", "stop"], "timeout": "90s", "env": {"SYSTEMCTL_SKIP_REDIRECT": "1"},
    }  # fmt: skip
    assert (spec["status"]["command"][1], spec["status"]["timeout"], spec["checkInterval"]) == ("status", "1s", "60s")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("primitive a Dummy", "20s"),
        ("primitive a Dummy\nproperty default-action-timeout=4min", "240s"),
        ("primitive a Dummy\nop_defaults timeout=33\nproperty default-action-timeout=4min", "33s"),
        ("primitive a Dummy op start timeout=1h\nop_defaults timeout=33", "3600s"),
        ("primitive a Dummy op start timeout=1h enabled=false", "20s"),
    ],
)
def test_timeouts_follow_the_defaults_of_pacemaker(text: str, expected: str) -> None:
    assert specs(crm(text))["OcfResource/a"]["timeouts"]["start"] == expected


@pytest.mark.parametrize(
    ("text", "restart"),
    [
        ("group g a meta migration-threshold=1\nrsc_defaults migration-threshold=5\nprimitive a Dummy", {"retries": 0}),
        ("primitive a Dummy meta migration-threshold=INFINITY", None),
        ("primitive a Dummy meta migration-threshold=0", None),
        ("primitive a Dummy op monitor interval=5 on-fail=standby", {"retries": 0}),
    ],
)
def test_migration_threshold_limits_the_restarts(text: str, restart: dict[str, int] | None) -> None:
    result = crm(text)
    assert specs(result)["OcfResource/a"].get("restart") == restart
    assert ("unlimited_restarts" in codes(result.notes)) == (restart is None)


def test_every_setting_without_an_equivalent_is_reported_with_its_line() -> None:
    result = crm(
        "primitive a Dummy op start on-fail=ignore \\\n op monitor interval=5 on-fail=block start-delay=9 \\\n"
        " op monitor interval=60 OCF_CHECK_LEVEL=20 \\\n meta multiple-active=block future=1 utilization cpu=1\n"
        "property no-quorum-policy=ignore dc-version=2 maintenance-mode=true\nalert mail /bin/mail\n"
    )
    assert specs(result)["OcfResource/a"]["onStartFailure"] == "Continue"
    assert {(item.line, item.subject) for item in result.omissions if item.severity is not Severity.HARMLESS} == {
        (2, "a monitor on-fail=block"), (2, "a op monitor start-delay"), (3, "a op monitor"), (4, "a multiple-active"),
        (4, "a future"), (4, "utilization"), (5, "property maintenance-mode"), (6, "alert mail"),
    }  # fmt: skip
    assert omitted(result, Severity.HARMLESS) == {"property dc-version": "not_needed"}
    assert "quorum" in codes(result.notes)
    assert omitted(result).keys() == {"a monitor on-fail=block", "a op monitor start-delay", "a op monitor"}


@pytest.mark.parametrize(
    ("setting", "severity"),
    [
        ("meta target-role=stopped", Severity.STOPPED),
        ("params target_role=stopped", Severity.STOPPED),
        ("meta is-managed=false", Severity.RESOURCE),
        ("meta maintenance=yes", Severity.RESOURCE),
    ],
)
def test_inactive_resource_is_left_out_with_its_dependents(setting: str, severity: Severity) -> None:
    text = f"primitive b Dummy {setting}\ngroup g a b c"
    result = crm(text, "a c")
    assert groups(result) == {"g": {"a"}}
    assert omitted(result, severity) == {"b": "inactive", "c": "needs_refused"}
    included = crm(text, "a c", include_inactive=True)
    assert groups(included) == {"g": {"a", "b", "c"}}
    assert "included_inactive" in codes(included.notes)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("primitive a upstart:x", "unsupported_class"),
        ("primitive a systemd:x.mount", "unsupported_class"),
        ("primitive a ocf:pacemaker:controld\nclone c a", "needs_pacemaker"),
        ("primitive a VirtualDomain meta remote-node=vm", "needs_pacemaker"),
        ("primitive a Filesystem params fstype=gfs2\nclone c a", "needs_pacemaker"),
        ("primitive a Filesystem params fstype=ext4\nclone c a", "cloned_mount"),
        ("primitive a Dummy params rule #uname eq n1 fake=1 params fake=2", "conditional_parameters"),
        ("primitive a galera\nms m a meta master-max=3", "promoted_max"),
        ("primitive a galera\nms m a params master-max=3", "promoted_max"),
        ("primitive a systemd:x\nms m a", "promotable_not_ocf"),
        ("primitive a Dummy\nclone c a meta globally-unique=true", "unique_clone"),
        ("primitive a Dummy\nclone c a meta clone-max=2", "clone_max"),
        ("primitive a IPaddr2 params ip=192.0.2.9 nic=lo\nclone c a", "cloned_address"),
        ("primitive b systemd:x\nprimitive a systemd:x.service", "claimed"),
        ("primitive a IPaddr2 params ip=192.0.2.300", ""),
        ("group g a", "undefined"),
    ],
)
def test_unsafe_resource_is_refused_with_the_reason(text: str, reason: str) -> None:
    assert omitted(crm(text, "z")) == {"a": reason}


def test_bundle_is_refused() -> None:
    result = pacemaker.translate(cib('<bundle id="a"><podman image="x"/><primitive id="b" class="ocf"/></bundle>'))
    assert omitted(result) == {"a": "bundle"}


def test_clone_with_fewer_instances_avoids_the_standby_node() -> None:
    result = pacemaker.translate(
        "node n1\nnode n2\nnode quorum attributes standby=on\nprimitive a redis\nms m a meta clone-max=2"
    )
    assert [node["name"] for node in specs(result)["Group/m"]["nodes"]] == ["n1", "n2"]
    assert "clone_nodes" in codes(result.notes)


def test_cloned_group_with_an_address_becomes_a_farm() -> None:
    result = crm(
        "primitive ip IPaddr2 params ip=192.0.2.9 cidr_netmask=24 clusterip_hash=sourceip\ngroup g ip a\n"
        "clone www g meta globally-unique=true clone-max=2 clone-node-max=2",
        "a",
    )
    nodes = [{"name": name} for name in ("n1", "n2", "n3")]
    assert specs(result)["Group/www"] == {"mode": "Farm", "nodes": nodes, "farm": {"sticky": True}}


def test_file_system_on_drbd_becomes_a_replicated_volume() -> None:
    result = crm(DRBD, "app")
    assert specs(result)["ReplicatedVolume/fs"] == {
        "drbdResource": "r0", "device": "/dev/drbd0", "mountPoint": "/srv/data", "fsType": "xfs",
        "options": ["noatime", "nodev"], "check": "Never",
    }  # fmt: skip
    assert specs(result)["OcfResource/app"]["after"] == ["fs"]
    assert result.resources["disk"] == result.resources["fs"]


@pytest.mark.parametrize(
    "app",
    [
        "LVM-activate params vgname=x",
        "Filesystem params device=/dev/drbd1 directory=/srv/b fstype=xfs",
        "iSCSILogicalUnit params path=/dev/drbd1",
    ],
)
def test_drbd_with_further_users_keeps_its_agent(app: str) -> None:
    spec: dict[str, Any] = specs(crm(f"{DRBD}primitive app {app}"))["OcfResource/disk"]
    assert spec["promotable"]


def test_parameter_that_the_installed_agent_never_reads_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent, library = tmp_path / "resource.d/acme/app", tmp_path / "lib/heartbeat/common.sh"
    for path, text in ((agent, '#!/bin/sh\n<parameter unique="0" name="log">'), (library, "$OCF_RESKEY_hidden")):
        path.parent.mkdir(parents=True)
        path.write_text(text)
    monkeypatch.setattr("hasys.ocf.agents.ocf_root", lambda: tmp_path)
    result = crm(
        "primitive a ocf:acme:app params log=1 hidden=2 logfile=3\nprimitive b ocf:acme:absent params logfile=3",
        read_agent=read_installed_agent,
    )
    assert specs(result)["OcfResource/a"]["parameters"] == {"log": "1", "hidden": "2"}
    assert specs(result)["OcfResource/b"]["parameters"] == {"logfile": "3"}
    assert omitted(result, Severity.CONSTRAINT) == {"a logfile": "unread_parameter"}


def test_unique_promotable_clone_needs_one_instance_per_node() -> None:
    text = "ms m a meta globally-unique=true"
    assert omitted(crm(text, "a")) == {"m globally-unique": "unique_promotable"}
    assert omitted(crm(f"{text} clone-node-max=2", "a z")) == {"a": "unique_clone"}


def test_label_in_the_interface_of_an_address_is_reported() -> None:
    result = crm("primitive a IPaddr2 params ip=192.0.2.9 cidr_netmask=24 nic=eth1:web")
    assert specs(result)["VirtualIP/a"]["interface"] == "eth1"
    assert omitted(result, Severity.SETTING) == {"a nic": "address_label"}


def test_paf_is_refused_and_other_untested_promotable_agents_are_named() -> None:
    result = crm("primitive a pgsqlms\nms m a meta notify=true", "z")
    assert groups(result) == {"z": {"z"}}
    assert omitted(result).keys() == {"a"}
    assert "untested_promotable" in codes(crm("primitive a pgsql\nms m a").notes)
    assert "untested_promotable" not in codes(crm("primitive a redis\nms m a").notes)


def test_promotable_resource_on_two_nodes_is_said_to_need_a_witness() -> None:
    text = "primitive a redis\nms m a"
    assert "promotable_witness" in codes(pacemaker.translate(text, ["n1", "n2"]).notes)
    assert "promotable_witness" not in codes(crm(text).notes)


def test_single_cluster_file_system_is_refused_if_pacemaker_runs_its_lock_manager() -> None:
    mount = "primitive a Filesystem params fstype=ocfs2\n"
    assert omitted(crm(mount)) == {}
    assert omitted(crm(f"{mount}primitive dlm controld", "z")) == dict.fromkeys(("a", "dlm"), "needs_pacemaker")
