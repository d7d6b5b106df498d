"""Test that a clone equals its replica at the freeze, whatever changes between any two steps of the copy."""

from __future__ import annotations

import multiprocessing
import os
import random
from collections.abc import Mapping
from pathlib import Path

import pytest

from hasys.directories.clone import location, messages, passes, tree_copy
from hasys.directories.clone.change_set import ChangeSet
from hasys.directories.clone.worker_link import DirectLink
from tests.support.directories.clones import change_randomly, describe_exactly, make_request, open_on_disk
from tests.support.directories.environment import GROUP, NEVER_DROPPED, create_environment
from tests.support.directories.worker_overrides import override_prefix

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
CHANGES_PER_CLONE = 100


class ObservedLink(DirectLink):
    """Changes files just before the freeze, and describes the replica during it."""

    def __init__(self, run_dir: Path, mount: Path, replica: Path, seed: str) -> None:
        super().__init__(run_dir, GROUP)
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
        if request == messages.FREEZE:
            self.change(30)
        reply = super().request(request, changes)
        if request == messages.FREEZE:
            self.frozen_state = describe_exactly(self._replica)
        return reply


def clone_and_compare(request: messages.CloneRequest, mount: Path, replica: Path, seed: str) -> None:
    """Run in a process of its own, like a real clone."""
    passes.POLL_SECONDS, messages.MAX_FREEZE_SECONDS, tree_copy.CTIME_MARGIN_NS = 0, 30, 20_000_000
    tree_copy.MAX_WAITING = 3
    link = ObservedLink(Path(request.run_dir), mount, replica, seed)
    link.change(30)
    result = passes.GroupCloner(request, {GROUP: link}, link.maybe_change).run()
    has_exclusions = any(result.workers[GROUP].exclusions.values())
    expected = {name: value for name, value in link.frozen_state.items() if not (has_exclusions and ".tmp" in name)}
    found = describe_exactly(replica / location.BACKUP_SUBDIR)
    differences = {n: (expected.get(n), found.get(n)) for n in {*expected, *found} if expected.get(n) != found.get(n)}
    assert (differences, result.freezes) == ({}, 1), ascii(differences)


@pytest.mark.parametrize("rounds", [2, pytest.param(20, marks=pytest.mark.deep)])
@pytest.mark.parametrize(
    ("fs_type", "fastpath", "variant"),
    [("ext4", "on", "plain"), ("xfs", "on", "write-back"), ("ext4", "off", "exclusions"), ("xfs", "off", "overflow")],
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
        has_backups=True,
        **NEVER_DROPPED,
    ) as env:
        for node in env.nodes:
            node.create_disk(400, fs_type)
            node.command_prefix = override_prefix(overrides)
        env.start()
        env.wait_in_sync(*env.nodes)
        for node in env.nodes:
            with open_on_disk(node.path) as replica:
                for number in range(rounds):
                    arguments = make_request(node), env.nodes[0].path, replica, f"{variant} {node.name} {number}"
                    process = multiprocessing.get_context("fork").Process(target=clone_and_compare, args=arguments)
                    process.start()
                    process.join(120)
                    process.kill()
                    assert process.exitcode == 0, arguments
