"""Test that an imported fence device switches only the machine that Pacemaker would have switched with it."""

import pytest

from hasys.features.migration.importing import pacemaker
from hasys.features.migration.importing.pacemaker import Severity
from tests.support.cli.import_results import specs
from tests.unit.features.migration.importing.pacemaker.helpers import cib, crm, omitted


def boards(*nodes: str, score: str = "-inf") -> str:
    """Return a management board for each node, which lists all nodes and is banned from its own."""
    return "".join(
        f'primitive b-{node} stonith:fence_ipmilan params ip=bmc-{node} pcmk_host_list="{" ".join(nodes)}"\n'
        f"location l-{node} b-{node} {score}: {node}\n"
        for node in nodes
    )


@pytest.mark.parametrize("score", ["-inf", "-1"])
@pytest.mark.parametrize("topology", ["", "fencing_topology b-n1 b-n2"])
def test_device_that_only_the_target_may_run_is_not_used_against_it(score: str, topology: str) -> None:
    result = pacemaker.translate(boards("n1", "n2", score=score) + topology)
    assert {name: spec.get("options") for name, spec in specs(result).items()} == {
        "Fencing/n1": {"ip": "bmc-n1"},
        "Fencing/n2": {"ip": "bmc-n2"},
    }
    assert result.losses == []


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (boards("n1", "n2", "n3"), "device_for_several"),
        ('primitive f stonith:fence_apc params plug=4 pcmk_host_map="n1:1;n2:2"', "device_for_several"),
        ('primitive f stonith:fence_apc params pcmk_host_map="n1:1;n2:1"', "device_for_several"),
        ("primitive f stonith:fence_apc\nproperty symmetric-cluster=false", "device_without_runner"),
        ("primitive f stonith:fence_apc params pcmk_reboot_action=monitor", "fence_action"),
        ("primitive f stonith:fence_virsh params missing_as_off=1", "no_fence_target"),
    ],
)
def test_device_that_could_switch_the_wrong_machine_or_none_is_refused(text: str, reason: str) -> None:
    result = crm(text)
    assert (set(omitted(result, Severity.FENCING).values()), result.objects) == ({reason}, [])


def test_bans_hold_if_no_node_may_run_all_devices() -> None:
    devices = "".join(f"primitive {name} stonith:fence_apc params ip={name} pcmk_host_list=n1\n" for name in "ab")
    result = crm(f"{devices}location k a -inf: n2\nlocation l b -inf: n3")
    spec = specs(result)["Fencing/n1"]
    assert (spec["options"]["ip"], spec["nodes"], omitted(result)) == ("a", ["n3"], {"b": "no_common_runner"})


def test_tenth_level_is_reported_as_lost() -> None:
    result = crm("".join(f"primitive f{number} stonith:fence_apc params ip=h{number}\n" for number in range(10)))
    assert omitted(result) == {"f9": "too_many_levels"}


@pytest.mark.parametrize(
    ("device", "options"),
    [
        ("fence_apc params port=dynamic pcmk_host_map=n2:7", {"plug": "7"}),
        ('fence_ipmilan params port_as_ip=1 pcmk_host_map="n1:a;n2:b"', {"port_as_ip": "1", "plug": "b"}),
        ("fence_virsh params pcmk_host_map=n1:vm pcmk_host_check=dynamic-list", {"plug": "n2"}),
    ],
)
def test_outlet_is_the_one_that_pacemaker_passes(device: str, options: dict[str, str]) -> None:
    assert specs(crm(f"primitive f stonith:{device}"))["Fencing/n2"]["options"] == options


def test_levels_that_name_a_node_replace_those_of_a_pattern() -> None:
    devices = "".join(f'<primitive id="{name}" class="stonith" type="fence_{name}"/>' for name in ("apc", "wti"))
    topology = (
        '<fencing-topology><fencing-level target-pattern="n.*" index="1" devices="apc"/>'
        '<fencing-level target="n2" index="2" devices="wti"/></fencing-topology>'
    )
    found = specs(pacemaker.translate(cib(devices, rest=topology)))
    assert [found[f"Fencing/{node}"].get("agent") for node in ("n1", "n2")] == ["fence_apc", "fence_wti"]


def test_separate_devices_with_one_address_name_their_runner() -> None:
    """Over a direct cable, the same address leads to the board of the peer."""
    found = specs(pacemaker.translate(boards("n1", "n2").replace("bmc-n2", "bmc-n1")))
    assert [found[f"Fencing/{node}"].get("nodes") for node in ("n1", "n2")] == [["n2"], ["n1"]]
