"""Test a replicated directory through a cold start with stray writes, group deletion and the removal of hasys."""

import json
import signal
import sys
from collections.abc import Iterator

import pytest

from hasys.lab.cluster import application_manifest
from hasys.lab.shell import LabError, until
from tests.support.lab.replicated_directory import DirectoryWorkload, directory_workload, manifest

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

SAVE_ON_EXIT_SCRIPT = """
import pathlib, signal, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
pathlib.Path("/srv/state").write_text("running")
signal.sigwait([signal.SIGTERM])
time.sleep(1)
pathlib.Path("/srv/state").write_text("saved")
"""
"""A program that, like a database, takes time to shut down and opens a file while doing so."""
CLEANUP_SCRIPT = """
import pathlib, sys
from hasys.config.node_yaml_parser import load
from hasys.node.installation import runtime_cleanup
assert runtime_cleanup.clean_up(load(pathlib.Path(sys.argv[1])))
"""


@pytest.fixture(scope="module")
def env() -> Iterator[DirectoryWorkload]:
    with directory_workload() as environment:
        yield environment


def other_node(stage: DirectoryWorkload, node: str) -> str:
    return next(name for name in stage.cluster.nodes if name != node)


def cold_start(stage: DirectoryWorkload, node: str) -> None:
    """Power-cycle the cluster. While it boots, a stray program overwrites the file ``ledger`` on ``node``."""
    cluster = stage.cluster
    for name in cluster.members:
        cluster.lab.power_off(name)
    cluster.lab.power_on(node)  # A single member has no quorum, so hasys does not take the directory yet.
    stage.machine(node).run("sh", "-c", "printf oops > /srv/ledger")
    cluster.restore()


def quarantined_ledgers(stage: DirectoryWorkload, node: str) -> set[str]:
    """Read the ``ledger`` files in the entries that ``hasys data quarantine list`` shows on a node."""
    config = str(stage.cluster.folder / node / "node.yaml")
    entries = json.loads(
        stage.cluster.on_node(node, "data", "quarantine", "list", "--config", config, "-o", "json").stdout
    )
    ledgers = (stage.replica_path(node) / entry["location"].removeprefix("/srv/") / "ledger" for entry in entries)
    return {file.read_text() for file in ledgers if file.exists()}


def test_cold_start_avoids_last_active_when_its_replica_was_modified(env: DirectoryWorkload) -> None:
    active = env.wait_in_sync()
    env.machine(active).run("sh", "-c", "printf real > /srv/ledger; sync /srv/ledger /srv")
    cold_start(env, active)
    assert env.wait_in_sync(90) == other_node(env, active)
    assert [(env.replica_path(node) / "ledger").read_text() for node in env.cluster.nodes] == ["real", "real"]
    assert not env.missing(other_node(env, active))
    until(lambda: "oops" in quarantined_ledgers(env, active), 10, "the stray write to be in the quarantine")
    assert "ReplicaModified" in env.cluster.hasys("events")


def test_group_deletion_stops_programs_before_their_directory(env: DirectoryWorkload) -> None:
    saver = application_manifest([sys.executable, "-c", SAVE_ON_EXIT_SCRIPT], "saver", "shop", {"after": ["data"]})
    env.cluster.apply(manifest(exclude=["local"]) + saver)
    active = env.wait_in_sync()
    until((env.replica_path(active) / "state").exists, 20, "the program to run")
    env.cluster.hasys("config", "delete", "group", "shop", timeout=100)
    assert [(env.replica_path(node) / "state").read_text() for node in env.cluster.nodes] == ["saved", "saved"]
    env.cluster.apply(manifest(exclude=["local"]))
    env.wait_in_sync()


def test_removed_node_has_writable_directory_and_no_packet_filter(env: DirectoryWorkload) -> None:
    """This test comes last, because the node does not start again."""
    name = other_node(env, env.wait_in_sync())
    machine = env.machine(name)
    (machine.root / "run/halt").touch()
    machine.kill("node", signal.SIGTERM)
    until(lambda: not machine.processes("node"), 60, "the node to stop")
    with pytest.raises(LabError, match="Read-only"):
        machine.run("touch", "/srv/mine")
    machine.run(sys.executable, "-c", CLEANUP_SCRIPT, str(env.cluster.folder / name / "node.yaml"))
    machine.run("touch", "/srv/mine")
    assert not machine.processes("hasys.directories")
    assert "hasys" not in machine.run("nft", "list", "tables")
