"""Test the escalating steps that release a disk, with fake disk operations."""

from dataclasses import dataclass, field

from hasys.linux.disks.forced_unmount import FENCE, KILL, UNMOUNT_ONLY, ReleasePolicy, ReleaseResult, release


@dataclass
class FakeDiskOperations:
    """A disk that becomes free when its holders are dead, or never. Sleeping advances ``now``."""

    holders: int = 0
    """The number of kills that it takes to free the disk."""
    has_loop_device: bool = False
    """Whether an image on the disk is attached to a loop device, in which case no kill frees the disk."""
    can_shut_down: bool = True
    has_hold: bool = False
    now: float = 0.0
    calls: list[str] = field(default_factory=list)

    def is_in_use(self) -> bool:
        return self.holders > 0 or self.has_loop_device

    def lift_hold(self) -> None:
        self.has_hold = False

    def unmount(self) -> None:
        self.calls.append("unmount under a hold" if self.has_hold else "unmount")

    def kill_holders(self) -> None:
        self.calls.append("kill")
        self.holders = max(0, self.holders - 1)

    def find_holders(self) -> str:
        return (
            "in.img on this disk is /dev/loop7" if self.has_loop_device and not self.holders else "process 812 (qemu)"
        )

    def shut_down(self) -> bool:
        self.calls.append("shut down")
        return self.can_shut_down

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def run_release(self, policy: ReleasePolicy) -> tuple[ReleaseResult, str]:
        return release(self, policy, self.calls.append, lambda: self.now, self.sleep)


def test_unused_disk_is_released_immediately() -> None:
    disk = FakeDiskOperations()
    assert disk.run_release(UNMOUNT_ONLY) == (ReleaseResult.FREE, "")
    assert disk.calls == ["unmount"]


def test_unmount_only_policy_names_holder_and_kills_nothing() -> None:
    disk = FakeDiskOperations(holders=1)
    assert disk.run_release(UNMOUNT_ONLY) == (ReleaseResult.IN_USE, "process 812 (qemu)")
    assert "kill" not in disk.calls


def test_kill_policy_kills_holders_and_releases_disk() -> None:
    disk = FakeDiskOperations(holders=2)
    assert disk.run_release(KILL) == (ReleaseResult.FREE, "")
    assert disk.calls.count("kill") == 2


def test_kill_policy_times_out_without_shutting_file_system_down() -> None:
    disk = FakeDiskOperations(has_loop_device=True)
    assert disk.run_release(KILL) == (ReleaseResult.IN_USE, "in.img on this disk is /dev/loop7")
    assert disk.now >= 2.0
    assert "shut down" not in disk.calls


def test_fence_shuts_down_busy_file_system_after_two_seconds() -> None:
    disk = FakeDiskOperations(has_loop_device=True)
    assert disk.run_release(FENCE) == (ReleaseResult.SHUT_DOWN, "in.img on this disk is /dev/loop7")
    assert 2.0 <= disk.now < 2.5


def test_fence_retries_without_timeout_when_shutdown_fails() -> None:
    disk = FakeDiskOperations(holders=100, can_shut_down=False)
    assert disk.run_release(FENCE) == (ReleaseResult.FREE, "")
    assert disk.now > 20.0


def test_hold_is_lifted_before_the_unmount_only_if_users_may_be_killed() -> None:
    for policy, call in ((FENCE, "unmount"), (KILL, "unmount"), (UNMOUNT_ONLY, "unmount under a hold")):
        disk = FakeDiskOperations(has_hold=True)
        disk.run_release(policy)
        assert disk.calls == [call]
