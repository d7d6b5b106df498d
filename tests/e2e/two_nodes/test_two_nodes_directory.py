"""Test a replicated directory on two nodes without a witness: the last primary continues, and its peer waits for it."""

import os
import signal
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import pause
from tests.support.lab.replicated_directory import DirectoryWorkload, directory_workload

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def env() -> Iterator[DirectoryWorkload]:
    with directory_workload("safe") as environment:
        yield environment


def wait_for_writes(stage: DirectoryWorkload, timeout: float = 15) -> None:
    before = len(stage.acknowledged())
    until(lambda: len(stage.acknowledged()) > before + 100, timeout, "the client to continue")


def assert_replicas_complete(stage: DirectoryWorkload) -> str:
    """Assert that the group accepts writes and that both replicas have them all, and return the Active."""
    stage.cluster.wait_running("shop", timeout=40)
    wait_for_writes(stage)  # A replica that has fallen behind must catch up.
    active = stage.wait_in_sync()
    for node in stage.cluster.nodes:
        until(lambda n=node: not stage.missing(n), 10, f"{node} to have everything")  # type: ignore[misc]
    return active


@pytest.mark.deep
@proves("D2", "safe-2")
def test_d2_last_active_continues_alone_even_after_power_loss_and_peer_waits(env: DirectoryWorkload) -> None:
    assert assert_replicas_complete(env) == "n1"
    lab = env.cluster.lab
    lab.partition(["n1"], ["n2"])
    wait_for_writes(env)
    lab.power_off("n1")
    lab.heal()
    pause(8)
    assert env.missing("n2")
    lab.power_on("n1")
    wait_for_writes(env, 30)
    assert assert_replicas_complete(env) == "n1"
    lab.power_off("n2")
    wait_for_writes(env)
    lab.power_off("n1")
    lab.power_on("n1")
    wait_for_writes(env, 40)
    lab.power_on("n2")
    assert assert_replicas_complete(env) == "n1"


@pytest.mark.deep
@proves("D2", "safe-3")
def test_d2_move_waits_for_final_report_of_primary_and_loses_nothing(env: DirectoryWorkload) -> None:
    assert assert_replicas_complete(env) == "n1"
    for worker in env.machine("n1").processes("hasys.directories"):
        os.kill(worker, signal.SIGKILL)
    assert assert_replicas_complete(env) == "n2", "a worker that ends is a failed resource"
    env.cluster.hasys("switchover", "shop", "--to", "n1", timeout=60)
    assert assert_replicas_complete(env) == "n1"
    env.cluster.lab.power_off("n1")
    pause(5)
    result = env.cluster.on_node("n2", "failover", "shop", "--force", "--to", "n2", "--yes", "--reason", "n1 burnt")
    assert result.returncode == 0, result.stderr
    wait_for_writes(env, 30)
    env.cluster.lab.power_on("n1")
    assert assert_replicas_complete(env) == "n2"
