"""Test an asynchronous replica at another site, with real workers and disks and a WAN link that can fail."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.model.in_sync_set import SITE_GENERATION_STEP
from tests.integration.directories.kernel.remote_replica import make_last_node_remote
from tests.proofs import proves
from tests.support.directories.environment import (
    Environment,
    create_environment,
    fsync_files,
    snapshot_tree,
    wait_until,
)

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root"),
    proves("A25"),
]


@pytest.fixture
def two_sites(tmp_path: Path) -> Iterator[Environment]:
    with create_environment(tmp_path, 2, round_every=0.5) as env:
        make_last_node_remote(env)
        n1, _ = env.nodes
        (n1.path / "before").write_bytes(b"lay there before hasys" * 1000)
        env.start()
        yield env


def remote_status(env: Environment) -> control_protocol.PeerStatus:
    return env.nodes[0].state.nodes.get(env.nodes[-1].name, control_protocol.PeerStatus())


def wait_caught_up(env: Environment) -> None:
    """Wait until the remote replica has everything that has been written so far."""
    n1, *_, remote = env.nodes
    fsync_files(n1.path)
    wait_until(lambda: remote_status(env).until > 0, "the copy has a whole state", *env.nodes)

    def is_equal() -> bool:
        with suppress(FileNotFoundError):  # A batch is being applied.
            return snapshot_tree(n1.path) == snapshot_tree(remote.path)
        return False

    wait_until(is_equal, "the copy is the same", *env.nodes)


def test_remote_replica_follows_in_batches_and_never_joins_the_in_sync_set(two_sites: Environment) -> None:
    n1, _ = two_sites.nodes
    wait_caught_up(two_sites)
    (n1.path / "folder").mkdir()
    (n1.path / "folder" / "file").write_bytes(os.urandom(3_000_000))
    os.rename(n1.path / "before", n1.path / "folder" / "moved")
    wait_caught_up(two_sites)
    with (n1.path / "folder" / "file").open("r+b") as file:
        file.seek(1_000_000)
        file.write(b"changed")
    wait_caught_up(two_sites)
    wait_until(lambda: remote_status(two_sites).current, "it is current", n1)
    assert dict(two_sites.store.replica_set.members) == {"n1": n1.state.life}


def test_writes_do_not_block_during_a_wan_outage_and_are_replicated_later(two_sites: Environment) -> None:
    n1, dr1 = two_sites.nodes
    wait_caught_up(two_sites)
    before = snapshot_tree(dr1.path)
    dr1.proxy.unplug()
    for number in range(200):
        (n1.path / f"file{number}").write_bytes(b"x" * 5000)
    (n1.path / "before").unlink()
    assert snapshot_tree(dr1.path) == before
    dr1.proxy.plug_in()
    wait_caught_up(two_sites)


def test_remote_replica_takes_over_and_the_former_primary_follows_it(two_sites: Environment) -> None:
    n1, dr1 = two_sites.nodes
    wait_caught_up(two_sites)
    dr1.proxy.unplug()
    (n1.path / "alone").write_bytes(b"no other replica has this")
    n1.kill()
    two_sites.store.replica_set = two_sites.store.replica_set.force_primary("n2", generation_step=SITE_GENERATION_STEP)
    dr1.promote()
    (dr1.path / "there").write_bytes(b"written at the other site")
    dr1.proxy.plug_in()
    n1.start()
    wait_until(lambda: (n1.path / "there").exists(), "n1 follows", n1, dr1)
    assert not (n1.path / "alone").exists()
    wait_until(lambda: "FilesSetAside" in {event.kind for event in n1.events}, "what n1 had alone is kept", n1, dr1)
