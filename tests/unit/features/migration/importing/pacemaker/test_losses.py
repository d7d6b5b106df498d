"""Test that a setting which decides what runs where is translated or counts as a loss."""

from pathlib import Path

import pytest

from hasys.features.migration.importing import pacemaker
from hasys.features.migration.importing.pacemaker import Severity
from hasys.features.migration.importing.pacemaker.installed_agents import find_pacemaker_commands
from tests.support.cli.import_results import specs
from tests.unit.features.migration.importing.pacemaker.helpers import cib, codes, crm, omitted

A = "primitive a Dummy"
PING = "location l z rule -inf: pingd lt 1\nprimitive p ping params host_list=192.0.2.1"
STANDBY = "node n1 attributes standby=on\n"


@pytest.mark.parametrize(
    ("text", "subject"),
    [
        (f"{A} op monitor interval=5 on-fail=ignore", "a monitor on-fail=ignore"),
        (f"{A} op start on-fail=block", "a start on-fail=block"),
        (f"{A} op monitor interval=5 start-delay=2min", "a op monitor start-delay"),
        ("op_defaults start-delay=30", "op_defaults start-delay"),
        (f"{A} op monitor interval=5 op monitor interval=60 OCF_CHECK_LEVEL=20", "a op monitor"),
        ("primitive a VirtualDomain meta allow-migrate=true", "a allow-migrate"),
        (f"{A} meta critical=false\ngroup g z a", "a critical"),
        ("clone c z meta clone-min=2", "c clone-min"),
        (f"{A} utilization cpu=4\nproperty placement-strategy=balanced", "utilization"),
        ("property shutdown-lock=true", "property shutdown-lock"),
        ("property node-health-strategy=only-green", "property node-health-strategy"),
        ("property stonith-watchdog-timeout=10s", "property stonith-watchdog-timeout"),
        ("node n1 attributes maintenance=on", "node n1 maintenance"),
        (f"{A} meta rule date gt 2030-01-01 target-role=Stopped", "a"),
        ("location l z rule 2000: runs_ers eq 1", "l"),
        (f"{A}\norder o Serialize: a z", "rsc_order o"),
        (f"{PING} failure_score=1", "p failure_score"),
        (f"{PING} meta target-role=Stopped", "l"),
        (f'{A}\nxml <rsc_colocation id="c" rsc="a" with-rsc="z" score-attribute="x"/>', "rsc_colocation c"),
        ("primitive a IPsrcaddr params ipaddress=192.0.2.9 table=web", "a table"),
        (f"{A}\ngroup g a z\nlocation k a -20: n1\nlocation l z 35: n1", "a"),
        ("primitive a openstack-virtual-ip", "a"),
        (f"{STANDBY}ms m z", "z"),
    ],
)
def test_setting_without_an_equivalent_is_a_loss(text: str, subject: str) -> None:
    assert subject in omitted(crm(text, "z"))


@pytest.mark.parametrize(
    "text",
    [
        f"{A} op stop on-fail=block op monitor interval=5 start-delay=0s on-fail=restart meta allow-migrate=no",
        f"{A} op monitor interval=5 OCF_CHECK_LEVEL=10 op monitor interval=60",
        f"{A} utilization cpu=4 meta critical=false",
        "primitive a IPaddr2 params ip=192.0.2.9 meta allow-migrate=true",
        "property placement-strategy=balanced shutdown-lock=0 node-health-strategy=none stonith-watchdog-timeout=0s",
        "property stonith-watchdog-timeout=10s stonith-enabled=false",
    ],
)
def test_setting_without_an_effect_is_no_loss(text: str) -> None:
    assert crm(text, "z").losses == []


def test_node_in_standby_gets_no_group_and_no_failback() -> None:
    result = crm(f"{STANDBY}location l a 100: n1\nclone c b", "a b")
    assert specs(result)["Group/a"] == {
        "nodes": [
            {"name": "n2", "priority": 50},
            {"name": "n3", "priority": 50},
            {"name": "n1", "priority": 0, "takeover": "Manual"},
        ]
    }
    assert specs(result)["Group/c"]["nodes"] == [{"name": "n2"}, {"name": "n3"}]
    assert "standby_node" in codes(result.notes)


def test_standby_until_the_next_reboot_counts_too() -> None:
    attributes = '<transient_attributes><nvpair name="standby" value="on"/></transient_attributes>'
    unit = '<primitive id="a" class="systemd" type="a"/>'
    result = pacemaker.translate(cib(unit, status=f'<node_state uname="n2">{attributes}</node_state>'))
    assert specs(result)["Group/a"]["nodes"][-1] == {"name": "n2", "priority": 0, "takeover": "Manual"}


def test_resource_whose_nodes_are_all_in_standby_is_inactive() -> None:
    text = f"{STANDBY}location l a rule -inf: #uname ne n1"
    assert omitted(crm(text, "a"), Severity.STOPPED) == {"a": "inactive"}
    assert specs(crm(text, "a", include_inactive=True))["Group/a"]["nodes"] == [{"name": "n1", "priority": 50}]


@pytest.mark.parametrize(
    ("source", "is_lost"),
    [
        ("id=$(${HA_SBIN_DIR}/attrd_updater -Q -n id)", True),
        ("peer=`crm_node -l`", True),
        ("# See crm_mon.\n<longdesc>\nSet it with crm_resource.\n</longdesc>\necho $crm_node", False),
    ],
)
def test_agent_that_calls_pacemaker_is_a_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, is_lost: bool
) -> None:
    (tmp_path / "resource.d/acme").mkdir(parents=True)
    (tmp_path / "resource.d/acme/app").write_text(f"#!/bin/sh\n{source}\n")
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    result = crm("primitive a ocf:acme:app", find_commands=find_pacemaker_commands)
    assert omitted(result) == ({"a": "calls_pacemaker"} if is_lost else {})
