"""Test migrating from the built-in store to etcd and back while a client probes the address.

The steps are those in docs/advanced/etcd.md.
"""

import signal
import time
from pathlib import Path

import pytest
import yaml

from hasys.lab.cluster import READY, address_manifest, group_manifest
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, NEGLIGIBLE_OUTAGE_SECONDS, VIP, lab_or_skip
from tests.support.lab.etcd_cluster import EtcdLab, configure_servers
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(600), proves("S1a")]

HOLD_PROCESS = "hold"
"""The argument that identifies the process of ``hasys store hold``."""


def hold_stores(cluster: Cluster) -> list[Path]:
    """Hold the stores of all members, and return the files with their final states."""
    files = []
    for name in cluster.members:
        file = cluster.folder / f"{name}.state"
        file.unlink(missing_ok=True)
        argv = cluster.command(
            "store", "hold", "--config", str(cluster.folder / name / "node.yaml"), "--save-to", str(file)
        )
        cluster.machine(name).spawn(*argv)
        until(file.exists, READY, f"the last state of {name}\n{cluster.machine(name).tail(20)}")
        files.append(file)
    return files


def resume_stores(cluster: Cluster) -> None:
    """Restart every store with the current ``node.yaml``."""
    for name in cluster.members:
        cluster.machine(name).kill(HOLD_PROCESS, signal.SIGINT)
    cluster.wait_settled(GROUP)


def restore(cluster: Cluster, files: list[Path]) -> None:
    config = cluster.folder / "n1" / "node.yaml"
    argv = cluster.command("cluster", "restore", *map(str, files), "--config", str(config))
    cluster.machine("n1").run(*argv)


def test_state_migrates_to_etcd_and_back_while_group_serves() -> None:
    with lab_or_skip(EtcdLab) as lab:
        assert isinstance(lab, EtcdLab)
        etcd_settings = configure_servers(lab)
        cluster = Cluster(lab, profile="wan")
        cluster.start()
        cluster.wait_ready(2 * READY)
        cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24"))
        active = cluster.wait_redundant(GROUP)
        watch, probe = lab.watch([VIP], cluster.nodes), lab.probe(VIP)
        probe.wait_answer(10)
        cluster.retime({"ttl": "2m"})
        started_at = time.monotonic()

        files = hold_stores(cluster)
        for name in cluster.members:
            path = cluster.folder / name / "node.yaml"
            path.write_text(yaml.safe_dump({**yaml.safe_load(path.read_text()), "etcd": etcd_settings}))
        restore(cluster, files)
        resume_stores(cluster)
        assert cluster.wait_redundant(GROUP) == active
        cluster.apply(group_manifest("later"))  # The new store accepts changes.

        files = hold_stores(cluster)
        for name in cluster.members:
            path = cluster.folder / name / "node.yaml"
            settings = yaml.safe_load(path.read_text())
            del settings["etcd"]
            path.write_text(yaml.safe_dump(settings))
        restore(cluster, files)
        resume_stores(cluster)
        assert cluster.wait_redundant(GROUP) == active
        assert cluster.group("later")

        assert probe.outage(started_at).felt <= NEGLIGIBLE_OUTAGE_SECONDS
        assert watch.holders(VIP) == [active]
