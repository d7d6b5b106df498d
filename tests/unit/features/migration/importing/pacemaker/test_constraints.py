"""Tests for how constraints and fence devices are translated."""

import subprocess
from pathlib import Path
from typing import Any

import pytest

from hasys.features.migration.importing import pacemaker
from hasys.features.migration.importing.pacemaker import PacemakerImport, Severity
from tests.proofs import proves
from tests.support.cli.import_results import specs
from tests.unit.features.migration.importing.pacemaker.helpers import cib, codes, crm, groups, omitted

PING = 'primitive p ocf:pacemaker:ping params host_list="192.0.2.1 192.0.2.2 192.0.2.3" multiplier=100\nclone pc p\n'
PROMOTABLE = "primitive db ocf:pacemaker:Stateful\nms m db\n"
PDUS = "".join(
    f'primitive {name} stonith:fence_apc params ip={name} pcmk_host_map="n1:1;n2:2,3"\n' for name in ("left", "right")
)


def priorities(result: PacemakerImport, group: str) -> dict[str, int]:
    return {node["name"]: node["priority"] for node in specs(result)[f"Group/{group}"]["nodes"]}


@proves("K5")
def test_mandatory_colocations_and_orders_form_one_group() -> None:
    result = crm("group g a b\ncolocation x inf: c g\ncolocation y inf: d c\norder o inf: g ( c d )", "a b c d e")
    assert groups(result) == {"g": {"a", "b", "c", "d"}, "e": {"e"}}
    assert [specs(result)[f"OcfResource/{name}"].get("after") for name in "abcd"] == [None, ["a"], ["b"], ["b"]]
    assert "failover" not in specs(result)["Group/g"]  # The default stop timeout covers three stops of 20 s.


def test_group_stop_timeout_covers_a_long_chain_of_stops() -> None:
    result = crm("group g a b c d e f", "a b c d e f")
    assert specs(result)["Group/g"]["failover"] == {"stopTimeout": "130s"}


@pytest.mark.parametrize(
    ("constraint", "field", "expected"),
    [
        ("order o Mandatory: a b", "needs", ["a"]),
        ("order o inf: b:stop a:stop", "needs", ["a"]),
        ("colocation c -inf: b a", "placement", {"apartFrom": ["a"]}),
        ("colocation c -inf: b a\ncolocation d -inf: a b", "placement", {"apartFrom": ["a"]}),
        ("colocation c 200: b a", "placement", {"preferWith": ["a"]}),
        ("colocation c -5: b a", "placement", {"preferApartFrom": ["a"]}),
        ("colocation c inf: b a influence=false", "placement", {"with": "a"}),
    ],
)
def test_constraint_between_groups(constraint: str, field: str, expected: Any) -> None:
    result = crm(constraint, "a b")
    assert specs(result)["Group/b"][field] == expected
    assert result.losses == []


def test_colocated_resources_stay_separate_if_another_group_starts_between_them() -> None:
    result = crm("colocation c inf: c a\norder o inf: a b c", "a b c")
    assert {name: specs(result)["Group/c"][name] for name in ("needs", "placement")} == {
        "needs": ["b"],
        "placement": {"with": "a"},
    }


def test_optional_order_never_blocks_another_group() -> None:
    result = crm("order o Optional: a b", "a b")
    assert "needs" not in specs(result)["Group/b"]
    assert omitted(result, Severity.SETTING) == {"o": "no_equivalent"}


@pytest.mark.parametrize(
    ("constraints", "refused"),
    [
        ("order x inf: a b\norder y inf: b a", {"a", "b"}),
        ("group g a b\ncolocation x -inf: b a", {"b"}),
        ("colocation x inf: b a node-attribute=site", {"b"}),
        ("rsc_ticket t site-a: b", {"b"}),
        ("location l b rule -inf: date gt 2030-01-01", {"b"}),
        ("location l b rule -inf: not_defined readable or readable eq 0", {"b"}),
        ("colocation x inf: b missing", {"b", "missing"}),
        ("ms m b\ncolocation x inf: m a", {"b"}),
        ("colocation x maybe: b a", {"a", "b"}),
    ],
)
def test_resource_does_not_run_without_a_mandatory_constraint(constraints: str, refused: set[str]) -> None:
    result = crm(constraints, "a b z")
    assert omitted(result, Severity.RESOURCE).keys() == refused
    assert not refused & result.resources.keys()


def test_refusal_follows_the_direction_of_resource_sets() -> None:
    """Within a set, a resource depends on the previous one. Between sets, it depends on the next one."""
    broken = "primitive b upstart:x\n"
    assert omitted(crm(broken + "colocation x inf: a b c", "a c")).keys() == {"b", "c"}
    assert omitted(crm(broken + "colocation x inf: ( a ) ( b ) ( c )", "a c")).keys() == {"b", "a"}
    listed = "colocation x inf: ( a b c sequential=true ordering=listed )"
    assert omitted(crm(broken + listed, "a c")).keys() == {"b", "a"}


def test_order_through_a_ping_clone_is_kept() -> None:
    assert specs(crm(f"{PING}order o inf: a pc b", "a b"))["Group/b"]["needs"] == ["a"]


def test_brackets_may_be_escaped_for_the_shell() -> None:
    result = crm(r"crm configure colocation x INFINITY: \( a b \) c", "a b c")
    assert groups(result) == {"c": {"a", "b", "c"}}


@pytest.mark.parametrize(
    ("constraints", "expected"),
    [
        ("order x inf: m:demote a:stop symmetrical=false", {"x": "stop_order"}),
        ("order x inf: a:stop m:demote symmetrical=false", {}),
        ("order x inf: z:start m:start", {"x": "order_of_instances"}),
        ("colocation x inf: z m:Slave", {"x": "with_instance"}),
    ],
)
def test_weakened_constraint_of_a_promotable_clone_counts_as_a_loss(constraints: str, expected: dict[str, str]) -> None:
    result = crm(f"{PROMOTABLE}colocation c inf: a m:Master\norder o inf: m:promote a:start\n{constraints}", "a z")
    assert groups(result) == {"m": {"db", "a"}, "z": {"z"}}
    assert omitted(result) == omitted(result, Severity.CONSTRAINT) == expected


@pytest.mark.parametrize(("order", "gates"), [("order o inf: lb a", ["with-lb"]), ("order o inf: a lb", None)])
def test_colocation_with_a_clone_becomes_a_monitor(order: str, gates: list[str] | None) -> None:
    """A precondition on a farm that waits for the group would block both."""
    result = crm(f"clone lb b\nlocation l lb -inf: n3\ncolocation c inf: a lb\n{order}", "a b")
    assert specs(result)["Monitor/with-lb"]["group"] == {"name": "lb", "sameNode": True}
    assert specs(result)["Group/a"].get("failover", {}).get("gates") == gates
    assert priorities(result, "a").keys() == {"n1", "n2"}


@pytest.mark.parametrize(
    ("constraints", "expected"),
    [
        ("location x a 10: n2\nlocation y a 5: N3", {"n1": 50, "n2": 150, "n3": 100}),
        ("location x a -1: n2", {"n1": 50, "n3": 50}),
        ("location x a inf: n2\nlocation y a rule -inf: #uname ne n1", {"n1": 50}),
        ("location x a 0: n2\nproperty symmetric-cluster=false", {"n2": 50}),
        ("location x a resource-discovery=exclusive 0: n3", {"n3": 50}),
        ("location x /!^b/ -inf: n1", {"n2": 50, "n3": 50}),
    ],
)
def test_locations_become_nodes_and_priorities(constraints: str, expected: dict[str, int]) -> None:
    assert priorities(crm(constraints, "a"), "a") == expected


def test_node_that_must_not_be_promoted_keeps_its_instance() -> None:
    result = crm(f"{PROMOTABLE}location l m rule $role=Master -inf: #uname eq n3")
    assert specs(result)["Group/m"]["nodes"][2] == {"name": "n3", "priority": 0, "takeover": "Manual"}


@pytest.mark.parametrize(("score", "fails_back"), [("150", False), ("200", False), ("201", True)])
def test_group_fails_back_if_its_preference_exceeds_the_stickiness_of_all_members(score: str, fails_back: bool) -> None:
    result = crm(f"group g a b\nlocation l g {score}: n2\nrsc_defaults resource-stickiness=100", "a b")
    assert ("failback" in specs(result)["Group/g"].get("failover", {})) == fails_back


@pytest.mark.parametrize(
    ("rule", "need", "action"),
    [
        ("-inf: not_defined pingd or pingd lte 0", "Any", "Failover"),
        ("-inf: pingd lt 300", "All", "Failover"),
        ("pingd: defined pingd", "All", "Prefer"),
    ],
)
def test_ping_rule_becomes_a_monitor(rule: str, need: str, action: str) -> None:
    result = crm(f"{PING}location l a rule {rule}", "a")
    monitor = specs(result)["Monitor/p"]
    assert (monitor["ping"]["need"], monitor["action"], monitor["on"]) == (need, action, "All")
    assert specs(result)["Group/a"].get("failover", {}).get("gates") == (["p"] if action == "Failover" else None)


@pytest.mark.parametrize(("answering", "status"), [("", 1), ("2", 1), ("1|3", 0), ("1|2|3", 0)])
def test_ping_threshold_between_one_and_all_hosts_counts_the_answers(
    tmp_path: Path, answering: str, status: int
) -> None:
    result = crm(f"{PING}location l a rule -inf: pingd lt 200", "a")
    monitor = specs(result)["Monitor/p"]
    assert (monitor["action"], omitted(result)) == ("Failover", {})
    (tmp_path / "ping").write_text(f'#!/bin/sh\ncase "${{7##*.}}" in {answering or 0}) exit 0;; esac; exit 1\n')
    (tmp_path / "ping").chmod(0o755)
    command = ["/bin/sh", *monitor["script"]["command"][1:]]
    assert subprocess.run(command, env={"PATH": str(tmp_path)}, check=False).returncode == status


def test_rule_about_a_ping_daemon_outside_the_configuration_is_reported_as_lost() -> None:
    result = crm("location l a rule -inf: not_defined pingd", "a")
    assert (groups(result), omitted(result)) == ({"a": {"a"}}, {"l": "ping_unknown"})
    with_ban = crm("location l a rule -inf: not_defined pingd or #uname eq n3", "a z")
    assert omitted(with_ban) == {"a": "unsupported_constraint"}


@pytest.mark.parametrize(("text", "primary"), [("colocation x inf: c b", "b"), ("colocation x inf: c m:Master", "db")])
def test_clone_that_is_colocated_with_a_single_instance_runs_once(text: str, primary: str) -> None:
    result = crm(f"{PROMOTABLE}clone c a\n{text}", "a b")
    assert {"a", primary} in groups(result).values()
    assert "mode" not in specs(result)[f"Group/{result.resources['a'].group}"]
    assert "confined_clone" in codes(result.notes)


@pytest.mark.parametrize("text", ["colocation x inf: c m", "colocation x 100: c b", "order x inf: b c"])
def test_clone_stays_a_farm_under_other_constraints(text: str) -> None:
    assert specs(crm(f"{PROMOTABLE}clone c a\n{text}", "a b"))["Group/c"]["mode"] == "Farm"


def test_members_of_a_promotable_group_are_promoted_together_and_in_order() -> None:
    result = crm("group g a b\nms m g\ncolocation x inf: z m:Master", "a b z")
    assert groups(result) == {"m": {"a", "b", "z"}}
    first, second = (specs(result)[f"OcfResource/{name}"] for name in "ab")
    assert (first["promotable"], second["promotable"], second["after"]) == (True, True, ["a"])
    assert omitted(result) == {"g": "order_of_instances"}


def test_rule_about_two_sensors_becomes_two_monitors() -> None:
    result = crm(
        "primitive p ocf:pacemaker:ping params host_list=gateway\nprimitive e ethmonitor params interface=eth1\n"
        "location l a rule -inf: pingd lt 1 or ethmonitor-eth1 ne 1",
        "a",
    )
    assert specs(result)["Monitor/p"]["script"]["command"][-1] == "gateway"
    assert specs(result)["Monitor/e"]["network"] == {"interfaces": ["eth1"]}


def test_templates_tags_and_references_are_resolved() -> None:
    result = pacemaker.translate(
        cib(
            '<template id="t" class="ocf" provider="acme" type="app"><instance_attributes id="s">'
            '<nvpair id="v" name="x" value="1"/></instance_attributes></template>'
            '<primitive id="a" template="t"><instance_attributes><nvpair id-ref="v" name="y"/></instance_attributes>'
            '</primitive><primitive id="b" template="t"/>',
            '<rsc_location id="k" rsc="t"><rule id="r" score="-INFINITY">'
            '<expression attribute="#uname" operation="eq" value="n1"/></rule></rsc_location>'
            '<rsc_location id="l" rsc="some" node="n2" score="-INFINITY"/>',
            rest='<tags><tag id="some"><obj_ref id="b"/></tag></tags>',
        )
    )
    assert specs(result)["OcfResource/a"]["parameters"] == {"x": "1", "y": "1"}
    assert (priorities(result, "a").keys(), priorities(result, "b").keys()) == ({"n2", "n3"}, {"n3"})


def test_topology_becomes_fencing_levels() -> None:
    result = crm(
        f"{PDUS}primitive bmc stonith:external/ipmi params hostname=n1 ipaddr=b userid=u interface=lanplus\n"
        "location l left -inf: n3\nfencing_topology n1: bmc left,right\nproperty stonith-action=off",
        "a",
    )
    bmc = {"agent": "fence_ipmilan", "options": {"ip": "b", "username": "u", "lanplus": "1"}}
    outlets = [{"agent": "fence_apc", "options": {"ip": name, "plug": "1"}} for name in ("left", "right")]
    assert specs(result)["Fencing/n1"] == {
        "levels": [{"devices": [bmc]}, {"devices": outlets}], "action": "Off", "nodes": ["n2"], "wait": "24h",
    }  # fmt: skip
    assert [level["devices"][0]["options"]["plug"] for level in specs(result)["Fencing/n2"]["levels"]] == ["2,3"] * 2
    assert "no_fencing" in codes(result.notes)


def test_level_is_dropped_as_a_whole_if_one_device_is_not_imported() -> None:
    """The remaining outlet would report success while the second power supply is on."""
    result = crm(f"{PDUS}primitive old stonith:apcmaster\nfencing_topology n1: left,old", "a")
    assert "Fencing/n1" not in specs(result)
    assert omitted(result) == {"old": "unsupported_fence_agent", "fencing-level 1": "other_not_imported"}


@pytest.mark.parametrize("device", ["fence_ipmilan params ip=b", "fence_apc params ip=b plug=4"])
def test_device_for_an_unknown_machine_is_refused(device: str) -> None:
    result = crm(f"primitive f stonith:{device}", "a")
    assert omitted(result, Severity.FENCING) == {"f": "no_fence_target"}


def test_devices_are_not_imported_if_fencing_is_disabled() -> None:
    result = crm(f"{PDUS}property stonith-enabled=false", "a")
    assert (list(specs(result)), result.losses) == (["Group/a", "OcfResource/a"], [])
