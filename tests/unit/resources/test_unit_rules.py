"""Test how hasys interprets a unit's properties: its cgroup, whether it may run in a group, and what is reported."""

from pathlib import Path

import pytest

from hasys.model.unit_status import UnitStatus
from hasys.resources.systemd_unit.systemctl import node_unit_name
from hasys.resources.systemd_unit.unit_checks_and_drop_in import DROP_IN_NAME, find_obstacle, find_risks, render_drop_in
from tests.support.messages import english, has_message

UNIT = "web.service"


def unit_status(**properties: str) -> UnitStatus:
    defaults = {"Id": UNIT, "LoadState": "loaded", "ActiveState": "active", "Restart": "no", "ControlGroup": "/x"}
    return UnitStatus({**defaults, **properties})


@pytest.mark.parametrize(
    ("properties", "cgroup"),
    [
        ({}, "system.slice/web.service"),
        ({"Slice": "a-b.slice"}, "a.slice/a-b.slice/web.service"),
        ({"Slice": "-.slice"}, "web.service"),
        ({"Slice": "system-web.slice", "Id": "web@1.service"}, "system.slice/system-web.slice/web@1.service"),
        ({"Id": "memory.service"}, "system.slice/_memory.service"),
        ({"Id": "memoryless.service"}, "system.slice/memoryless.service"),
        ({"Id": "real.service"}, "system.slice/real.service"),
        ({"Slice": "new.slice", "ControlGroup": "/old.slice/web.service"}, "old.slice/web.service"),
    ],
)
def test_cgroup_path_follows_systemd_naming_rules(properties: dict[str, str], cgroup: str) -> None:
    assert UnitStatus(properties).cgroup_path(UNIT) == cgroup


@pytest.mark.parametrize(
    ("starter", "unit"),
    [
        ("0::/init.scope\n", "hasys-shop-n1.service"),
        ("0::/system.slice/my-node.service\n", "my-node.service"),
        ("0::/user.slice/user-0.slice/session-3.scope\n", "hasys-shop-n1.service"),
        ("", "hasys-shop-n1.service"),
    ],
)
def test_node_unit_name_is_derived_from_cgroup_of_starter(starter: str, unit: str) -> None:
    assert node_unit_name("shop-n1", starter) == unit


@pytest.mark.parametrize("state", ["active", "reloading", "refreshing"])
def test_unit_is_active_while_reloading(state: str) -> None:
    assert unit_status(ActiveState=state).is_active


def test_inactive_unit_with_queued_job_is_pending() -> None:
    assert not unit_status(ActiveState="inactive").is_active_or_pending
    assert unit_status(ActiveState="inactive", Job="17").is_active_or_pending
    assert unit_status(ActiveState="activating", SubState="auto-restart-queued").is_restarting


@pytest.mark.parametrize(
    ("properties", "expected"),
    [
        ({}, ""),
        (
            {"LoadState": "not-found"},
            english(
                "systemd_unit.not_loaded",
                unit=UNIT,
                load_state="not-found",
                advice=english("systemd_unit.advice_install"),
            ),
        ),
        (
            {"LoadState": "masked"},
            english(
                "systemd_unit.not_loaded",
                unit=UNIT,
                load_state="masked",
                advice=english("systemd_unit.advice_unmask", unit=UNIT),
            ),
        ),
        (
            {"UnitFileState": "enabled"},
            english(
                "systemd_unit.enabled_at_boot",
                unit=UNIT,
                advice=english("systemd_unit.advice_disable", command=f"systemctl disable {UNIT}"),
            ),
        ),
        (
            {"UnitFileState": "enabled-runtime"},
            english("systemd_unit.advice_disable", command=f"systemctl disable --runtime {UNIT}"),
        ),
        ({"Type": "oneshot", "RemainAfterExit": "no"}, english("systemd_unit.oneshot", unit=UNIT)),
        ({"Type": "oneshot", "RemainAfterExit": "yes"}, ""),
    ],
    ids=["usable", "not found", "masked", "enabled", "enabled at runtime", "oneshot", "oneshot that remains"],
)
def test_unit_that_cannot_run_in_group_is_refused_with_fix(properties: dict[str, str], expected: str) -> None:
    obstacle = find_obstacle(UNIT, unit_status(**properties), None)
    assert (expected in obstacle) if expected else (obstacle == "")


@pytest.mark.parametrize(
    ("unit", "fix"),
    [
        (
            "postgresql@15-main.service",
            english("systemd_unit.advice_start_conf", path="/etc/postgresql/15/main/start.conf"),
        ),
        (
            UNIT,
            english("systemd_unit.advice_generator", path="/run/systemd/generator/x"),
        ),
    ],
    ids=["postgresql", "other"],
)
def test_fix_for_generator_enabled_unit_is_not_systemctl_disable(unit: str, fix: str) -> None:
    assert fix in find_obstacle(
        unit, unit_status(Id=unit, UnitFileState="enabled-runtime"), Path("/run/systemd/generator/x")
    )


def test_unit_controlled_only_by_hasys_has_no_risks() -> None:
    assert find_risks(unit_status(SubState="running"), [unit_status(Id="web.socket", UnitFileState="disabled")]) == []


def test_each_risk_is_reported_with_its_fix() -> None:
    later_drop_in = f"/etc/systemd/system/web.service.d/{DROP_IN_NAME}z"
    restart = find_risks(
        unit_status(Restart="always", DropInPaths=f"/etc/a.conf /run/{DROP_IN_NAME} {later_drop_in}"), []
    )
    assert restart == [english("systemd_unit.restart_configured", setting=f"Restart=always, {later_drop_in}")]
    [empty] = find_risks(unit_status(SubState="exited", ControlGroup="", ConsistsOf="postgresql@15-main.service"), [])
    assert empty.endswith(
        english("systemd_unit.no_own_process")
        + "; "
        + english("systemd_unit.advice_use_parts", names="postgresql@15-main.service")
    )
    [socket] = find_risks(unit_status(), [unit_status(Id="web.socket", UnitFileState="enabled")])
    assert has_message(socket, "systemd_unit.trigger_enabled", trigger="web.socket")


def test_drop_in_sorts_after_override_conf_and_reflects_manifest() -> None:
    assert DROP_IN_NAME > "override.conf"
    text = render_drop_in("web", "web.service.d/x", "hasys-shop-n1.service", [("TimeoutStopSec", 605.0)])
    assert text.splitlines()[1:] == [
        "[Unit]", "Before=hasys-shop-n1.service", "AssertPathExists=%t/systemd/system/web.service.d/x",
        "[Service]", "Restart=no", "Environment=XDG_SESSION_CLASS=none", "TimeoutStopSec=605s",
    ]  # fmt: skip
    assert "Before=" not in render_drop_in("web", "x", "", [])
