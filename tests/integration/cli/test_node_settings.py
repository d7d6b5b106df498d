"""Test how ``hasys config set`` edits node.yaml, and what it leaves behind when a change fails or is interrupted."""

import json
import signal
import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import NodeConfig, editable_keys, reloading
from hasys.config.node_yaml_parser import load, read_yaml
from hasys.config.yaml_editing import edit_yaml
from hasys.model.errors import Refused
from hasys.model.setting_changes import Setting
from hasys.node.installation.systemd_unit_installer import render_units
from hasys.node.settings.change import PREVIOUS_FILE, change
from hasys.util.role_lock import RoleLock
from tests.support.cli.fixtures import Run
from tests.support.messages import pattern


@pytest.fixture
def config(hasys: Run, tmp_path: Path) -> NodeConfig:
    members = ("--node", "n1=192.0.2.11", "--node", "n2=192.0.2.12", "--witness", "w=192.0.2.13")
    assert hasys("init", "--cluster", "c", *members, "--save-to", tmp_path / "c").exit_code == 0
    path = tmp_path / "c/n1/node.yaml"
    path.write_text(f"{path.read_text()}runDir: {tmp_path / 'run'}  # 주석\n")
    return load(path)


@pytest.mark.parametrize(
    ("before", "values", "after"),
    [
        ("log:  # a\n  # b\n  keep: 2  # c\nx: 1", {"log.keep": "3"}, "log:  # a\n  # b\n  keep: 3  # c\nx: 1\n"),
        (
            "log:\n    keep: 2\n",
            {"log.format": "json", "health": "on"},
            "log:\n    keep: 2\n    format: json\nhealth: {}\n",
        ),
        ("x: 1\nreboot:\n  command:  # a\n  - '#b'\n# c\n", {"reboot": "false"}, "x: 1\n# a\n# c\n"),
        ("watchdog: off  # a\n", {"watchdog.timeout": "20s"}, "watchdog: {mode: 'off', timeout: 20s}  # a\n"),
        ("health:\nx: 1\n", {"health.port": "80"}, "health: {port: 80}\nx: 1\n"),
        ("x: 1\nhealth: {}\nhealth: {port: 1}\n", {"health": None}, "x: 1\n"),
        ("x: 1\ntelemetry: {prometheus: {}}\n", {"telemetry.prometheus": "false"}, "x: 1\n"),
        ("x: 1\n", {"commonStart": "/a 'b, 다' 1"}, "x: 1\ncommonStart: {command: [/a, 'b, 다', '1']}\n"),
        (f"# a\n{json.dumps({'x': 1})}", {"lastResort": "none"}, "# a\nx: 1\nlastResort: none\n"),
    ],
)
def test_edit_keeps_comments_and_layout(before: str, values: dict[str, str | None], after: str) -> None:
    assert edit_yaml(before, editable_keys.with_values(read_yaml(before), values)) == after


def test_default_timeout_of_the_watchdog_follows_a_long_lease(hasys: Run, tmp_path: Path) -> None:
    members = ("--node", "n1=192.0.2.11", "--node", "n2=192.0.2.12", "--witness", "w=192.0.2.13")
    detection = ("--heartbeat-interval", "1s", "--heartbeat-misses", "20")
    assert hasys("init", "--cluster", "c", *members, *detection, "--save-to", tmp_path / "c").exit_code == 0
    path = tmp_path / "c/n1/node.yaml"
    listed = change(load(path), {}, dry_run=True).settings
    path.write_text(f"{path.read_text()}watchdog: {{mode: auto}}\n")
    assert (timeout := load(path).watchdog.timeout) > 10
    assert Setting("watchdog.timeout", f"{timeout}s", True) in listed


def test_listed_defaults_are_those_of_the_parser_and_unset_restores_the_file(config: NodeConfig) -> None:
    original = config.path.read_text()
    features = dict.fromkeys(("commonStart", "commonStop", "reboot.command"), "true")
    change(config, features | {"telemetry.otlp": "http://127.0.0.1:4317"}, dry_run=False)
    assert config.path.with_name(PREVIOUS_FILE).read_text() == original
    implicit = load(config.path)
    listed = change(config, {}, dry_run=True).settings
    explicit = {s.key: s.value for s in listed if s.value and not s.key.endswith(".port")}
    change(config, explicit | {"lastResort": "none"}, dry_run=False)
    assert load(config.path) == replace(implicit, last_resort=False)
    change(config, dict.fromkeys(editable_keys.DEFAULTS), dry_run=False)
    assert config.path.read_text() == original


@pytest.mark.parametrize(
    ("key", "value", "code"),
    [
        ("dataDir", "/x", "node_settings.fixed"),
        ("members[0].addresses", "192.0.2.1", "node_settings.fixed"),
        ("log.formt", "json", "config.unknown_key"),
        ("log", "json", "node_config.use_one_of"),
        ("log.keep", "many", "node_config.invalid_log_count"),
        ("reboot", "maybe", "node_config.invalid_boolean"),
        ("commonStart.wait", "1s", "node_settings.main_key_missing"),
        ("commonStart.command", "/no/such/program", "node_settings.no_program"),
        ("health.port", "7411", "node_settings.own_port"),
    ],
)
def test_invalid_change_leaves_the_file_alone(config: NodeConfig, key: str, value: str, code: str) -> None:
    with pytest.raises(Refused, match=pattern(code)):
        change(config, {"lastResort": "none", key: value}, dry_run=False)
    assert load(config.path) == config


def test_port_of_another_program_is_refused(config: NodeConfig) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        values = {"health.address": "127.0.0.1", "health.port": str(other.getsockname()[1])}
        with pytest.raises(Refused, match=pattern("node_settings.cannot_listen")):
            change(config, values, dry_run=True)


def test_change_that_cannot_be_activated_is_taken_back(config: NodeConfig) -> None:
    original, activated = config.path.read_text(), []

    def activate(old: NodeConfig, new: NodeConfig) -> None:
        activated.append(load(config.path).log.keep)
        if new.log.keep == 5:
            raise Refused("no")

    with pytest.raises(Refused, match=pattern("node_settings.rolled_back")):
        change(config, {"log.keep": "5"}, dry_run=False, activate=activate)
    assert (config.path.read_text(), activated) == (original, [5, 1])


def test_repeating_an_interrupted_change_activates_it(config: NodeConfig) -> None:
    def interrupt(old: NodeConfig, new: NodeConfig) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        change(config, {"log.keep": "5"}, dry_run=False, activate=interrupt)
    steps = []
    change(config, {"log.keep": "5"}, dry_run=False, activate=lambda a, b: steps.append((a.log.keep, b.log.keep)))
    assert steps[0] == (1, 5)
    assert load(config.path.with_name(PREVIOUS_FILE)).log.keep == 1
    assert not change(config, {"log.keep": "5"}, dry_run=False).changes


@pytest.fixture
def as_agent(config: NodeConfig) -> Iterator[None]:
    """Make this process the node's agent, which does not handle the signal yet."""
    lock, previous = RoleLock(config.run_dir, "agent"), signal.signal(signal.SIGUSR1, signal.SIG_IGN)
    lock.acquire()
    yield
    lock.release()
    signal.signal(signal.SIGUSR1, previous)


@pytest.mark.usefixtures("as_agent", "instant_waits")
def test_process_that_the_signal_would_kill_prevents_the_change(config: NodeConfig) -> None:
    with pytest.raises(Refused, match=pattern("node_settings.cannot_reload")):
        change(config, {"log.keep": "5"}, dry_run=False)
    assert load(config.path) == config


@pytest.mark.usefixtures("as_agent")
def test_running_process_has_adopted_the_change_when_the_command_ends(config: NodeConfig) -> None:
    adopted: list[NodeConfig] = []
    reloading.listen(config, "agent", adopted.append)
    change(config, {"log.keep": "5"}, dry_run=False)
    assert [each.log.keep for each in adopted] == [5]


def test_new_member_is_told_only_the_settings_that_suit_it(config: NodeConfig) -> None:
    change(config, {"commonStart": "true 1"}, dry_run=False)
    assert editable_keys.advise_same_settings(config, config.member("n2")).endswith("n2 'commonStart.command=true 1'")
    assert not editable_keys.advise_same_settings(config, config.member("w"))


def test_guard_is_restarted_even_without_auto_restart(config: NodeConfig) -> None:
    units = render_units(replace(config, auto_restart=False))
    assert [name for name, text in units.items() if "Restart=always" in text] == ["hasys-c-n1-guard.service"]
