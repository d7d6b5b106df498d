"""A replicated directory across a cold start with stray writes, the deletion of its group and the removal of hasys."""

from __future__ import annotations

import json
import signal
import sys
from collections.abc import Iterator

import pytest

from hasys.lab.cluster import application_manifest
from hasys.lab.shell import LabError, until
from tests.lab.copied import Copied, copied, manifest

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

SAVES_AT_EXIT = """
import pathlib, signal, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
pathlib.Path("/srv/state").write_text("running")
signal.sigwait([signal.SIGTERM])
time.sleep(1)
pathlib.Path("/srv/state").write_text("saved")
"""
"""Like a database, this program needs some time to shut down, and opens a file during it."""
CLEAR = """
import pathlib, sys
from hasys.cli import remains
from hasys.config.reading import load
assert remains.clear(load(pathlib.Path(sys.argv[1])))
"""


@pytest.fixture(scope="module")
def stage() -> Iterator[Copied]:
    with copied() as made:
        yield made


def other(stage: Copied, node: str) -> str:
    return next(name for name in stage.cluster.nodes if name != node)


def cold_start(stage: Copied, node: str) -> None:
    """Cut the power of the cluster. While it boots, a stray program overwrites the ledger on one node."""
    cluster = stage.cluster
    for name in cluster.members:
        cluster.lab.power_off(name)
    cluster.lab.power_on(node)  # A single member has no quorum, so hasys does not take the directory yet.
    stage.machine(node).run("sh", "-c", "printf oops > /srv/ledger")
    cluster.restore()


def quarantined(stage: Copied, node: str) -> set[str]:
    """Return the ledgers in the entries that ``hasys quarantine list`` shows on a node."""
    config = str(stage.cluster.folder / node / "node.yaml")
    listed = json.loads(stage.cluster.on_node(node, "quarantine", "list", "--config", config, "-o", "json").stdout)
    ledgers = (stage.below(node) / entry["location"].removeprefix("/srv/") / "ledger" for entry in listed)
    return {file.read_text() for file in ledgers if file.exists()}


def test_after_a_cold_start_the_group_avoids_the_modified_last_active(stage: Copied) -> None:
    active = stage.wait_in_step()
    stage.machine(active).run("sh", "-c", "printf real > /srv/ledger; sync /srv/ledger /srv")
    cold_start(stage, active)
    assert stage.wait_in_step(90) == other(stage, active)
    assert [(stage.below(node) / "ledger").read_text() for node in stage.cluster.nodes] == ["real", "real"]
    assert not stage.missing(other(stage, active))
    until(lambda: "oops" in quarantined(stage, active), 10, "the stray write to be in the quarantine")
    assert "ReplicaModified" in stage.cluster.hasys("events")


def test_a_deleted_group_stops_its_programs_before_their_directory(stage: Copied) -> None:
    saver = application_manifest([sys.executable, "-c", SAVES_AT_EXIT], "saver", "shop", {"after": ["data"]})
    stage.cluster.apply(manifest(exclude=["local"]) + saver)
    active = stage.wait_in_step()
    until((stage.below(active) / "state").exists, 20, "the program to run")
    stage.cluster.hasys("delete", "group", "shop", timeout=100)
    assert [(stage.below(node) / "state").read_text() for node in stage.cluster.nodes] == ["saved", "saved"]
    stage.cluster.apply(manifest(exclude=["local"]))
    stage.wait_in_step()


def test_a_removed_node_has_a_writable_directory_and_no_packet_filter(stage: Copied) -> None:
    """This test comes last, because the node does not start again."""
    name = other(stage, stage.wait_in_step())
    machine = stage.machine(name)
    (machine.root / "run/halt").touch()
    machine.kill("node", signal.SIGTERM)
    until(lambda: not machine.processes("node"), 60, "the node to stop")
    with pytest.raises(LabError, match="Read-only"):
        machine.run("touch", "/srv/mine")
    machine.run(sys.executable, "-c", CLEAR, str(stage.cluster.folder / name / "node.yaml"))
    machine.run("touch", "/srv/mine")
    assert not machine.processes("hasys.directories")
    assert "hasys" not in machine.run("nft", "list", "tables")
