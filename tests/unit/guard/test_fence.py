"""Test the order of the fencing steps, their retries, and the reporting of anything that cannot be killed."""

from collections.abc import Iterable
from typing import get_args

import pytest

from hasys.guard.fence import FenceJob, ReleaseProgress, present_entries
from hasys.guard.fence_plan_entries import (
    AddressEntry,
    CgroupEntry,
    FuseEntry,
    MountEntry,
    PlanEntry,
    RelayEntry,
    SharedAddressEntry,
    StopEntry,
)
from hasys.guard.protocol import Plan, plan_from_json, plan_to_json
from hasys.guard.state_file import AgentProcess, StoredPlan
from tests.proofs import proves
from tests.support.messages import english

AGENT = AgentProcess(7, 99, "/cg/agent")
GROUP = StoredPlan(
    Plan("web", 1, 1, (AddressEntry("eth0", "10.0.0.1", "ip"), CgroupEntry("/cg/web", "app"))), permitted=True
)


class FakeMachine:
    """A machine on which each process, address or mount survives a configurable number of attempts to remove it."""

    def __init__(self) -> None:
        self.log: list[str] = []
        self.kills_needed = {"agent": 1, "10.0.0.1": 1, "/cg/web": 1}
        self.error: OSError | None = None
        self.shutdown_message = ""
        self.hung: list[str] = []
        self.hangs_in_exit = False

    def kill_agent(self, agent: AgentProcess) -> None:
        self._kill("agent")

    def is_agent_alive(self, agent: AgentProcess) -> bool:
        return self.kills_needed["agent"] > 0

    def remove_addresses(self, addresses: Iterable[str], interface: str = "") -> None:
        if self.error:
            raise self.error
        for a in addresses:
            self._kill(a)

    def present_addresses(self, addresses: Iterable[str], interface: str = "") -> list[str]:
        return [a for a in addresses if self.kills_needed.get(a, 0) > 0]

    def kill_cgroup(self, path: str) -> None:
        self._kill(path)

    def has_live_processes(self, path: str, *, ignore_exiting: bool = False) -> bool:
        return self.kills_needed[path] > 0 or (self.hangs_in_exit and not ignore_exiting)

    def hung_processes(self, path: str) -> list[str]:
        return self.hung

    def release_disk(self, entry: MountEntry) -> ReleaseProgress:
        if self.kills_needed.get(entry.path, 0) == 0:
            return ReleaseProgress(True, self.shutdown_message)
        self._kill(entry.path)
        return ReleaseProgress(False, f"n1 still uses {entry.device}: process 812 (qemu) is hung in the kernel")

    def is_disk_in_use(self, entry: MountEntry) -> bool:
        return self.kills_needed.get(entry.path, 0) > 0

    def request_stop(self, marker: str) -> None:
        self._kill(marker)

    def needs_stop(self, marker: str) -> bool:
        return self.kills_needed[marker] > 0

    def abort_fuse(self, path: str) -> None:
        self.log.append(f"cut {path}")

    def unmount_fuse(self, path: str) -> None:
        self._kill(path)

    def has_fuse_mount(self, path: str) -> bool:
        return self.kills_needed.get(path, 0) > 0

    def block(self, groups: Iterable[str]) -> None:
        self.log.append("mute " + ",".join(groups))

    def _kill(self, target: str) -> None:
        if self.kills_needed.get(target, 0) > 0:
            self.log.append(f"kill {target}")
            self.kills_needed[target] -= 1


@pytest.fixture
def machine() -> FakeMachine:
    return FakeMachine()


def make_job(machine: FakeMachine, agent: AgentProcess | None = AGENT) -> FenceJob:
    return FenceJob((GROUP,), agent, "lease expired", 100.0, machine.block, machine)


@proves("S1b")
def test_fence_order_is_agent_then_addresses_then_processes(machine: FakeMachine) -> None:
    job = make_job(machine)
    assert job.step(lambda: 100.5)
    assert machine.log == ["kill agent", "mute web", "kill 10.0.0.1", "kill /cg/web"]
    assert job.steps == {"agent": 0.5, "muted": 0.5, "addresses": 0.5, "processes": 0.5, "mounts": 0.5}


def test_fuse_mount_is_aborted_before_and_unmounted_after_killing_processes(
    machine: FakeMachine,
) -> None:
    machine.kills_needed["/srv"], machine.kills_needed["/cg/web"] = 1, 2
    with_fuse = StoredPlan(Plan("web", 1, 1, (*GROUP.plan.entries, FuseEntry("/srv", "data"))), permitted=True)
    job = FenceJob((with_fuse,), AGENT, "lease expired", 100.0, machine.block, machine)
    assert not job.step(lambda: 100.0)
    assert machine.log == ["kill agent", "mute web", "kill 10.0.0.1", "cut /srv", "kill /cg/web"]
    assert job.step(lambda: 100.1)
    assert machine.log[-3:] == ["cut /srv", "kill /cg/web", "kill /srv"]


def test_process_that_hangs_in_its_exit_delays_the_fence_but_not_the_release_of_disks(machine: FakeMachine) -> None:
    machine.hangs_in_exit = True
    with_disk = StoredPlan(Plan("web", 1, 1, (*GROUP.plan.entries, DISK)), permitted=True)
    job = FenceJob((with_disk,), AGENT, "lease expired", 100.0, machine.block, machine)
    assert not job.step(lambda: 100.0)
    assert (job.unreleased_devices, job.blockers) == ((), [english("guard_fence.processes_alive", path="/cg/web")])
    machine.hangs_in_exit = False
    assert job.step(lambda: 100.1)


def test_slow_agent_death_delays_only_completion(machine: FakeMachine) -> None:
    machine.kills_needed["agent"] = 2
    job = make_job(machine)
    assert not job.step(lambda: 100.0)
    assert machine.log == ["kill agent", "mute web", "kill 10.0.0.1", "kill /cg/web"]
    assert job.blockers == [english("guard_fence.agent_alive", pid=7)]
    assert job.step(lambda: 100.1)
    assert job.steps["agent"] == pytest.approx(0.1)


def test_replacement_agent_is_not_killed(machine: FakeMachine) -> None:
    machine.kills_needed["/cg/web"] = 2
    job = make_job(machine)
    assert not job.step(lambda: 100.0)
    machine.kills_needed["agent"] = 1  # the supervisor started a new agent in the same cgroup
    assert job.step(lambda: 100.1)
    assert machine.kills_needed["agent"] == 1


@proves("S5")
def test_unkillable_processes_are_reported_and_fence_keeps_retrying(machine: FakeMachine) -> None:
    machine.kills_needed["/cg/web"] = 1000
    job = make_job(machine)
    for n in range(20):
        assert not job.step(lambda n=n: 100.0 + n)  # type: ignore[misc]
    assert job.blockers == [english("guard_fence.processes_alive", path="/cg/web")]
    assert job.retry_delay == 0.1


def test_killed_process_hung_in_kernel_is_reported_and_does_not_block(machine: FakeMachine) -> None:
    machine.hung = ["process 812 (qemu)"]
    job = make_job(machine)
    assert job.step(lambda: 100.0)
    assert job.hanging == ["process 812 (qemu)"]


def test_error_in_one_step_does_not_stop_later_steps(machine: FakeMachine) -> None:
    machine.error = OSError(105, "No buffer space available")
    job = make_job(machine)
    assert not job.step(lambda: 100.0)
    assert job.blockers == ["addresses: No buffer space available"]
    assert machine.log[-1] == "kill /cg/web"
    machine.error = None
    assert job.step(lambda: 100.0)


def test_agent_is_not_killed_when_it_started_nothing(machine: FakeMachine) -> None:
    assert make_job(machine, agent=None).step(lambda: 100.0)
    assert machine.kills_needed["agent"] == 1


DISK = MountEntry("/dev/sdb1", "/srv/data", "disk", "8:17", 5)
WITH_DISK = StoredPlan(Plan("web", 1, 1, (DISK, *GROUP.plan.entries)), permitted=True)


@proves("S1b")
def test_disk_is_released_last_and_job_waits_for_it(machine: FakeMachine) -> None:
    stored = WITH_DISK
    machine.kills_needed["/srv/data"] = 2
    job = FenceJob((stored,), AGENT, "lease expired", 100.0, machine.block, machine)
    assert not job.step(lambda: 100.0)
    assert machine.log == ["kill agent", "mute web", "kill 10.0.0.1", "kill /cg/web", "kill /srv/data"]
    assert not job.step(lambda: 100.1)
    assert job.blockers == ["n1 still uses /dev/sdb1: process 812 (qemu) is hung in the kernel"]
    assert job.unreleased_devices == ("/dev/sdb1",)
    assert job.step(lambda: 100.2)
    assert job.steps["mounts"] == pytest.approx(0.2)
    assert job.unreleased_devices == ()


def test_disk_is_not_released_while_agent_or_processes_are_alive(
    machine: FakeMachine,
) -> None:
    """Until then, the agent could mount the disk again and a process could write to it."""
    machine.kills_needed |= {"agent": 2, "/srv/data": 1}
    job = FenceJob((WITH_DISK,), AGENT, "lease expired", 100.0, machine.block, machine)
    assert not job.step(lambda: 100.0)
    machine.kills_needed["/cg/web"] = 2
    assert not job.step(lambda: 100.1)
    assert machine.kills_needed["/srv/data"] == 1
    assert job.unreleased_devices == ("/dev/sdb1",)
    assert not job.step(lambda: 100.2)
    assert job.step(lambda: 100.3)


def test_unkillable_process_blocks_only_the_disk_of_its_own_group(machine: FakeMachine) -> None:
    machine.kills_needed |= {"/cg/web": 1000, "/srv/db": 0}
    other = MountEntry("/dev/sdc1", "/srv/db", "disk")
    groups = (WITH_DISK, StoredPlan(Plan("db", 1, 1, (other,)), permitted=True))
    job = FenceJob(groups, AGENT, "lease expired", 100.0, machine.block, machine)
    assert not job.step(lambda: 100.0)
    assert job.unreleased_devices == ("/dev/sdb1",)


def test_released_disk_is_not_released_again_and_shutdown_message_is_kept(machine: FakeMachine) -> None:
    machine.shutdown_message = "n1 cannot unmount /dev/sdb1 and was made to stop writing"
    machine.kills_needed["10.0.0.1"] = 2
    job = FenceJob((WITH_DISK,), AGENT, "lease expired", 100.0, machine.block, machine)
    assert not job.step(lambda: 100.0)
    machine.kills_needed["/srv/data"] = 1  # as if this node had been given the group again
    assert job.step(lambda: 100.1)
    assert job.shutdown_messages == [machine.shutdown_message]


@proves("S1b")
@pytest.mark.parametrize("kind", get_args(PlanEntry.__value__))
def test_fence_continues_while_any_kind_of_plan_entry_remains(machine: FakeMachine, kind: type[PlanEntry]) -> None:
    farm = SharedAddressEntry("eth0", "10.0.0.1", "vip", 7), RelayEntry("eth0", "10.0.0.1", "vip")
    others = FuseEntry("/srv/data", "data"), StopEntry("/srv/data", "lvm")
    entry = {type(entry): entry for entry in (*WITH_DISK.entries, *others, *farm)}[kind]
    machine.kills_needed = dict.fromkeys(("10.0.0.1", "/cg/web", "/srv/data"), 2)
    plan = plan_from_json(plan_to_json(Plan("web", 1, 1, (entry,))))
    job = FenceJob((StoredPlan(plan, permitted=True),), None, "lease expired", 100.0, machine.block, machine)
    assert not job.step(lambda: 100.0)
    assert job.blockers
    assert present_entries(machine, [entry]) == [entry]
    assert job.step(lambda: 100.1) or job.step(lambda: 100.2)
    assert present_entries(machine, [entry]) == []
