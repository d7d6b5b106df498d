"""Test how the guard freezes a group whose lease expires, and when it thaws or fences that group."""

import errno
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.guard.address_filter import LeaseExpired
from hasys.guard.fence_plan_entries import AddressEntry, CgroupEntry, MountEntry
from hasys.guard.freezer import AGENT_SECONDS
from hasys.guard.protocol import Plan
from hasys.guard.request_handler import AgentChannel, RequestHandler
from hasys.guard.state_file import AgentProcess, PersistentState, StateFile
from hasys.guard.undelivered_reports import FenceReport
from hasys.lease.frozen_groups import MAX_FROZEN_SECONDS, FreezeScope
from hasys.lease.holder_actions import Extend
from hasys.model.errors import Refused
from hasys.model.network_faults import FaultLevel, InterfaceFault
from tests.support.guard.fakes import TIMING, GuardHarness

IP = AddressEntry("eth0", "10.77.0.100", "ip")
APP = CgroupEntry("/cg/groups/web/app", "app")
PLAN = Plan("web", 1, 7, (IP, APP), freeze=FreezeScope.ALWAYS)
LONG = 1000.0
"""An undisputed time that covers every freeze."""


def serving(plan: Plan = PLAN) -> GuardHarness:
    harness = GuardHarness(PersistentState(agent=AgentProcess(7, 99, "/cg/agent")), mode="required")
    harness.guard.start()
    harness.grant(web=(1, 7))
    assert harness.guard.plan(plan) == "permitted"
    harness.machine.existing |= {IP.address, APP.path}
    return harness


def pass_time(harness: GuardHarness, seconds: int = 2) -> None:
    """Let time pass with an agent and without a leader."""
    for _ in range(seconds):
        harness.guard.agent_seen_at = harness.loop.time
        harness.loop.advance(1.0)


def state_of(harness: GuardHarness) -> str:
    machine = harness.machine
    observed = APP.path in machine.existing, APP.path in machine.frozen, "web" in harness.address_filter.held
    return {(True, False, True): "running", (True, True, False): "frozen", (False, False, False): "fenced"}[observed]


@pytest.fixture
def frozen() -> GuardHarness:
    harness = serving()
    pass_time(harness)
    assert state_of(harness) == "frozen"
    return harness


@pytest.mark.parametrize(
    ("level", "gateway", "is_frozen", "reported"),
    [
        (FaultLevel.SILENT, False, False, FaultLevel.SILENT),
        (FaultLevel.SILENT, True, False, FaultLevel.UNSTEADY),
        (FaultLevel.GATEWAY, False, False, FaultLevel.UNSTEADY),
        (FaultLevel.LINK, False, True, FaultLevel.UNSTEADY),
        (FaultLevel.LINK, False, False, FaultLevel.LINK),
    ],
)
def test_network_fault_that_no_agent_watches_is_no_reason_for_a_failover(
    level: FaultLevel, gateway: bool, is_frozen: bool, reported: FaultLevel
) -> None:
    harness, channel = serving(), AgentChannel()
    unheard = ("n2",) if level is FaultLevel.SILENT else ()
    harness.guard.set_network_faults((InterfaceFault("eth0", level, "lost", unheard, gateway),))
    pass_time(harness, 2 if is_frozen else 0)
    channel.agent = Mock()
    RequestHandler(harness.guard, channel, "demo-n1", None, []).on_closed(channel.agent)
    pass_time(harness, 1)
    assert harness.sockets.sent[-1].health.networks == (InterfaceFault("eth0", reported, "lost", (), gateway),)


def test_frozen_group_delays_no_other_node_and_keeps_its_epoch(frozen: GuardHarness) -> None:
    report = frozen.sockets.sent[-1]
    assert (report.frozen, report.held, report.lingering, report.released) == (("web",), (), (), ())
    assert frozen.machine.agents_killed == 1
    assert frozen.guard.permit_state("web", 1) == "pending"


@pytest.mark.parametrize(
    ("undisputed", "groups", "expected"),
    [
        (LONG, {"web": (1, 7)}, "running"),
        (LONG, {"web": (1, 8)}, "running"),
        (None, {"web": (1, 7)}, "frozen"),
        (0.5, {"web": (1, 7)}, "frozen"),
        (LONG, {"web": (3, 7)}, "fenced"),
        (LONG, {}, "fenced"),
    ],
)
def test_only_an_undisputed_grant_of_the_same_epoch_thaws(frozen: GuardHarness, undisputed, groups, expected) -> None:
    frozen.machine.agent_running = True
    frozen.grant(undisputed, **groups)
    assert state_of(frozen) == expected
    assert frozen.machine.agents_killed == 1


@pytest.mark.parametrize("has_agent", [True, False])
def test_disputed_group_is_stopped_in_order_after_its_connections_are_reset(frozen: GuardHarness, has_agent) -> None:
    resets = []
    frozen.guard.deps.release_remote_locks = lambda cgroups, on_done: resets.append(on_done)
    frozen.grant(0.5, web=(1, 7))
    frozen.grant(0.5, web=(1, 7))
    assert (len(resets), frozen.events("stop")) == (1, [])
    resets[0]("")
    frozen.grant(LONG, web=(1, 7))
    assert (state_of(frozen), bool(frozen.events("stop"))) == ("frozen", True)
    if has_agent:
        frozen.guard.thaw_to_stop("web", SCRIPTS)
    pass_time(frozen, int(AGENT_SECONDS) + 1)
    frozen.grant(0.5, web=(1, 7))
    assert (APP.path in frozen.machine.existing) == has_agent


def test_thaw_is_reported_to_the_agent_and_the_store(frozen: GuardHarness) -> None:
    frozen.grant(LONG, web=(1, 7))
    assert frozen.events("permitted") == [{"event": "permitted", "group": "web", "epoch": 1}]
    assert [report["reason"] for report in frozen.reports(FenceReport)] == ["GroupInterrupted", "GroupRestored"]


def test_watchdog_is_petted_until_the_limit_fences_the_group(frozen: GuardHarness) -> None:
    pass_time(frozen, 15)
    assert frozen.loop.time - frozen.watchdog_device.pets[-1] < 1
    frozen.loop.time += MAX_FROZEN_SECONDS - 20
    pass_time(frozen, 1)
    assert state_of(frozen) == "frozen"
    pass_time(frozen, 4)
    assert state_of(frozen) == "fenced"


@pytest.mark.parametrize("obstacle", ["not planned", "shared disk", "cgroup v1", "full disk", "error"])
def test_group_that_cannot_be_frozen_is_fenced(obstacle: str) -> None:
    def fail(path: str) -> list[str]:
        raise OSError(errno.EROFS, "Read-only file system")

    plans = {
        "not planned": replace(PLAN, freeze=FreezeScope.NEVER),
        "shared disk": replace(PLAN, entries=(IP, APP, MountEntry("/dev/shared", "/srv", "disk"))),
    }
    harness = serving(plans.get(obstacle, PLAN))
    harness.machine.has_freezer, harness.state_file.full = obstacle != "cgroup v1", obstacle == "full disk"
    if obstacle == "error":
        harness.machine.freeze_cgroup = fail
    harness.loop.advance(TIMING.ttl)
    assert state_of(harness) == "fenced"


@pytest.mark.parametrize(("stall", "expected"), [(0, "fenced"), (2, "frozen"), (30, "frozen")])
def test_group_without_replicated_data_is_frozen_only_briefly_after_a_stall(stall: int, expected: str) -> None:
    harness = serving(replace(PLAN, freeze=FreezeScope.STALLS))
    harness.loop.time += stall
    harness.loop.advance(2)
    assert state_of(harness) == expected
    pass_time(harness, 10)
    assert state_of(harness) == "fenced"


@pytest.mark.parametrize(
    ("server", "stall", "expected"),
    [("", 0, ["frozen", "frozen"]), ("192.0.2.9", 0, ["fenced", "fenced"]), ("192.0.2.9", 2, ["frozen", "fenced"])],
)
def test_lock_that_cannot_be_released_allows_only_the_brief_freeze_after_a_stall(server, stall, expected) -> None:
    harness, states = serving(), []
    deps = harness.guard.deps
    deps.find_remote_lock = deps.find_reachable_lock = deps.release_remote_locks = lambda _, on_done: on_done(server)
    harness.loop.time += stall
    for seconds in (2, 11):
        pass_time(harness, seconds)
        states.append(state_of(harness))
    assert states == expected


@pytest.mark.parametrize("has_agent", [True, False])
def test_group_with_a_connection_is_stopped_in_order_and_never_serves_again(has_agent: bool) -> None:
    harness, released = serving(), []
    harness.guard.deps.find_remote_lock = lambda cgroups, on_done: on_done("192.0.2.9")
    harness.guard.deps.find_reachable_lock = harness.guard.deps.find_remote_lock
    harness.guard.deps.release_remote_locks = lambda cgroups, on_done: (released.extend(cgroups), on_done(""))
    pass_time(harness)
    harness.grant(LONG, web=(1, 7))
    assert (state_of(harness), released, harness.guard.list_thawed_to_stop()) == ("frozen", [APP.path], [])
    assert len(harness.events("stop")) > 1
    if has_agent:
        harness.guard.thaw_to_stop("web", "/cg/groups/web/stop.scripts")
    harness.pushed.clear()
    pass_time(harness, int(AGENT_SECONDS) + 1)
    assert (APP.path in harness.machine.existing, bool(harness.events("stop"))) == (has_agent, not has_agent)


@pytest.mark.parametrize("server_returns_first", [True, False])
def test_connections_are_kept_while_their_server_cannot_be_reached(server_returns_first: bool) -> None:
    harness, reachable, released = serving(), [], []
    harness.guard.deps.find_remote_lock = lambda cgroups, on_done: on_done("192.0.2.9")
    harness.guard.deps.find_reachable_lock = lambda cgroups, on_done: on_done("".join(reachable))
    harness.guard.deps.release_remote_locks = lambda cgroups, on_done: (released.extend(cgroups), on_done(""))
    pass_time(harness, 60)
    assert (state_of(harness), released) == ("frozen", [])
    reachable.append("192.0.2.9")
    if server_returns_first:
        pass_time(harness, 3)
    harness.grant(LONG, web=(1, 7))
    assert (state_of(harness) == "frozen", bool(released)) == (server_returns_first, server_returns_first)


def test_lock_that_is_found_after_the_thaw_stops_nothing() -> None:
    harness, searches = serving(), []
    harness.guard.deps.find_remote_lock = lambda cgroups, on_done: searches.append(on_done)
    pass_time(harness)
    harness.grant(LONG, web=(1, 7))
    searches[0]("192.0.2.9")
    pass_time(harness)
    assert state_of(harness) == "frozen"


def test_stall_during_a_renewal_freezes() -> None:
    harness = serving()
    renewal = Extend({"web": harness.loop.time + TIMING.ttl})
    harness.loop.time += 2
    harness.address_filter.next_error = LeaseExpired("expired")
    harness.guard.apply([renewal])
    assert state_of(harness) == "frozen"


def test_stall_during_a_thaw_fences(frozen: GuardHarness) -> None:
    frozen.address_filter.next_error = LeaseExpired("expired")
    frozen.grant(LONG, web=(1, 7))
    assert state_of(frozen) == "fenced"


def test_group_that_another_program_thaws_is_fenced(frozen: GuardHarness) -> None:
    frozen.machine.frozen.clear()
    frozen.loop.advance(TIMING.keepalive)
    assert state_of(frozen) == "fenced"


def test_paused_container_stays_paused_after_the_thaw() -> None:
    harness = serving()
    harness.machine.frozen.add(APP.path)
    pass_time(harness)
    harness.grant(LONG, web=(1, 7))
    assert harness.guard.permit_state("web", 1) == "permitted"
    assert harness.machine.frozen == {APP.path}


def test_restarted_guard_fences_even_if_the_kernel_has_time_left(frozen: GuardHarness, tmp_path: Path) -> None:
    StateFile(tmp_path).save(frozen.state_file.saved)
    successor = GuardHarness(StateFile(tmp_path).load(), {"web": 1.0})
    successor.machine.existing, successor.machine.frozen = frozen.machine.existing, frozen.machine.frozen
    successor.guard.start()
    assert state_of(successor) == "fenced"
    assert not successor.state_file.saved.frozen


def test_group_stays_frozen_if_no_agent_returns(frozen: GuardHarness) -> None:
    frozen.loop.advance(TIMING.agent_grace + 1)
    assert state_of(frozen) == "frozen"


def test_quorum_override_starts_the_group_anew(frozen: GuardHarness) -> None:
    assert frozen.guard.start_override("web", 2, "operator") == 2
    assert state_of(frozen) == "fenced"
    frozen.guard.plan(replace(PLAN, epoch=2))
    pass_time(frozen)
    assert frozen.guard.permit_state("web", 2) == "permitted"


def test_last_requests_of_the_killed_agent_are_refused(frozen: GuardHarness) -> None:
    with pytest.raises(Refused):
        frozen.guard.plan(replace(PLAN, entries=(IP,)))
    with pytest.raises(Refused):
        frozen.guard.release("web", 1)


SCRIPTS = "/cg/groups/web/stop.scripts"


@pytest.fixture
def stopping(frozen: GuardHarness) -> GuardHarness:
    frozen.guard.thaw_to_stop("web", SCRIPTS)
    frozen.machine.existing.add(SCRIPTS)
    return frozen


def test_group_that_is_thawed_to_stop_has_no_network_even_after_a_grant(stopping: GuardHarness) -> None:
    pass_time(stopping)
    stopping.grant(LONG, web=(1, 7))
    assert APP.path in stopping.machine.existing - stopping.machine.frozen
    assert stopping.machine.without_network == {APP.path, SCRIPTS}
    assert "web" not in stopping.address_filter.held
    assert stopping.sockets.sent[-1].frozen == ("web",)


@pytest.mark.parametrize("end", ["finished", "reassigned", "time limit", "guard stops"])
def test_fence_ends_the_stop_with_its_scripts_and_restores_the_network(stopping: GuardHarness, end: str) -> None:
    match end:
        case "finished":
            stopping.guard.fence_if_frozen("web", "stopped")
        case "reassigned":
            stopping.grant(LONG)
        case "time limit":
            stopping.loop.time += MAX_FROZEN_SECONDS
            pass_time(stopping, 1)
        case "guard stops":
            stopping.guard.fence_frozen_groups()
    assert state_of(stopping) == "fenced"
    assert not {SCRIPTS} & stopping.machine.existing
    assert not stopping.machine.without_network


def test_group_is_killed_if_its_network_cannot_be_blocked(frozen: GuardHarness) -> None:
    frozen.machine.block_network = Mock(side_effect=OSError(errno.EINVAL, "old kernel"))
    with pytest.raises(Refused):
        frozen.guard.thaw_to_stop("web", SCRIPTS)
    assert state_of(frozen) == "fenced"


def test_group_that_runs_again_is_not_thawed_to_stop(frozen: GuardHarness) -> None:
    frozen.grant(LONG, web=(1, 7))
    with pytest.raises(Refused):
        frozen.guard.thaw_to_stop("web", SCRIPTS)
    assert state_of(frozen) == "running"
    assert not frozen.machine.without_network


@pytest.mark.parametrize(("seconds", "expected"), [(30, "running"), (62, "fenced")])
def test_slow_successor_of_an_agent_that_the_guard_has_killed_fences_nothing(seconds: int, expected: str) -> None:
    harness = serving()
    harness.guard.agent_connected = True
    pass_time(harness)
    harness.guard.agent_connected = False
    harness.grant(LONG, web=(1, 7))
    for _ in range(2 * seconds):
        harness.guard.deps.holder.replaceable = ("web",)
        harness.loop.advance(0.5)
        harness.grant(web=(1, 7))
    assert state_of(harness) == expected
