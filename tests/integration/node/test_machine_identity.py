"""Tests for a node's configuration directory on a machine that it does not belong to."""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.node.membership.machine_verification import filter_local_addresses, wait_for_own_address
from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message


class FakeMachine:
    """A machine with a scripted set of addresses for each check. It records the messages and counts the sleeps."""

    def __init__(self, *address_sets: set[str]) -> None:
        self.address_sets = list(address_sets)
        self.messages: list[str] = []
        self.sleeps = 0

    def filter_local(self, addresses: Iterable[str]) -> list[str]:
        local = self.address_sets.pop(0)
        return [a for a in addresses if a in local]

    def sleep(self, _seconds: float) -> None:
        self.sleeps += 1

    def wait(self, config: NodeConfig) -> None:
        wait_for_own_address(config, self.messages.append, self.filter_local, self.sleep)


@pytest.fixture
def config(hasys: Run, tmp_path: Path) -> NodeConfig:
    hasys(
        "init", "--cluster", "shop", "--node", "n1=192.0.2.1,198.51.100.1", "--node", "n2=192.0.2.2", "--witness",
        "w=192.0.2.3", "--save-to", str(tmp_path / "c"),
    )  # fmt: skip
    (tmp_path / "run").mkdir()
    return replace(load(tmp_path / "c" / "n1"), run_dir=tmp_path / "run")


@proves("T56")
def test_cloned_config_on_another_machine_waits_and_logs_reason_once(config: NodeConfig) -> None:
    machine = FakeMachine({"192.0.2.9"}, {"192.0.2.9"}, {"192.0.2.9"}, {"192.0.2.9", "198.51.100.1"})
    machine.wait(config)
    assert machine.sleeps == 3
    (line,) = machine.messages
    assert has_message(line, "local_member.wrong_machine", addresses="192.0.2.1, 198.51.100.1")
    assert "copied" in line
    assert "NAT" in line


def test_one_local_address_is_enough(config: NodeConfig) -> None:
    machine = FakeMachine({"198.51.100.1"})
    machine.wait(config)
    assert (machine.messages, machine.sleeps) == ([], 0)


def test_node_starts_again_after_losing_its_networks(config: NodeConfig) -> None:
    FakeMachine({"192.0.2.1"}).wait(config)
    FakeMachine().wait(config)  # The addresses are not even checked.


def test_marker_from_previous_boot_is_ignored(config: NodeConfig) -> None:
    (config.run_dir / "at-home").write_text("another boot")
    machine = FakeMachine(set(), {"192.0.2.1"})
    machine.wait(config)
    assert machine.sleeps == 1


def test_addresses_are_probed_when_netlink_is_denied(monkeypatch: pytest.MonkeyPatch) -> None:
    def refused() -> None:
        raise PermissionError("no netlink here")

    monkeypatch.setattr("hasys.node.membership.machine_verification.interface_addresses", refused)
    assert filter_local_addresses(["127.0.0.1", "192.0.2.77"]) == ["127.0.0.1"]


def test_local_addresses_are_recognized() -> None:
    assert filter_local_addresses(["127.0.0.1", "192.0.2.77"]) == ["127.0.0.1"]
