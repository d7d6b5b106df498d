"""Shared disks on a SAN: XFS and ext4 on LVM, over two iSCSI paths to the kernel's target.

Run with ``make vm-test``. The drivers run without a cluster (tests/e2e/vm/san.py).
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.e2e.vm.guests import SLOW_TIMEOUT, missing_prerequisite
from tests.e2e.vm.san_guests import FILE_SYSTEMS, PATHS, SanEnv

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

FILES = 50


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SanEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = SanEnv(tmp_path_factory.mktemp("san"))
    try:
        env.boot()
        yield env
    finally:
        env.close()


def start(env: SanEnv, name: str, fs: str) -> None:
    env.step(name, "start", fs)
    status = env.driver_status(name, fs)
    assert status["state"] == "Running", status


def start_empty(env: SanEnv, name: str, fs: str) -> None:
    env.create_file_system(name, fs)
    start(env, name, fs)


def write_files(env: SanEnv, name: str, fs: str, prefix: str) -> None:
    """Create files that each contain their own name, without syncing them."""
    env.sh(name, f"cd /srv/{fs}; for i in $(seq {FILES}); do echo {prefix}$i >{prefix}$i; done")


def count_intact_files(env: SanEnv, name: str, fs: str, prefix: str) -> int:
    is_intact = f'read -r line <{prefix}$i && [ "$line" = {prefix}$i ]'
    return int(env.sh(name, f"cd /srv/{fs}; for i in $(seq {FILES}); do {is_intact} && echo; done 2>/dev/null | wc -l"))


def is_clean(env: SanEnv, name: str, fs: str) -> bool:
    command = f"blockdev --flushbufs /dev/san/{fs}; {'xfs_repair -n' if fs == 'xfs' else 'e2fsck -fn'} /dev/san/{fs}"
    status, output = env.guests[name].sh(command, timeout=SLOW_TIMEOUT, check=False)
    print(output)
    return bool(status == 0)


@pytest.mark.parametrize("fs", FILE_SYSTEMS)
def test_node_paused_past_a_failover_overwrites_data_of_its_successor(env: SanEnv, fs: str) -> None:
    """The manual warns of this. Nothing on the resumed node can prevent it, because its kernel does the writing."""
    start_empty(env, "n1", fs)
    write_files(env, "n1", fs, "old")
    env.guests["n1"].qmp("stop")
    start(env, "n2", fs)
    write_files(env, "n2", fs, "new")
    env.step("n2", "stop", fs)  # From now on, only n1 can change the LUN.
    contents = env.lun.read_bytes()

    env.guests["n1"].qmp("cont")
    env.step("n1", "fence", fs)
    env.wait_paths("n1", len(PATHS))

    changed = env.blocks_changed_since(contents)
    clean = is_clean(env, "n2", fs)
    start(env, "n2", fs)
    intact = count_intact_files(env, "n2", fs, "new")
    env.step("n2", "stop", fs)
    print(f"{fs}: n1 changed {changed} blocks; clean: {clean}; {intact} of {FILES} synced files of n2 are intact")
    assert changed > 0
    assert intact < FILES or not clean
