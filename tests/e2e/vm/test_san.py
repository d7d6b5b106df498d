"""Shared disks on a SAN: XFS and ext4 on LVM, over two iSCSI paths to the kernel's target.

Run with ``make vm-test``. The drivers run without a cluster (tests/e2e/vm/san.py).
"""

import time
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.e2e.vm.guests import SLOW_TIMEOUT, missing_prerequisite
from tests.e2e.vm.san_guests import FILE_SYSTEMS, PATHS, SanEnv
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

FILES = 50
PAUSES = 10
"""The number of pauses for each file system."""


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


def start(env: SanEnv, name: str, fs: str, reservation: str = "Auto") -> None:
    env.step(name, "start", fs, str(next(env.epochs)), reservation)
    status = env.driver_status(name, fs)
    assert status["state"] == "Running", status


def start_empty(env: SanEnv, name: str, fs: str, reservation: str = "Auto") -> None:
    env.create_file_system(name, fs)
    start(env, name, fs, reservation)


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
def test_paused_node_without_a_reservation_overwrites_data_of_its_successor(env: SanEnv, fs: str) -> None:
    """The manual warns of this. Nothing on the resumed node can prevent it, because its kernel does the writing."""
    start_empty(env, "n1", fs, "Disabled")
    write_files(env, "n1", fs, "old")
    env.guests["n1"].qmp("stop")
    start(env, "n2", fs, "Disabled")
    write_files(env, "n2", fs, "new")
    env.step("n2", "stop", fs)  # From now on, only n1 can change the LUN.
    contents = env.lun.read_bytes()

    env.guests["n1"].qmp("cont")
    env.step("n1", "fence", fs)
    env.wait_paths("n1", len(PATHS))

    changed = env.blocks_changed_since(contents)
    clean = is_clean(env, "n2", fs)
    start(env, "n2", fs, "Disabled")
    intact = count_intact_files(env, "n2", fs, "new")
    env.step("n2", "stop", fs)
    print(f"{fs}: n1 changed {changed} blocks; clean: {clean}; {intact} of {FILES} synced files of n2 are intact")
    assert changed > 0
    assert intact < FILES or not clean


@pytest.mark.parametrize("fs", FILE_SYSTEMS)
def test_node_paused_past_a_failover_writes_no_block(env: SanEnv, fs: str) -> None:
    """The nodes take turns. When the old one resumes, its successor has the disk mounted or has stopped again."""
    old = "n1"
    start_empty(env, old, fs)
    for pause in range(PAUSES):
        new, stays_mounted = env.other(old), pause % 4 < 2
        env.count_refused_writes(old)
        write_files(env, old, fs, f"old{pause}-")
        env.guests[old].qmp("stop")
        start(env, new, fs)
        write_files(env, new, fs, f"new{pause}-")
        if stays_mounted:
            env.sh(new, f"fsfreeze --freeze /srv/{fs}")
        else:
            env.step(new, "stop", fs)
        contents = env.lun.read_bytes()  # From now on, only the old node can change the LUN.

        env.guests[old].qmp("cont")
        env.sh(old, f"touch /srv/{fs}/late; sync -f /srv/{fs}; true")
        wait_for_driver(env, old, fs, "Failed", "shared_disk.reservation_lost")
        env.step(old, "fence", fs)
        env.step(old, "stop", fs)
        env.wait_paths(old, len(PATHS))
        changed, refused = env.blocks_changed_since(contents), env.count_refused_writes(old)
        print(f"{fs}, pause {pause + 1}: {old} changed {changed} blocks, and logged {refused} refused writes")
        assert changed == 0
        assert refused > 0

        if stays_mounted:
            env.sh(new, f"fsfreeze --unfreeze /srv/{fs}")
            env.step(new, "stop", fs)
        assert is_clean(env, new, fs)
        start(env, new, fs)
        assert count_intact_files(env, new, fs, f"new{pause}-") == FILES
        old = new
    env.step(old, "stop", fs)


def write_through_each_path(env: SanEnv, name: str, fs: str) -> None:
    for path in PATHS:
        env.set_paths(name, path, up=False)
        write_files(env, name, fs, f"without{path}-")
        env.sh(name, f"dd if=/dev/zero of=/srv/{fs}/synced count=1 conv=fsync")
        env.set_paths(name, path, up=True)
        env.wait_paths(name, len(PATHS))
    assert env.driver_status(name, fs)["state"] == "Running"


def test_rebooted_holder_reserves_again_on_all_paths(env: SanEnv) -> None:
    start_empty(env, "n1", "ext4")
    write_files(env, "n1", "ext4", "synced")
    env.sh("n1", "sync -f /srv/ext4")
    before = env.read_keys("n2")
    assert len(before) == len(PATHS)
    env.power_cycle("n1")
    start(env, "n1", "ext4")
    after = env.read_keys("n2")
    assert (len(after), len(set(after))) == (len(PATHS), 1), env.sh("n1", "cat /run/san-ext4.log; dmesg | tail -n 40")
    assert after != before
    assert count_intact_files(env, "n1", "ext4", "synced") == FILES
    write_through_each_path(env, "n1", "ext4")
    env.step("n1", "stop", "ext4")


def test_disk_without_support_is_mounted_with_one_warning(env: SanEnv) -> None:
    env.create_file_system("n1", "ext4")
    env.set_reservation_support(is_supported=False)
    try:
        assert env.step("n2", "preflight", "ext4") == ""
        start(env, "n1", "ext4")
        [(reason, cause)] = env.driver_status("n1", "ext4")["events"]
        assert reason == "RiskFound"
        assert has_message(cause, "shared_disk.reservation_unsupported")
        env.step("n1", "stop", "ext4")
    finally:
        env.set_reservation_support(is_supported=True)


def test_disks_on_one_lun_share_a_reservation_until_the_last_is_deleted(env: SanEnv) -> None:
    env.create_file_system("n1", "xfs")
    start_empty(env, "n1", "ext4")
    keys = env.read_keys("n2")
    start(env, "n1", "xfs")
    env.step("n1", "delete", "ext4")
    assert env.read_keys("n2") == keys != []
    env.step("n1", "delete", "xfs")
    assert env.read_keys("n2") == []


def test_disabling_releases_the_reservation_of_another_node(env: SanEnv) -> None:
    start_empty(env, "n1", "ext4")
    env.step("n1", "stop", "ext4")
    start(env, "n2", "ext4", "Disabled")
    assert env.read_keys("n1") == []
    env.step("n2", "stop", "ext4")


def test_reservation_that_the_storage_forgets_is_reported(env: SanEnv) -> None:
    start_empty(env, "n1", "ext4")
    env.clear_reservation("n2")
    wait_for_driver(env, "n1", "ext4", "Running", "shared_disk.reservation_absent")
    assert env.read_keys("n2") == []
    env.step("n1", "stop", "ext4")


@pytest.mark.parametrize("exists", [True, False], ids=["down", "absent"])
def test_path_that_is_missing_at_the_start_is_used_later_and_fails_no_write(env: SanEnv, exists: bool) -> None:
    env.create_file_system("n1", "xfs")
    if exists:
        env.set_paths("n1", 1, up=False)
    else:
        env.log_out("n1", 1)
    env.wait_paths("n1", 1)
    start(env, "n1", "xfs")
    env.count_refused_writes("n1")
    writer = "while test -e /run/write; do dd if=/dev/zero of=/srv/xfs/synced count=8 conv=fsync; done"
    env.sh("n1", f"touch /run/write; setsid sh -c '{writer}' >/dev/null 2>&1 </dev/null &")
    if exists:
        env.set_paths("n1", 1, up=True)
    else:
        env.log_in("n1", 1)
    env.wait_paths("n1", len(PATHS))
    until(lambda: not env.driver_status("n1", "xfs")["message"], SLOW_TIMEOUT, "the end of the warning", every=1.0)
    assert len(env.read_keys("n2")) == len(PATHS)
    write_through_each_path(env, "n1", "xfs")
    env.sh("n1", "rm /run/write")
    assert env.count_refused_writes("n1") == 0
    env.step("n1", "stop", "xfs")


def test_udev_registers_a_new_path_only_while_the_node_holds_the_lun(env: SanEnv) -> None:
    env.log_out("n1", 1)
    env.wait_paths("n1", 1)
    start_empty(env, "n1", "ext4")
    env.sh("n1", "kill -9 $(cat /run/san-ext4.pid); rm /run/san-ext4.pid")  # Only udev is left to act.
    env.log_in("n1", 1)
    env.wait_paths("n1", len(PATHS))
    assert len(env.read_keys("n2")) == len(PATHS)
    env.log_out("n1", 1)
    start(env, "n2", "ext4")
    keys = env.read_keys("n2")
    env.log_in("n1", 1)
    env.wait_paths("n1", len(PATHS))
    assert env.read_keys("n2") == keys
    for name in ("n1", "n2"):
        env.step(name, "stop", "ext4")


def test_holder_with_one_path_reserves_again_in_a_new_session(env: SanEnv) -> None:
    """A reboot can give the session another ID, and the storage then takes it for another path."""
    env.log_out("n1", 1)
    env.wait_paths("n1", 1)
    start_empty(env, "n1", "ext4")
    env.step("n1", "stop", "ext4")
    env.log_out("n1", 2)
    env.log_in("n1", 2)
    env.wait_paths("n1", 1)
    start(env, "n1", "ext4")
    env.sh("n1", "dd if=/dev/zero of=/srv/ext4/synced count=1 conv=fsync")
    env.step("n1", "stop", "ext4")
    env.log_in("n1", 1)
    env.wait_paths("n1", len(PATHS))


def test_lun_with_a_volume_that_only_another_server_uses_is_not_reserved(env: SanEnv) -> None:
    env.create_file_system("n1", "ext4")
    env.sh("n2", "lvcreate -qy -L 4M -n other san")
    start(env, "n1", "ext4")
    [(_, cause)] = env.driver_status("n1", "ext4")["events"]
    assert has_message(cause, "shared_disk.reservation_inactive_volume")
    env.sh("n2", "dd if=/dev/zero of=/dev/san/other count=1 conv=fsync && lvremove -qy san/other")
    env.step("n1", "stop", "ext4")


def wait_for_driver(env: SanEnv, name: str, fs: str, state: str, code: str) -> None:
    def is_reported() -> bool:
        status = env.driver_status(name, fs)
        return status["state"] == state and has_message(status["message"], code)

    until(is_reported, SLOW_TIMEOUT, f"{state} with {code}", every=1.0)


def test_lost_path_is_reported_and_the_disk_keeps_working(env: SanEnv) -> None:
    start_empty(env, "n1", "xfs")
    env.set_paths("n1", 1, up=False)
    write_files(env, "n1", "xfs", "synced")
    env.sh("n1", "sync -f /srv/xfs")
    wait_for_driver(env, "n1", "xfs", "Running", "shared_disk.paths_down")
    env.set_paths("n1", 1, up=True)
    until(lambda: not env.driver_status("n1", "xfs")["message"], SLOW_TIMEOUT, "the end of the warning", every=1.0)
    assert [reason for reason, _ in env.driver_status("n1", "xfs")["events"]] == ["RiskFound", "ProblemResolved"]
    env.step("n1", "stop", "xfs")


def test_outage_shorter_than_the_timeout_loses_nothing(env: SanEnv) -> None:
    start_empty(env, "n1", "ext4")
    write_files(env, "n1", "ext4", "waiting")
    env.set_paths("n1", *PATHS, up=False)
    env.sh("n1", "setsid sync -f /srv/ext4 >/dev/null 2>&1 &")
    wait_for_driver(env, "n1", "ext4", "Running", "shared_disk.no_path")
    env.set_paths("n1", *PATHS, up=True)
    env.wait_paths("n1", len(PATHS))
    assert env.driver_status("n1", "ext4")["state"] == "Running"
    env.step("n1", "stop", "ext4")
    start(env, "n2", "ext4")
    assert count_intact_files(env, "n2", "ext4", "waiting") == FILES
    env.step("n2", "stop", "ext4")


@pytest.mark.parametrize("fs", FILE_SYSTEMS)
@pytest.mark.parametrize("stops_at_once", [False, True], ids=["failure", "stop"])
def test_node_without_paths_releases_the_disk_and_never_writes_again(env: SanEnv, fs: str, stops_at_once: bool) -> None:
    start_empty(env, "n1", fs)
    write_files(env, "n1", fs, "synced")
    env.sh("n1", f"sync -f /srv/{fs}")
    write_files(env, "n1", fs, "unsynced")
    env.set_paths("n1", *PATHS, up=False)
    cut_at = time.monotonic()
    if not stops_at_once:
        env.sh("n1", f"setsid dd if=/dev/zero of=/srv/{fs}/stuck count=1 conv=fsync >/dev/null 2>&1 &")
        wait_for_driver(env, "n1", fs, "Failed", "shared_disk.no_path")
    env.step("n1", "stop", fs)
    print(f"{fs}: released {time.monotonic() - cut_at:.0f} s after the cut")

    start(env, "n2", fs)
    assert count_intact_files(env, "n2", fs, "synced") == FILES
    env.step("n2", "stop", fs)
    contents = env.lun.read_bytes()
    env.set_paths("n1", *PATHS, up=True)
    env.wait_paths("n1", len(PATHS))
    env.sh("n1", "sync")
    assert env.blocks_changed_since(contents) == 0
    assert is_clean(env, "n2", fs)
    assert env.step("n1", "preflight", fs) == ""
    assert env.is_queueing("n1")


def test_standby_is_not_ready_only_while_it_has_no_path(env: SanEnv) -> None:
    env.set_paths("n2", 1, up=False)
    env.wait_paths("n2", 1)
    assert env.step("n2", "preflight", "xfs") == ""
    env.set_paths("n2", 2, up=False)
    env.wait_paths("n2", 0)
    assert has_message(env.step("n2", "preflight", "xfs"), "shared_disk.no_path")
    assert env.is_queueing("n2")
    env.set_paths("n2", *PATHS, up=True)
    env.wait_paths("n2", len(PATHS))
    assert env.step("n2", "preflight", "xfs") == ""


def test_start_without_paths_fails_and_leaves_nothing_waiting(env: SanEnv) -> None:
    env.create_file_system("n2", "ext4")
    env.set_paths("n2", *PATHS, up=False)
    env.wait_paths("n2", 0)
    env.step("n2", "start", "ext4", str(next(env.epochs)))
    wait_for_driver(env, "n2", "ext4", "Failed", "shared_disk.no_path")
    env.step("n2", "stop", "ext4")
    assert env.step("n2", "fence", "ext4") == "free"
    env.set_paths("n2", *PATHS, up=True)
    env.wait_paths("n2", len(PATHS))
    start(env, "n2", "ext4")
    assert env.is_queueing("n2")
    env.step("n2", "stop", "ext4")
