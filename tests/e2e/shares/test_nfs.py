"""Test a failover while an NFS client is writing to an open file (D9)."""

import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e.shares.nfs import NetworkNamespace, NfsServer, start_client
from tests.proofs import proves
from tests.support.directories.environment import create_environment, wait_until

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root"),
    pytest.mark.skipif(shutil.which("ganesha.nfsd") is None, reason="needs nfs-ganesha and libnfs"),
    pytest.mark.timeout(180),
]


@proves("D9")
def test_d9_open_nfs_file_survives_a_failover_with_all_acknowledged_writes(
    tmp_path: Path,
) -> None:
    client_log = tmp_path / "said"
    client_log.touch()

    def acknowledged() -> list[int]:
        return [int(line) for line in client_log.read_text().split("\n") if line.strip()]

    with (
        closing(NetworkNamespace()) as network,
        create_environment(tmp_path, directories={"data": {"exported": True}}) as env,
    ):
        n1, n2 = env.nodes
        env.init_replica_set()
        for node in env.nodes:
            node.start()
        n1.promote()
        env.wait_in_sync(n1, n2)
        with closing(NfsServer(network, n1.path, tmp_path / "first")) as first:
            wait_until(first.is_ready, "the server runs")
            writer = start_client(network, client_log)
            wait_until(lambda: len(acknowledged()) > 100, f"the client is confirmed: {client_log.read_text()[-200:]}")
        n1.kill()  # In a cluster, the group's address is blocked before anything else happens on the node.
        before = len(acknowledged())
        n2.promote()
        with closing(NfsServer(network, n2.path, tmp_path / "second")):
            wait_until(lambda: len(acknowledged()) > before + 100, "the client continues")
            writer.kill()
            writer.wait()
            journal = (n2.path / "journal").read_text().split()
        assert {str(number) for number in acknowledged()} <= set(journal)
        assert acknowledged() == list(range(len(acknowledged()))), "nothing was written twice, and no error was seen"
