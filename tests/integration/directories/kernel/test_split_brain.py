"""Test two primaries that both write during a partition: one side wins and the other's files are quarantined."""

import os
from pathlib import Path

import pytest

from hasys.directories.control_protocol import Role
from tests.proofs import proves
from tests.support.directories.environment import create_environment, wait_until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@proves("D2", "alone-1")
def test_d2_writes_of_the_losing_side_are_quarantined_by_path_and_reported(tmp_path: Path) -> None:
    with create_environment(tmp_path, loss_timeout=1.0) as env:
        n1, n2 = env.nodes
        env.init_replica_set()
        for node in env.nodes:
            node.start()
        n1.promote(keeps=True)
        (n1.path / "orders").mkdir()
        (n1.path / "orders" / "invoice").write_text("both")
        env.wait_in_sync(n1, n2)
        for node in env.nodes:
            node.proxy.unplug()
        env.store.without_quorum = {"n1", "n2"}
        n2.promote(keeps=True, on_oath=True)
        for node in env.nodes:
            (node.path / "orders" / "invoice").write_text(node.name)
            (node.path / f"of-{node.name}").write_text(node.name)
        n2.kill()
        outdated = env.store.replica_set
        env.store.without_quorum = set()
        for node in env.nodes:
            node.proxy.plug_in()
        n2.start()
        # Until n1 reports, the store still has the set from before the partition, which also lists both nodes.
        wait_until(lambda: env.store.replica_set != outdated, "n1 reports its in-sync set", n1, n2)
        env.wait_in_sync(n1, n2)
        assert {"orders/invoice", "of-n1"} < set(env.assert_identical())
        assert (n1.path / "orders" / "invoice").read_text() == "n1"
        (quarantine,) = (n2.path / ".hasys").glob("kept-*")
        assert (quarantine / "orders" / "invoice").read_text() == "n2"
        assert (quarantine / "of-n2").read_text() == "n2"
        wait_until(lambda: str(quarantine) in n2.event_log(), "an event names the directory", n2)
        assert n1.state.role == Role.WRITING, "who has the group is not disturbed"
