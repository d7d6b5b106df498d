"""Test the replacement of a two-node cluster's lost node with real stores. A stub stands for the survivor's guard."""

import math
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from click.testing import Result

from hasys.config import Member, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused
from hasys.node.membership import peer_replacement
from hasys.util.certificate_validity import read_key_generation
from tests.support.cli.fixtures import Run
from tests.support.cli.join_servers import join_server_pids
from tests.support.cli.real_cluster import RealCluster
from tests.support.fork_server import shared_fork_server
from tests.support.messages import has_message
from tests.support.ports import free_port
from tests.support.waiting import InstantClock

__all__ = ["join_server_pids"]

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("join_server_pids")]


class Survivor:
    """The node n1, whose peer n2 has joined from the directory ``old``."""

    def __init__(self, hasys: Run, root: Path) -> None:
        self.hasys, self.root = hasys, root
        self.cluster = cluster = RealCluster(hasys, root / "n1")
        nodes = [f"--node={name}={cluster.address(name)}" for name in ("n1", "n2")]
        cluster.run_ok("init", "--cluster", "real", *nodes, "--policy", "safe", "--save-to", cluster.directory)
        cluster.start(["n1"])
        self.join("old", cluster.run_ok("node", "invite", "n2", "--join-port", free_port()))
        cluster.wait_until_voter("n2")

    def join(self, machine: str, output: str) -> None:
        token = re.findall(r"hasys join (\S+)", output)[-1]
        result = self.hasys("join", token, "--base-dir", self.root / machine, "--no-ca")
        assert result.exit_code == 0, result.output
        with (self.root / machine / "n2" / "node.yaml").open("a") as settings:
            settings.write(f"runDir: {self.root / machine / 'run'}\n")
        self.start(machine)

    def start(self, machine: str) -> None:
        config = self.root / machine / "n2" / "node.yaml"
        self.cluster.processes[machine] = shared_fork_server().start_store(config, self.root / f"{machine}.log")

    def restart_store(self, _config: NodeConfig | None = None) -> None:
        self.cluster.kill("n1")
        self.cluster.start(["n1"])

    def replace(self, machine: str, *options: str, names: tuple[str, str] = ("n2", "n2")) -> Result:
        return self.cluster.run("node", "replace", *names, "--address", self.cluster.address(machine), *options)


@pytest.fixture
def survivor(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Survivor]:
    created = Survivor(hasys, tmp_path)
    monkeypatch.setattr(peer_replacement, "_restart_store", created.restart_store)
    monkeypatch.setattr(
        peer_replacement,
        "_query_guard",
        lambda config: {"groups": [], "key_generation": read_key_generation(config.certificate)},
    )
    yield created
    created.cluster.close()


def test_peer_is_replaced_only_when_it_is_off_and_cannot_return(survivor: Survivor, tmp_path: Path) -> None:
    cluster = survivor.cluster
    assert has_message(survivor.replace("new", "--yes").stderr, "peer_replacement.peer_answers")
    cluster.kill("old")
    assert has_message(survivor.replace("new", "--yes", names=("n2", "n3")).stderr, "peer_replacement.same_name")
    assert has_message(survivor.replace("new").stderr, "cli_failover.not_confirmed")
    (tmp_path / "n1" / "n1" / "data" / "last-known").touch()  # The agent writes this file once there is a leader.
    assert has_message(cluster.run("node", "invite", "n2").stderr, "cli_member.invite_without_quorum")
    assert read_key_generation(tmp_path / "n1" / "n1" / "node.crt") == 0

    survivor.join("new", survivor.replace("new", "--yes", "--timeout", "1ms").stdout)
    cluster.wait_until_voter("n2")
    assert has_message(survivor.replace("new").stdout, "peer_replacement.done")
    assert load(tmp_path / "n1" / "n1").member("n2").addresses == (cluster.address("new"),)

    survivor.start("old")
    cluster.wait_until((tmp_path / "old" / "n2" / "data" / "replaced").exists, "the old machine knows")
    stale = survivor.hasys("--context", tmp_path / "old" / "client", "node", "list")
    assert has_message(stale.stderr, "authentication.replaced_server")
    cluster.processes.pop("old").wait()
    old_settings = tmp_path / "old" / "n2" / "node.yaml"
    assert has_message(
        survivor.hasys("doctor", "--config", old_settings, "-o", "json").stdout, "key_generation.replaced"
    )
    left = survivor.hasys("node", "leave", "--config", old_settings, "--yes")
    assert left.exit_code == 0, left.output

    cluster.run_ok(
        "cluster", "cert", "renew", tmp_path / "new" / "n2", tmp_path / "new" / "client", "--ca", tmp_path / "n1" / "ca"
    )
    assert read_key_generation(tmp_path / "new" / "n2" / "node.crt") == 1
    assert survivor.hasys("--context", tmp_path / "new" / "client", "node", "list").exit_code == 0


@pytest.mark.parametrize(("heard_for", "is_refused"), [(0.5, False), (math.inf, True)])
def test_replacement_waits_until_the_guard_counts_a_lost_peer_as_off(
    survivor: Survivor, monkeypatch: pytest.MonkeyPatch, heard_for: float, *, is_refused: bool
) -> None:
    """The status advises the command as soon as the peer's store is gone, which is earlier."""
    survivor.cluster.kill("old")
    monkeypatch.setattr("hasys.util.waiting.clock", clock := InstantClock())
    monkeypatch.setattr(
        peer_replacement, "_query_guard", lambda _: {"groups": [], "peer_active": clock.seconds < heard_for}
    )
    expected = "peer_replacement.peer_answers" if is_refused else "cli_failover.not_confirmed"
    assert has_message(survivor.replace("new").stderr, expected)


class PowerLoss(BaseException):
    pass


def test_replacement_can_be_repeated_after_a_power_loss_at_each_step(
    survivor: Survivor, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each attempt has another address, and loses power one rename later than the previous attempt."""
    rename, remaining = os.replace, 0

    def rename_until_power_loss(source: Path, target: Path) -> None:
        nonlocal remaining
        if (remaining := remaining - 1) < 0:
            raise PowerLoss
        rename(source, target)

    survivor.cluster.kill("old")
    for step in range(10):
        remaining = step
        with monkeypatch.context() as patch, suppress(PowerLoss):
            patch.setattr(os, "replace", rename_until_power_loss)
            output = survivor.replace(f"new{step}", "--yes", "--timeout", "1ms").stdout
            break
        survivor.restart_store()
    assert 5 <= step < 9
    survivor.join(f"new{step}", output)
    survivor.cluster.wait_until_voter("n2")


def test_repeated_replacement_waits_for_a_store_that_is_rewriting_its_log(
    survivor: Survivor, monkeypatch: pytest.MonkeyPatch
) -> None:
    survivor.cluster.kill("old")
    survivor.replace("first", "--yes", "--timeout", "1ms")
    replay, errors = peer_replacement.replay_log, [Refused("the journal has been archived")]

    def replay_after_rewrite(*arguments):
        if errors:
            raise errors.pop()
        return replay(*arguments)

    monkeypatch.setattr(peer_replacement, "replay_log", replay_after_rewrite)
    assert "hasys join" in survivor.replace("second", "--yes", "--timeout", "1ms").stdout


@pytest.mark.parametrize(
    "members",
    [
        "- name: n2\n  role: Voter\n  addresses: [192.0.2.2]\n  apiPort: 1\n",
        "- name: n2\n  addresses:\n  - 192.0.2.2\n",
        "- {name: n2, addresses: [192.0.2.2]}\n",
    ],
)
def test_only_the_entry_of_the_peer_changes_in_node_yaml(members: str) -> None:
    before, after = "# Mine.\nmembers:\n", "# The survivor.\n- name: n1\npolicy: safe  # Mine too.\n"
    edited = peer_replacement.edit_member(before + members + after, Member("n2", "Voter", ("192.0.2.9",)))
    entry = "- {name: n2, role: Voter, addresses: [192.0.2.9], apiPort: 7411, raftPort: 7412, leasePort: 7413}\n"
    assert edited == before + entry + after
