"""Tests for the group reconciler, through its effects on the guard, the kernel and the reports to the store."""

import math
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.api.schema import kinds
from hasys.guard.fence_plan_entries import AddressEntry, MountEntry
from hasys.guard.protocol import Plan
from hasys.guard.shared_disk_release import PROBE_MAX_AGE_SECONDS
from hasys.model.mount_table import Mount
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.work_queue import RESYNC_SECONDS
from hasys.resources.driver import State
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.util import group_state_files
from hasys.util.group_state_files import GroupState
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english
from tests.support.reconciler.fakes import AgentHarness, FakeDriver, app, deleting, group, running_agent, vip

pytestmark = pytest.mark.anyio


async def settle(seconds: float = 0.05) -> None:
    """Let virtual time pass."""
    await anyio.sleep(seconds)


async def start_web_group(agent: AgentHarness) -> None:
    """Start the group ``web`` at epoch 1, with an address and an application that depends on it.

    Then clear the logs.
    """
    agent.put(group(), vip(), app(after=["ip"]))
    agent.permit("web", 1)
    await settle(3)
    assert agent.running == {"app"}
    agent.take_log()
    agent.store.reports.clear()


async def test_address_is_planned_before_added_and_announced_only_when_permitted(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(version=7), vip())
        await settle()
        assert agent.log == ["gate 10.0.0.9", "plan web@1 v7: ip", "add 10.0.0.9 eth0"]
        assert agent.announced == []
        assert agent.store.reports == []
        agent.permit("web", 1)
        await settle()
        assert agent.announced == ["10.0.0.9"]
        assert agent.store.reported_states("ip") == ["Running"]


async def test_permit_is_acted_on_without_delay(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), vip())
        await settle(1.23)
        agent.permit("web", 1)
        await anyio.sleep(0.000001)
        assert agent.announced == ["10.0.0.9"]


@proves("K4")
@pytest.mark.parametrize("field", ["placement_wait", "waits"])
async def test_address_is_not_added_while_a_rule_or_a_dependency_delays_the_start(tmp_path: Path, field: str) -> None:
    async with running_agent(tmp_path) as agent:
        waiting = group()
        setattr(waiting.status, field, "batch")
        agent.put(waiting, vip(), app())
        agent.permit("web", 1)
        await settle(3)
        assert (agent.assigned_addresses, agent.running) == ([], set())
        agent.put(group())
        await settle(3)
        assert (agent.assigned_addresses, agent.running) == (["10.0.0.9"], {"app"})


async def test_standby_only_filters_address(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group("n2", 4), vip())
        await settle(60)
        assert agent.log == ["gate 10.0.0.9"]


async def test_address_is_not_added_before_application_it_depends_on_runs(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app("db"), vip(after=["db"]))
        await settle(2)
        assert agent.assigned_addresses == []
        agent.permit("web", 1)
        await settle(0.5)
        assert agent.assigned_addresses == []
        assert agent.store.reported_states("ip") == ["Stopped: " + english("placement.step_waiting", names="db")]
        await settle(1)
        assert agent.assigned_addresses == ["10.0.0.9"]


async def test_application_in_other_cgroup_starts_only_after_guard_plan_has_it(
    tmp_path: Path,
) -> None:
    async with running_agent(tmp_path) as agent:
        agent.start_cgroups["app"] = "/cg/other.slice/app.service"
        agent.put(group(), app())
        agent.permit("web", 1)
        await settle(3)
        assert agent.log == ["gate", "plan web@1 v1: app", "plan web@1 v1: app", "start app"]
        assert [str(e) for e in agent.guard.plans["web"].entries if "other.slice" in str(e)]


async def test_applications_start_only_when_permitted(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app())
        await settle(10)
        assert "start app" not in agent.log
        agent.permit("web", 1)
        await settle()
        assert "start app" in agent.log


async def test_independent_resources_start_in_parallel_and_dependent_after_both(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app("a"), app("b"), app("c", after=["a", "b"]))
        agent.permit("web", 1)
        await settle(0.5)
        assert {"start a", "start b"} <= set(agent.log)
        assert "start c" not in agent.log
        await settle(0.6)
        assert "start c" in agent.log


async def test_switchover_stops_in_reverse_order_and_then_releases(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(2)
        assert agent.log == ["stop app", "remove 10.0.0.9 eth0", "release web@1"]
        assert agent.store.reported_states("ip")[-1] == "Stopped"


async def test_address_only_group_is_released_immediately(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), vip())
        agent.permit("web", 1)
        await settle()
        agent.take_log()
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await anyio.sleep(0.000001)
        assert agent.log == ["remove 10.0.0.9 eth0", "release web@1"]


async def test_application_that_does_not_stop_is_reported_and_blocks_release(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.needs_kill.add("app")
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(5)
        assert agent.log == []
        assert agent.store.reported_states("app")[-1] == "Stopping: process 7 does not end"


async def test_revoked_holder_kills_instead_of_stopping_gracefully(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.needs_kill.add("app")
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(5)
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1, revoked=True))
        await settle(1)
        assert agent.log == ["kill app", "remove 10.0.0.9 eth0", "release web@1"]


async def test_plan_that_the_guard_revoked_is_cleaned_up_only_once(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.guard.released_epochs["web"] = 1
        agent.put(group("n2", 2))
        await settle(1)
        assert "web" not in agent.guard.plans, "each cleanup kills the replicas that the plan lists"


async def test_blocked_release_fails_the_io_of_a_disk_without_paths(tmp_path: Path) -> None:
    """An unmount that hangs in the kernel is in no mount table, so a new agent has no driver that would end it."""
    async with running_agent(tmp_path) as agent:
        agent.guard.plans["web"] = Plan("web", 1, 1, (MountEntry("/dev/sdb", "/srv/data", "data", "8:16"),))
        agent.guard.release_blocker = "the unmount waits for the disk"
        agent.mounts.path_watches["/dev/sdb"] = watch = AsyncMock()
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(2)
        watch.fail_io_if_timed_out.assert_awaited_with("8:16")


async def test_disk_is_released_although_its_probe_and_the_cleanup_are_slow(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        release, probed_at = agent.guard.release, -math.inf

        async def release_after_probe(name: str, epoch: int) -> None:
            nonlocal probed_at
            age = anyio.current_time() - probed_at
            probed_at = anyio.current_time() if age > PROBE_MAX_AGE_SECONDS else probed_at
            agent.guard.release_blocker = "" if 0.6 < age <= PROBE_MAX_AGE_SECONDS else "still mounted"
            await release(name, epoch)

        agent.guard.release = release_after_probe
        agent.guard.plans["web"] = Plan("web", 1, 1, (MountEntry("/dev/sdb", "/srv/data", "data", "8:16"),))
        agent.mounts.path_watches["/dev/sdb"] = Mock(fail_io_if_timed_out=lambda _: anyio.sleep(1.5))
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(5)
        assert agent.guard.released_epochs == {"web": 1}


async def test_blocked_release_is_reported_and_retried(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.guard.release_blocker = "guard: 10.0.0.9 is still on eth0"
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(2)
        assert agent.store.reported_states("ip")[-1] == "Stopping: guard: 10.0.0.9 is still on eth0"
        agent.guard.release_blocker = ""
        await settle(1)
        assert agent.guard.released_epochs == {"web": 1}


async def test_address_added_manually_on_standby_is_removed_with_event(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group("n2", 4), vip())
        await settle(1)
        agent.addresses.assigned.add(AssignedAddress("eth1", "10.0.0.9", 32))
        agent.queue.wake("web")
        await settle()
        assert agent.assigned_addresses == []
        assert agent.store.events() == ["ForeignAddressRemoved"]


def interruption_events(agent: AgentHarness) -> list[str]:
    return [reason for reason in agent.store.events() if reason in ("GroupInterrupted", "GroupRestored")]


@pytest.mark.parametrize("optional", [False, True])
async def test_restart_of_required_resource_is_recorded_as_interruption(tmp_path: Path, optional) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app(tolerated=optional))
        agent.permit("web", 1)
        await settle(5)
        agent.drivers["app"].set_state(State.STARTING, restarts=1)
        await settle(5)
        assert interruption_events(agent) == ([] if optional else ["GroupInterrupted"])
        agent.drivers["app"].set_state(State.RUNNING)
        await settle(5)
        assert interruption_events(agent) == ([] if optional else ["GroupInterrupted", "GroupRestored"])


@pytest.mark.parametrize(("phase", "recorded"), [("Degraded", ["GroupRestored"]), ("Running", [])])
async def test_new_agent_ends_interruption_that_may_still_be_open(tmp_path: Path, phase, recorded) -> None:
    async with running_agent(tmp_path) as agent:
        agent.running.add("app")
        stored = group()
        stored.status.phase = phase
        agent.put(stored, app())
        agent.permit("web", 1)
        await settle(5)
        assert interruption_events(agent) == recorded


@pytest.mark.parametrize("optional", [False, True])
async def test_waiting_commits_are_an_interruption_of_a_resource_that_stays_running(tmp_path: Path, optional) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app(tolerated=optional))
        agent.permit("web", 1)
        await settle(5)
        agent.store.reports.clear()
        agent.drivers["app"].set_state(State.RUNNING, commits_waiting_since=anyio.current_time() - 4)
        await settle(100)
        durations = [event.duration.ToSeconds() for report in agent.store.reports for event in report.events]
        assert durations == ([] if optional else [4])
        agent.drivers["app"].set_state(State.RUNNING, commits_waiting_since=None)
        await settle(5)
        assert interruption_events(agent) == ([] if optional else ["GroupInterrupted", "GroupRestored"])
        assert set(agent.store.reported_states("app")) <= {"Running"}


async def test_commit_wait_is_recorded_again_after_the_leader_reports_the_group_as_running(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app())
        agent.permit("web", 1)
        await settle(5)
        agent.drivers["app"].set_state(State.RUNNING, commits_waiting_since=anyio.current_time())
        for phase in ("Degraded", "Running", "Running"):
            stored = group()
            stored.status.phase = phase
            agent.put(stored)
            await settle(1)
        assert interruption_events(agent) == ["GroupInterrupted", "GroupInterrupted"]


async def test_new_agent_ends_commit_wait_that_may_still_be_open(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(FakeDriver, "reports_commit_waits", True, raising=False)
    async with running_agent(tmp_path) as agent:
        agent.running.add("app")
        stored = group()
        stored.status.phase = "Running"
        agent.put(stored, app())
        agent.permit("web", 1)
        await settle(5)
        assert interruption_events(agent) == ["GroupRestored"]


async def test_changed_resource_interrupts_group_but_added_or_deleted_does_not(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app())
        agent.permit("web", 1)
        await settle(5)
        for change in (app("more"), deleting(app("more"))):
            agent.put(change)
            await settle(5)
        assert interruption_events(agent) == []
        agent.put(app(command="y"))
        await settle(5)
        assert interruption_events(agent) == ["GroupInterrupted", "GroupRestored"]


async def test_manually_deleted_address_is_restored_and_announced(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), vip())
        agent.permit("web", 1)
        await settle(100.5)
        agent.announced.clear()
        agent.addresses.assigned.clear()
        agent.addresses.notify_change()
        await settle()
        assert agent.assigned_addresses == ["10.0.0.9"]
        assert agent.announced == ["10.0.0.9"]
        assert agent.store.events() == ["GroupPermitted", "ResourceStarted", "DriftRepaired"]


async def test_new_agent_adopts_running_resources_without_changes(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.running.add("app")
        agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
        agent.permit("web", 1)
        agent.put(group(), vip(), app(after=["ip"]))
        await settle()
        assert agent.log == ["gate 10.0.0.9", "plan web@1 v1: ip app"]
        assert agent.store.reported_states("app") == ["Running"]


@pytest.mark.parametrize("outcome", [State.RUNNING, State.FAILED])
async def test_new_agent_keeps_stored_status_until_adopted_resource_is_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, outcome: State
) -> None:
    async def check_slowly(driver: FakeDriver) -> None:
        await anyio.sleep(2)
        driver.set_state(outcome)
        await anyio.sleep_forever()

    monkeypatch.setattr(FakeDriver, "run", check_slowly)
    async with running_agent(tmp_path) as agent:
        agent.running.add("app")
        stored = app()
        stored.status.CopyFrom(pb.ResourceStatus(node="n1", epoch=1, state="Running"))
        agent.permit("web", 1)
        agent.put(group(), stored)
        await settle(1)
        assert agent.store.reported_states("app") == []
        await settle(2)
        assert agent.store.reported_states("app") == [outcome.value]


@pytest.mark.parametrize(
    ("node", "runs", "is_kept"), [("n1", True, True), ("n1", False, False), ("n2", False, False), ("n2", True, False)]
)
async def test_new_agent_keeps_serving_since_time_only_when_group_still_runs(
    tmp_path: Path, node: str, runs: bool, is_kept: bool
) -> None:
    group_state_files.write(tmp_path, "web", GroupState.SERVING)
    before = group_state_files.read(tmp_path, GroupState.SERVING)
    async with running_agent(tmp_path) as agent:
        agent.context = replace(agent.context, record_state=partial(group_state_files.write, tmp_path))
        if runs:
            agent.running.add("app")
            agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
        agent.permit("web", 1)
        agent.put(group() if node == "n1" else group("n2", 2, previous_node="n1", previous_epoch=1), vip(), app())
        await settle(3)
        after = group_state_files.read(tmp_path, GroupState.SERVING)
        assert (after == before, "web" in after) == (is_kept, node == "n1")


async def test_new_agent_on_leaving_node_stops_gracefully(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.running.add("app")
        agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1), vip(), app(after=["ip"]))
        await settle(3)
        assert agent.log == ["gate 10.0.0.9", "stop app", "remove 10.0.0.9 eth0", "release web@1"]


async def test_backend_states_are_kept_in_stopped_status_for_next_node(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.servers = {"10.0.0.11:80": "takes no connection", "10.0.0.12:80": ""}
        await start_web_group(agent)
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(3)
        last = [s for r in agent.store.reports for ref, s in r.statuses.items() if ref.name == "app"][-1]
        assert (last.state, last.servers) == ("Stopped", agent.servers)


async def test_nothing_is_done_without_guard(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.guard.is_connected = False
        agent.put(group(), vip())
        await settle(10)
        assert agent.log == []


async def test_plan_is_resent_when_guard_reconnects(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.guard.session += 1
        agent.queue.wake_all()
        await settle()
        assert agent.log == ["gate 10.0.0.9", "plan web@1 v1: ip app"]


async def test_failed_start_blocks_dependents_and_reports_why(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.start_errors["a"] = "exit status 1"
        agent.put(group(), app("a"), app("b", after=["a"]), app("c"))
        agent.permit("web", 1)
        await settle(5)
        assert agent.running == {"c"}
        assert agent.store.reported_states("a")[-1] == "Failed: exit status 1"
        assert agent.store.reported_states("b")[-1] == "Stopped: not started: a failed"


async def test_tolerated_failure_does_not_block_dependents(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.start_errors["a"] = "exit status 1"
        agent.put(group(), app("a", tolerated=True), app("b", after=["a"]))
        agent.permit("web", 1)
        await settle(5)
        assert agent.running == {"b"}


async def test_retry_starts_only_failed_resources_and_reports_all_again(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.start_errors["a"] = "exit status 1"
        agent.put(group(), app("a"), app("b", after=["a"]), app("c"))
        agent.permit("web", 1)
        await settle(5)
        agent.take_log()
        agent.store.reports.clear()
        agent.start_errors.clear()
        agent.put(group(attempt=1))
        await settle(5)
        assert agent.log == ["start a", "start b"]
        assert agent.store.reported_states("c") == ["Running"]


async def test_retry_of_one_step_leaves_other_failures_alone(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.start_errors.update(a="exit status 1", b="exit status 1")
        agent.put(group(), app("a"), app("b"))
        agent.permit("web", 1)
        await settle(5)
        agent.take_log()
        agent.put(group(attempt=1, retry_step="b"))
        await settle(5)
        assert agent.log == ["start b"]


async def test_only_changed_application_is_restarted(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.put(group(version=2), app(after=["ip"], command="y"))
        await settle(5)
        assert [line for line in agent.log if not line.startswith("plan")] == ["stop app", "start app"]
        assert agent.running == {"app"}


async def test_changed_dependency_restarts_nothing(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.put(group(version=2), app(after=[]))
        await settle(5)
        assert agent.log == ["plan web@1 v2: ip app"]


async def test_address_moves_when_its_interface_changes(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.addresses.links["eth1"] = agent.addresses.links["eth0"]
        agent.put(group(), vip())
        agent.permit("web", 1)
        await settle()
        agent.put(group(version=2), vip(interface="eth1"))
        await settle(1)
        assert {h.interface for h in agent.addresses.assigned} == {"eth1"}


async def test_changed_announce_interval_does_not_remove_address(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), vip())
        agent.permit("web", 1)
        await settle(5)
        agent.take_log()
        changed = vip()
        changed.spec.announce_interval.FromSeconds(2)
        agent.put(group(version=2), changed)
        agent.announced.clear()
        await settle(9.5)
        assert agent.log == ["plan web@1 v2: ip"]
        assert len(agent.announced) > 4


async def test_deleted_resource_is_stopped_then_unplanned_then_reported_gone(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.put(group(version=2), deleting(app(after=["ip"])))
        await settle(3)
        assert agent.log == ["plan web@1 v2: ip app", "stop app", "plan web@1 v2: ip"]
        last = [s for r in agent.store.reports for ref, s in r.statuses.items() if ref.name == "app"][-1]
        assert last.gone


async def test_unassigned_group_is_stopped_gracefully(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.put(group("", 2, previous_node="n1", previous_epoch=1))
        await settle(3)
        assert agent.log == ["stop app", "remove 10.0.0.9 eth0", "release web@1"]


async def test_group_removed_from_store_is_cleaned_up(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.delete(group())
        await settle(3)
        assert (agent.assigned_addresses, agent.running) == ([], set())
        assert agent.guard.plans == {}


async def test_assignment_older_than_guard_plan_is_ignored(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.guard.plans["web"] = agent.guard.plans["web"].__class__("web", 9, 1, agent.guard.plans["web"].entries)
        agent.put(group("n2", 5))
        await settle(RESYNC_SECONDS)
        assert agent.log == []
        assert agent.running == {"app"}


async def test_same_node_restarts_group_at_newer_epoch(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.put(group("n1", 2, previous_node="n1", previous_epoch=1, revoked=True))
        agent.permit("web", 2)
        await settle(3)
        assert "kill app" in agent.log
        assert agent.log.index("kill app") < agent.log.index("start app")
        assert agent.running == {"app"}


async def test_no_event_is_reported_twice_when_store_is_unavailable(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.store.failures_left = 3
        agent.put(group("n2", 4), vip())
        agent.addresses.assigned.add(AssignedAddress("eth1", "10.0.0.9", 32))
        await settle(10)
        assert agent.store.events() == ["ForeignAddressRemoved"]


async def test_fenced_group_is_reported_and_waits_for_newer_epoch(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.guard.released_epochs["web"] = 1
        agent.put(group(), vip())
        agent.permit("web", 1)
        await settle(100)
        assert agent.log == ["gate 10.0.0.9"]
        assert agent.store.events() == ["Fenced"]
        assert agent.store.reported_states("ip") == ["Stopped: " + english("agent.epoch_fenced", epoch=1)]
        agent.put(group(epoch=2))
        agent.permit("web", 2)
        await settle()
        assert agent.store.reported_states("ip")[-1] == "Running"


async def test_start_failure_and_adoption_are_recorded_as_events(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.running.add("a")
        agent.start_errors["c"] = "exit status 1"
        agent.put(group(), app("a"), app("b"), app("c"))
        agent.permit("web", 1)
        await settle(5)
        assert sorted(agent.store.events()) == ["ResourceAdopted", "ResourceFailed", "ResourceStarted"]


async def test_recreated_resource_is_restarted(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        recreated = app(after=["ip"])
        recreated.metadata.uid = "another"
        agent.put(group(version=2), recreated)
        await settle(5)
        assert [line for line in agent.log if not line.startswith("plan")] == ["stop app", "start app"]


async def test_renamed_address_stays_assigned(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        renamed = vip()
        renamed.metadata.name, renamed.metadata.uid = "site", "another"
        agent.delete(vip())
        agent.put(group(version=2), renamed, app(after=["site"]))
        await settle(3)
        assert agent.log == ["plan web@1 v2: site app"]
        assert agent.assigned_addresses == ["10.0.0.9"]
        assert agent.store.reported_states("site")[-1] == "Running"


async def test_address_of_deleted_resource_is_not_adopted_by_its_successor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        remove = agent.addresses.remove

        async def remove_slowly(assigned: AssignedAddress, *, reset_connections: bool = False) -> None:
            await anyio.sleep(1)
            await remove(assigned, reset_connections=reset_connections)

        monkeypatch.setattr(agent.addresses, "remove", remove_slowly)
        agent.put(group(version=2), deleting(vip()), app())
        await settle(0.5)
        renamed = vip("site")
        renamed.metadata.uid = "another"
        agent.put(group(version=3), renamed)
        await settle(5)
        assert [line for line in agent.log if not line.startswith("plan")] == [
            "remove 10.0.0.9 eth0",
            "add 10.0.0.9 eth0",
        ]
        assert "DriftRepaired" not in agent.store.events()


async def test_renamed_application_starts_after_old_one_has_stopped(tmp_path: Path) -> None:
    """The old application may still hold the port that the new one needs."""
    async with running_agent(tmp_path) as agent:
        await start_web_group(agent)
        agent.put(group(version=2), deleting(app(after=["ip"])), app("site"))
        await settle(5)
        assert [line for line in agent.log if not line.startswith("plan")] == ["stop app", "start site"]
        assert "Stopped: " + english("placement.step_waiting", names="app") in agent.store.reported_states("site")


async def test_new_agent_removes_resources_deleted_while_no_agent_ran(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.guard.plans["web"] = Plan("web", 1, 1, (AddressEntry("eth0", "10.0.0.8", "old"),))
        agent.addresses.assigned |= {AssignedAddress("eth0", "10.0.0.8", 24), AssignedAddress("eth0", "10.0.0.9", 24)}
        agent.put(group(version=2), vip())
        agent.permit("web", 1)
        await settle()
        assert agent.assigned_addresses == ["10.0.0.9"]
        assert agent.log == ["gate 10.0.0.9", "remove 10.0.0.8 eth0", "plan web@1 v2: ip"]


async def test_changes_in_one_batch_are_applied_in_order(tmp_path: Path) -> None:
    cache = ObjectCache()
    obj = kinds.wrap(vip())
    cache.apply(WatchBatch([(obj, False), (obj, True)]))
    assert cache.resources("web") == {}
    cache.apply(WatchBatch([(obj, True), (obj, False)]))
    assert set(cache.resources("web")) == {"ip"}


async def test_shared_disk_mounted_manually_on_standby_is_unmounted_unless_in_use(
    tmp_path: Path,
) -> None:
    async with running_agent(tmp_path) as agent:
        data = pb.SharedDisk(metadata=pb.Metadata(name="data", group="web"))
        data.spec.device, data.spec.mount_point = "/dev/sdb1", "/srv/data"
        agent.mounts.mounted = [Mount("8:9", "/srv/data", "/dev/sdb1", True)]
        agent.mounts.holders["/srv/data"] = "process 9 (bash)"
        agent.put(group("n2", 4), data)
        await settle(2 * RESYNC_SECONDS)
        assert agent.mounts.mounted != []
        assert agent.store.events() == ["ForeignMount"]
        agent.mounts.holders.clear()
        await settle(RESYNC_SECONDS + 1)
        assert agent.mounts.mounted == []
        assert agent.store.events() == ["ForeignMount", "ForeignMount", "ProblemResolved"]


@proves("B2")
async def test_b2_volume_left_primary_by_fence_is_demoted_on_standby(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        data = pb.ReplicatedVolume(metadata=pb.Metadata(name="data", group="web"))
        data.spec.drbd_resource, data.spec.device, data.spec.mount_point = "r0", "/dev/drbd0", "/srv/data"
        agent.drbd.held = True
        agent.drbd.primary.add("r0")
        agent.mounts.mounted = [Mount("8:10", "/srv/data", "/dev/drbd0", True)]
        agent.put(group("n2", 4), data)
        await settle(2 * RESYNC_SECONDS)
        assert agent.mounts.mounted == []
        assert agent.store.events() == ["ForeignMount", "ForeignPrimary", "ProblemResolved"]
        agent.drbd.held = False
        await settle(RESYNC_SECONDS + 1)
        assert agent.drbd.primary == set()
        assert agent.store.events()[3:] == ["ForeignPrimary", "ProblemResolved"]


async def test_holders_of_device_are_killed_to_demote_it_after_fence(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        data = pb.ReplicatedVolume(metadata=pb.Metadata(name="data", group="web"))
        data.spec.drbd_resource, data.spec.device, data.spec.mount_point = "r0", "/dev/drbd0", "/srv/data"
        agent.guard.plans["web"] = Plan("web", 1, 1, (MountEntry("/dev/drbd0", "/srv/data", "data"),))
        agent.drbd.held = True
        agent.drbd.primary.add("r0")
        agent.mounts.holders["/srv/data"] = "process 9 (dd)"
        agent.mounts.on_kill = lambda: setattr(agent.drbd, "held", False)
        agent.put(group("n2", 2), data)
        await settle()
        assert (agent.drbd.primary, agent.log[-2:]) == (set(), ["kill process 9 (dd)", "release web@1"])


async def test_mount_of_previous_agent_is_removed_before_release(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.guard.plans["web"] = Plan("web", 1, 1, (MountEntry("/dev/sdb1", "/srv/data", "data"),))
        agent.mounts.mounted = [Mount("8:9", "/srv/data", "/dev/sdb1", True)]
        agent.mounts.holders["/srv/data"] = "process 9 (bash)"
        agent.put(group("n2", 2), vip())
        await settle()
        assert agent.log[-3:] == ["kill process 9 (bash)", "unmount /srv/data", "release web@1"]


async def test_group_that_returns_because_disk_cannot_stop_keeps_using_it(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app("disk"), app(after=["disk"]))
        agent.permit("web", 1)
        await settle(5)
        agent.unstoppable.add("disk")
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(5)
        assert agent.store.reported_states("disk")[-1] == "Stopping: in.img on this disk is /dev/loop7"
        agent.take_log()
        agent.epochs["disk"] = 3
        agent.put(group("n1", 3))
        await settle(1)
        agent.permit("web", 3)
        await settle(5)
        assert [line for line in agent.log if not line.startswith("plan")] == ["start app"]
        assert agent.store.reported_states("disk")[-1] == "Running"


@pytest.mark.parametrize(("flush_seconds", "expected"), [(3.0, ["flushed disk", "stop app"]), (60.0, ["stop app"])])
async def test_disks_are_flushed_before_application_stops_with_timeout(
    tmp_path: Path, flush_seconds: float, expected: list[str]
) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), app("disk"), app(after=["disk"]))
        agent.permit("web", 1)
        await settle(5)
        agent.take_log()
        agent.flush_seconds["disk"] = flush_seconds
        agent.put(group("n2", 2, previous_node="n1", previous_epoch=1))
        await settle(2)
        assert agent.log == [], "it still serves"
        await settle(15)
        assert [line for line in agent.log if not line.startswith(("stop disk", "release"))] == expected


@proves("E5")
async def test_waiting_for_other_group_blocks_start_but_stops_nothing(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        waiting = group()
        waiting.status.waits = "db"
        agent.permit("web", 1)
        agent.put(waiting, app())
        await settle(5)
        assert agent.running == set()
        agent.put(group())
        await settle(3)
        assert agent.running == {"app"}
        agent.put(waiting)
        await settle(5)
        assert agent.running == {"app"}


@pytest.mark.parametrize("rule", ["needs", "withGroup"])
async def test_wait_ends_without_a_leader_once_the_other_group_serves_here(tmp_path: Path, rule: str) -> None:
    async with running_agent(tmp_path) as agent:
        waiting, serving, leaders = group(), set(), []
        if rule == "needs":
            waiting.spec.needs.append("db")
            waiting.status.waits = "db"
        else:
            waiting.spec.placement.with_group, waiting.status.placement_wait = "db", "waiting for db to stop on n2"
        agent.context = replace(agent.context, has_leader=lambda: bool(leaders), is_serving=serving.__contains__)
        agent.permit("web", 1)
        for has_leader, is_serving, running in [(False, False, set()), (True, True, set()), (False, True, {"app"})]:
            leaders[:] = ["n2"] * has_leader
            serving.update(["db"] * is_serving)
            agent.put(waiting, app())
            agent.context.wake("web")
            await settle(5)
            assert agent.running == running


async def test_status_from_before_node_restart_is_corrected_immediately(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        stale = app()
        stale.status.CopyFrom(pb.ResourceStatus(node="n1", epoch=1, state="Running"))
        agent.put(group(), stale)
        await settle()
        assert agent.store.reported_states("app")[0].startswith("Stopped")
        agent.permit("web", 1)
        await settle(3)
        assert agent.store.reported_states("app")[-1] == "Running"
