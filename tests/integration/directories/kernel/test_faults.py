"""Test worker faults: acknowledged changes are on every in-sync replica, and the replicas converge afterwards."""

import os
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.directories.protocol.verification_report import MISMATCH_REASON
from tests.support.directories.environment import Environment, create_environment, snapshot_tree, wait_until
from tests.support.directories.verdicts import SAME_VERDICT
from tests.support.messages import has_message

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Environment]:
    """Yield two in-sync replicas, with the first node as the primary."""
    with create_environment(tmp_path, loss_timeout=1.0) as env:
        env.init_replica_set()
        for node in env.nodes:
            node.start()
        env.nodes[0].promote()
        (env.nodes[0].path / "first").write_bytes(b"1" * 100_000)
        env.wait_in_sync(*env.nodes)
        yield env


def test_killed_secondary_pauses_writes_briefly_and_catches_up(pair: Environment) -> None:
    n1, n2 = pair.nodes
    n2.kill()
    (n1.path / "second").write_bytes(b"2" * 100_000)
    (n1.path / "first").unlink()
    pair.wait_in_sync(n1)
    n2.start()
    pair.wait_in_sync(n1, n2)
    (n1.path / "third").write_bytes(b"3")
    assert set(pair.assert_identical()) == {"second", "third"}


def test_secondary_has_every_change_after_the_primary_is_killed(pair: Environment) -> None:
    n1, n2 = pair.nodes
    (n1.path / "second").write_bytes(b"2" * 100_000)
    written = snapshot_tree(n1.path)
    n1.kill()
    n2.promote()
    assert snapshot_tree(n2.path) == written
    (n2.path / "first").write_bytes(b"changed")
    n1.start()
    pair.assert_identical()


def test_frozen_secondary_is_dropped_and_rejoins(pair: Environment) -> None:
    n1, n2 = pair.nodes
    assert n2.worker is not None
    n2.worker.send_signal(signal.SIGSTOP)
    (n1.path / "second").write_bytes(b"2")
    assert set(pair.store.replica_set.members) == {"n1"}
    n2.worker.send_signal(signal.SIGCONT)
    pair.assert_identical()


def test_graceful_switchover_and_back_needs_no_resync(tmp_path: Path) -> None:
    with create_environment(tmp_path, loss_timeout=20.0) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        for source, target in ((n1, n2), (n2, n1)):
            source.stop()
            source.start()
            target.promote()
            (target.path / target.name).write_bytes(b"x")
            assert set(env.store.replica_set.members) == {"n1", "n2"}
            env.assert_identical()
        assert env.store.replica_set.generation == env.store.replica_set.begun


def test_write_without_a_secondary_blocks_until_the_store_records_the_drop(pair: Environment) -> None:
    n1, n2 = pair.nodes
    pair.store.reachable = False
    n2.kill()
    done = threading.Event()

    def write() -> None:
        (n1.path / "second").write_bytes(b"2")
        done.set()

    threading.Thread(target=write, daemon=True).start()
    assert not done.wait(2.5)
    pair.store.reachable = True
    assert done.wait(20)
    assert set(pair.store.replica_set.members) == {"n1"}


def test_worker_keeps_serving_without_its_agent(pair: Environment) -> None:
    n1 = pair.nodes[0]
    n1.disconnect_agent()
    (n1.path / "second").write_bytes(b"2")
    n1.connect_agent()
    wait_until(lambda: n1.state.role == "Writing", "the next agent receives the current state", n1)
    assert n1.state.nodes["n2"].in_step
    pair.assert_identical()


def test_closed_connection_is_reestablished(pair: Environment) -> None:
    n1, n2 = pair.nodes
    for number in range(3):
        n2.proxy.close_connections()
        (n1.path / f"{number}").write_bytes(b"x")
    assert set(pair.assert_identical()) == {"first", "0", "1", "2"}


def test_network_outage_blocks_writes_until_the_loss_timeout(pair: Environment) -> None:
    n1, n2 = pair.nodes
    n2.proxy.unplug()
    start = time.monotonic()
    (n1.path / "second").write_bytes(b"2")
    assert 0.5 < time.monotonic() - start < 10
    assert set(pair.store.replica_set.members) == {"n1"}
    n2.proxy.plug_in()
    assert set(pair.assert_identical()) == {"first", "second"}


def test_each_of_three_replicas_can_take_over(tmp_path: Path) -> None:
    with create_environment(tmp_path, 3, loss_timeout=1.0) as env:
        env.init_replica_set()
        for node in env.nodes:
            node.start()
        for number, node in enumerate(env.nodes):
            node.promote()
            (node.path / f"{number}").write_bytes(b"x" * 10_000)
            assert set(env.assert_identical()) == {f"{n}" for n in range(number + 1)}
            node.kill()
            node.start()


def test_verification_detects_and_repairs_silent_corruption(pair: Environment) -> None:
    n1, n2 = pair.nodes
    pair.assert_identical()
    n1.send(control_protocol.Verify())
    wait_until(lambda: SAME_VERDICT in n1.event_log(), "the copies are compared", n1)
    n2.corrupt("first")
    n1.send(control_protocol.Verify())
    wait_until(
        lambda: has_message(n1.event_log().partition(MISMATCH_REASON)[2], "directory_replica.in_sync"),
        "the difference is reported and repaired",
        n1,
    )
    assert set(pair.assert_identical()) == {"first"}
