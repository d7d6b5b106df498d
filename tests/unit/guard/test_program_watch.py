"""Test which ends of programs the guard takes for a crash that no agent handles."""

from dataclasses import replace

import pytest

from hasys.guard.fence_plan_entries import CgroupEntry
from hasys.guard.program_watch import ProgramWatch
from hasys.guard.protocol import Plan
from hasys.guard.service_report import ServiceReport
from hasys.guard.state_file import PersistentState
from hasys.lease.wire import Grant, encode
from tests.support.guard.fakes import KEY, TIMING, GuardHarness

PLAN = Plan("web", 1, 1, (CgroupEntry("/server", "server"), CgroupEntry("/command", "command")))
STATE = PersistentState(tokens={"web": 1}).with_plan(PLAN).with_permitted("web")
AGENT_ENDS_AT = 10


@pytest.mark.parametrize(("ends_at", "is_crash"), [(3, False), (AGENT_ENDS_AT, True), (25, True), (99, False)])
def test_only_a_program_that_ends_with_or_after_the_agent_has_crashed(ends_at, is_crash):
    watch = ProgramWatch(lambda path: path == "/server" and now < ends_at)
    for now in range(30):
        watch.update(STATE, now, min(now, AGENT_ENDS_AT) if now < 20 else None)
    assert watch.find_crashed_groups({"web/server", "web/command"}) == ({"web"} if is_crash else set())
    assert not watch.find_crashed_groups({"web/command"})


def test_guard_fences_a_crashed_group_only_if_the_leader_lists_it():
    node, running = GuardHarness(), {"/server"}
    guard = node.guard
    guard.deps.read_service_report = lambda: ServiceReport(vital=frozenset({"web/server"}))
    guard.start()
    guard.plan(PLAN)
    guard.state.save(replace(guard.persistent_state, tokens={"web": 1}))

    def is_held_after(seconds, *listed):
        for _ in range(int(seconds / 0.05)):
            last = node.sockets.sent[-1]
            grant = Grant("demo", "n2", 1, "n1", last.seq, last.nonce, 1, 0, TIMING.ttl, (("web", 1, 1),))
            guard.on_datagram(encode(replace(grant, replaceable_after_crash=listed), KEY))
            node.loop.advance(0.05)
        return "web" in node.holder.held_groups()

    guard.deps.machine.existing |= running
    assert is_held_after(2 * TIMING.agent_grace, "web")
    guard.deps.machine.existing -= running
    assert is_held_after(5)
    assert not is_held_after(2, "web")
