"""Test that a clone equals its replica at the freeze, whatever changes between any two steps of the copy."""

import multiprocessing
import os
import random
from collections.abc import Mapping
from dataclasses import replace
from itertools import product
from multiprocessing.synchronize import Barrier
from pathlib import Path

import pytest

from hasys.directories.clone import location, messages, passes, tree_copy
from hasys.directories.clone.change_set import ChangeSet
from hasys.directories.clone.worker_link import DirectLink
from tests.integration.directories.kernel.remote_replica import make_last_node_remote
from tests.support.directories.clones import change_randomly, describe_exactly, make_request, open_on_disk
from tests.support.directories.environment import GROUP, NEVER_DROPPED, Environment, create_environment, wait_until
from tests.support.directories.worker_overrides import override_prefix

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
CHANGES_PER_CLONE = 100


class ObservedLink(DirectLink):
    """Changes files just before the freeze, and describes the replica during it."""

    def __init__(self, run_dir: Path, mount: Path, replica: Path, seed: str, pause: Barrier) -> None:
        super().__init__(run_dir, GROUP)
        self._pause: Barrier | None = pause
        self._mount, self._replica, self._rng, self._remaining = mount, replica, random.Random(seed), CHANGES_PER_CLONE
        self.frozen_state: dict[str, tuple[object, ...]] = {}

    def change(self, count: int) -> None:
        for _ in range(count):
            change_randomly(self._mount, self._rng)

    def maybe_change(self) -> None:
        if self._remaining > 0 and self._rng.random() < 0.2:
            self._remaining -= 3
            self.change(3)

    def request(self, request: bytes, changes: Mapping[str, ChangeSet]) -> messages.WorkerReply:
        if request == messages.FREEZE and self._pause is not None:
            self._pause.wait()  # The test has its turn until the second wait ends.
            self._pause.wait()
            self._pause = None
            self.change(30)
        reply = super().request(request, changes)
        if request == messages.FREEZE and not reply.refusal:
            self.frozen_state = describe_exactly(self._replica)
        return reply


def clone_and_compare(request: messages.CloneRequest, mount: Path, replica: Path, seed: str, pause: Barrier) -> None:
    """Run in a process of its own, like a real clone."""
    passes.POLL_SECONDS, messages.MAX_FREEZE_SECONDS, tree_copy.CTIME_MARGIN_NS = 0, 30, 20_000_000
    tree_copy.MAX_WAITING, passes.HOPELESS_PASS_SECONDS = 3, 30
    link = ObservedLink(Path(request.run_dir), mount, replica, seed, pause)
    link.change(30)
    result = passes.GroupCloner(request, {GROUP: link}, link.maybe_change).run()
    has_exclusions = any(result.workers[GROUP].exclusions.values())
    expected = {name: value for name, value in link.frozen_state.items() if not (has_exclusions and ".tmp" in name)}
    found = describe_exactly(replica / location.BACKUP_SUBDIR)
    differences = {n: (expected.get(n), found.get(n)) for n in {*expected, *found} if expected.get(n) != found.get(n)}
    assert (differences, result.freezes) == ({}, 1), ascii(differences)


def resync_standby(env: Environment, rng: random.Random) -> None:
    active = env.nodes[0]
    assert active.settings is not None
    active.send(replace(active.settings, departing=("n2",)))
    wait_until(lambda: os.utime(active.path) or len(env.store.replica_set.members) == 1, "n2 is dropped")
    for _ in range(CHANGES_PER_CLONE):
        change_randomly(active.path, rng)
    active.send(active.settings)
    env.wait_in_sync(*env.nodes)


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("fs_type", "fastpath", "variant", "rounds"),
    [
        ("ext4", "on", "plain", 2),
        ("xfs", "off", "exclusions", 1),
        pytest.param("xfs", "on", "write-back", 3, marks=pytest.mark.deep),
        pytest.param("ext4", "off", "overflow", 3, marks=pytest.mark.deep),
        pytest.param("ext4", "on", "resync", 3, marks=pytest.mark.deep),
        pytest.param("ext4", "on", "remote", 3, marks=pytest.mark.deep),
    ],
)
def test_clone_equals_the_frozen_replica(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fs_type: str, fastpath: str, variant: str, rounds: int
) -> None:
    monkeypatch.setenv("HASYS_FASTPATH", fastpath)
    overrides = {"clone.messages.MAX_FREEZE_SECONDS": "30"}
    if variant == "overflow":
        overrides["clone.recorder.MAX_ENTRIES"] = "24"
    with create_environment(
        tmp_path,
        directories={"data": {"exclude": ("*.tmp",) if variant == "exclusions" else ()}},
        write_back=("data",) if variant == "write-back" else (),
        direct=True,
        round_every=0.1,
        has_backups=True,
        **NEVER_DROPPED,
    ) as env:
        for node in env.nodes:
            node.create_disk(400, fs_type)
            node.command_prefix = override_prefix(overrides)
        if variant == "remote":
            make_last_node_remote(env)
        env.start()
        if variant != "remote":
            env.wait_in_sync(*env.nodes)
        context = multiprocessing.get_context("fork")
        for node, number in product(env.nodes[variant in ("resync", "remote") :], range(rounds)):
            with open_on_disk(node.path) as replica:
                seed, pause = f"{variant} {node.name} {number}", context.Barrier(2, timeout=100)
                arguments = make_request(node), env.nodes[0].path, replica, seed, pause
                process = context.Process(target=clone_and_compare, args=arguments, daemon=True)
                process.start()
                pause.wait()
                if variant == "resync":
                    resync_standby(env, random.Random(number))
                pause.wait()
                process.join()
                assert process.exitcode == 0, seed
