"""Test the plan of an adoption from keepalived, and the configuration with which a reversal starts it."""

import json
from dataclasses import asdict
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.api.schema.manifest import load
from hasys.features.migration.adoption.keepalived import handover_config, planning
from hasys.features.migration.adoption.keepalived.installation import Installation, parse_command_line
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection
from hasys.model.errors import Refused
from hasys.node.doctor.keepalived import check_groups
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.import_results import specs
from tests.support.messages import has_message, pattern

VIP = "192.0.2.100"


def instance(
    name: str = "web", *, address: str = VIP, interface: str = "eth0", priority: int = 100, more: str = ""
) -> str:
    return (
        f"vrrp_instance {name} {{\n interface {interface}\n virtual_router_id 51\n priority {priority}\n"
        f" virtual_ipaddress {{\n  {address}/24\n }}\n{more}\n}}\n"
    )


def checked(
    script: str = "/bin/true", options: str = "", *, name: str = "up", priority: int = 100, more: str = ""
) -> str:
    definition = f'vrrp_script {name} {{\n script "{script}"\n {options}\n}}\n'
    return definition + instance(priority=priority, more=f"track_script {{\n {name}\n}}\n{more}")


def install(directory: Path, node: str, text: str) -> Installation:
    (directory / node).write_text(text, "utf-8")
    return Installation(str(directory / node), f"host-{node}")


def plan_for(directory: Path, configs: dict[str, str], holders: str = "n1") -> AdoptionPlan:
    states = {
        node: planning.read_node_state(install(directory, node, text), {VIP} if node in holders else set())
        for node, text in configs.items()
    }
    result = states["n1"].installation.translate([f"{node}=100" for node in states])
    return planning.combine_states(result, states, "n1", "keepalived.service")


def test_priorities_and_interfaces_come_from_each_node(tmp_path: Path) -> None:
    plan = plan_for(tmp_path, {"n1": instance(), "n2": instance("VI_2", interface="ens3", priority=150)}, "n2")
    group, address = load([("plan", plan.result.render_objects())]).objects
    assert (plan.obstacles, plan.holders, plan.nodes) == ([], {"web": "n2"}, ["n1", "n2"])
    assert {node.name: node.priority for node in group.group.spec.nodes} == {"n1": 100, "n2": 150}
    assert dict(address.virtual_ip.spec.interface.per_node) == {"n1": "eth0", "n2": "ens3"}
    assert not any(has_message(note, "keepalived.disable_first") for note in plan.result.notes)


def test_conditional_lines_are_evaluated_with_the_name_that_keepalived_uses(tmp_path: Path) -> None:
    text = instance(more="@host-n1 priority 200\n@host-n2 priority 20")
    assert plan_for(tmp_path, {"n1": text, "n2": text}).result.objects[0]["spec"]["nodes"] == [
        {"name": "n1", "priority": 200},
        {"name": "n2", "priority": 20},
    ]


@pytest.mark.parametrize(
    ("peer", "holders", "code"),
    [
        (None, "n1", "no_peer"),
        (instance(), "", "no_single_master"),
        (instance(), "n1 n2", "no_single_master"),
        (instance() + instance("other", address="192.0.2.101"), "n1", "other_addresses"),
        (instance(more="use_vmac"), "n1", "unsupported"),
        ("global_defs {\n vrrp_strict\n}\n" + instance(), "n1", "unsupported"),
        (instance() + "static_routes {\n 10.0.0.0/8 via 192.0.2.1\n}\n", "n1", "unsupported"),
        (instance(more="unicast_peer {\n 192.0.2.1\n 192.0.2.3\n}"), "n1", "unknown_peer"),
    ],
)
def test_setup_that_cannot_be_taken_over_is_refused(tmp_path: Path, peer: str | None, holders: str, code: str) -> None:
    plan = plan_for(tmp_path, {"n1": instance(), **({"n2": peer} if peer else {})}, holders)
    assert [has_message(obstacle, f"adopt_keepalived.{code}") for obstacle in plan.obstacles] == [True]


def test_handover_config_has_no_address_script_or_foreign_instance(tmp_path: Path) -> None:
    more = 'notify_master "/bin/start now"\ntrack_script {\n alive\n}\nvirtual_routes {\n 10.0.0.0/8 dev eth0\n}'
    text = (
        "vrrp_script alive {\n script \"/bin/sh -c '! test -e /x'\"\n}\n"
        "vrrp_sync_group both {\n group {\n  web\n  six\n }\n notify /bin/changed\n}\n"
        + instance(more=more)
        + instance("six", address="2001:db8::1")
        + instance("foreign", address="192.0.2.101")
    )
    rendered, placeholders = handover_config.render(install(tmp_path, "n1", text).read_entries(), {VIP})
    assert [word for word in (VIP, "2001:db8::1", "notify", "virtual_routes", "foreign") if word in rendered] == []
    assert all(word in rendered for word in ("! test -e /x", "track_script", "vrrp_sync_group both", *placeholders))
    assert [(":" in address, handover_config.is_placeholder(address)) for address in placeholders] == [
        (False, True),
        (True, True),
    ]


@pytest.mark.parametrize(
    ("arguments", "config"),
    [
        ("--dont-fork -D", "/etc/keepalived/keepalived.conf"),
        ("-n -f /etc/a.conf", "/etc/a.conf"),
        ("-f/etc/a.conf --use-file=/etc/b.conf", "/etc/b.conf"),
        ("-f /etc/a.conf --use-file=/etc/.a.conf.hasys-handover", "/etc/a.conf"),
    ],
)
def test_configuration_is_found_on_the_command_line(arguments: str, config: str) -> None:
    assert parse_command_line([*arguments.split(), "-i", "left"]) == Installation(config, "left")


@pytest.mark.parametrize(
    ("first", "second", "code"),
    [
        (instance(more='notify_backup "echo n2"'), instance(more='notify_backup "echo n1"'), "commands_differ"),
        (instance(), instance(more="notify_fault /bin/echo"), "commands_differ"),
        (instance(more="notify /bin/echo"), instance(more="notify /bin/echo nobody"), "commands_differ"),
        (instance(more="notify /bin/echo"), instance("other", more="notify /bin/echo"), "commands_differ"),
        (instance(), instance(more="virtual_routes {\n 10.0.0.0/8 dev eth0\n}"), "commands_differ"),
        (instance(), checked(), "checks_differ"),
        (checked("echo n1"), checked("echo n2"), "checks_differ"),
        (checked(options="weight 2"), checked(options="weight 60"), "checks_differ"),
        (instance(), instance().replace("/24", "/32"), "network_differs"),
        (instance(), instance(more="track_file {\n flag\n}"), "blocked_line"),
        (checked("/nonexistent"), checked("/nonexistent"), "unusable_program"),
    ],
)
def test_node_that_would_behave_differently_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first: str, second: str, code: str
) -> None:
    (tmp_path / "ip").touch(0o755)  # A route is translated to this program, which the machine need not have.
    monkeypatch.setattr("hasys.features.migration.adoption.keepalived.installation.DEFAULT_PATH", f"{tmp_path}:/bin")
    obstacles = plan_for(tmp_path, {"n1": first, "n2": second}).obstacles
    assert {has_message(obstacle, f"adopt_keepalived.{code}") for obstacle in obstacles} == {True}
    assert plan_for(tmp_path, {"n1": second, "n2": first}).obstacles


def test_script_that_keepalived_rejects_as_insecure_is_refused(tmp_path: Path) -> None:
    (script := tmp_path / "check").touch()
    script.chmod(0o777)
    for setting, count in (("", 0), ("enable_script_security", 2)):
        text = f"global_defs {{\n script_user root\n {setting}\n}}\n" + checked(str(script))
        assert len(plan_for(tmp_path, {"n1": text, "n2": text}).obstacles) == count


def test_harmless_differences_are_accepted_and_the_preferred_node_decides_the_failback(tmp_path: Path) -> None:
    second = checked(options="interval 5", name="alive", priority=150, more='notify "/bin/echo"\npreempt_delay 30')
    plan = plan_for(tmp_path, {"n1": checked(more="nopreempt\nnotify /bin/echo"), "n2": second})
    assert plan.obstacles == []
    assert any(has_message(note, "adopt_keepalived.timing_differs") for note in plan.result.notes)
    assert specs(plan.result)["Group/web"]["failover"] == {"failback": {"quiet": "30s"}}


@pytest.mark.parametrize(
    ("weight", "more", "action"),
    [(-20, "", "Prefer"), (-5, "", "Alert"), (-20, "nopreempt", "Alert"), (0, "nopreempt", "Failover")],
)
def test_check_moves_the_group_only_if_its_weight_did(tmp_path: Path, weight: int, more: str, action: str) -> None:
    configs = {
        node: checked(options=f"weight {weight}", priority=p, more=more) for node, p in (("n1", 100), ("n2", 90))
    }
    assert specs(plan_for(tmp_path, configs).result)["Monitor/up"]["action"] == action


def test_state_of_a_member_has_no_password_and_an_old_member_is_refused(tmp_path: Path) -> None:
    state = planning.read_node_state(install(tmp_path, "n2", checked("echo s3cret")), set())
    raw = asdict(state)
    inspection = Inspection("n1", {}, {}, Mock(), describe=lambda node: json.dumps(raw))
    assert "s3cret" not in json.dumps(raw)
    assert planning._fetch_node_state(inspection, "n2") == state
    del raw["behaviors"]
    with pytest.raises(Refused, match=pattern("adopt_keepalived.old_member")):
        planning._fetch_node_state(inspection, "n2")


def test_doctor_warns_about_an_adoption_without_a_comparison(tmp_path: Path) -> None:
    group = pb.Group(status=pb.GroupStatus(adoption=pb.Adoption(product="keepalived", phase="Adopted")))
    assert len(list(check_groups([group, pb.Group()]))) == 1
    group.status.adoption.settings.update(plan_for(tmp_path, {"n1": instance(), "n2": instance()}).settings)
    assert list(check_groups([group])) == []


def test_state_with_many_instances_fits_into_the_output_of_a_command(tmp_path: Path) -> None:
    text = "".join(instance(f"web{n}", address=f"192.0.2.{n}", more="notify /bin/echo") for n in range(1, 101))
    state = planning.read_node_state(install(tmp_path, "n2", text), set())
    inspection = Inspection("n1", {}, {}, Mock(), describe=lambda node: planning.encode_state(state)[-4096:])
    assert planning._fetch_node_state(inspection, "n2") == state
