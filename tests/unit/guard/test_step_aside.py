"""Test when the guard of a pair yields its groups, with a scripted peer."""

import errno
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.guard import agent_restart
from hasys.guard.clone_detection import AddressClaim
from hasys.guard.disk_probe import DiskProbe
from hasys.guard.fence_plan_entries import AddressEntry
from hasys.guard.protocol import Plan
from hasys.guard.service_report import ServiceReport
from hasys.guard.worker_thread import WriteRejected
from hasys.lease.connectivity_probe import NetworkPath
from hasys.lease.gateway_wire import ACCEPTED, YIELDED, GroupState
from hasys.lease.wire import Grant, encode
from hasys.model.node_fault import NodeFault
from hasys.node.recovery import lone_node
from hasys.observation.explanations import explain_fault
from tests.support.guard.fakes import KEY, TIMING, FakeFileWriter, GuardHarness
from tests.support.guard.gateway_pair import Pair

FAILED_WEB = {"web": "app: exited"}


class BreakablePair(Pair):
    """The peer accepts ``web``. ``disk_errno`` is the result of each probe, or None if the disk hangs."""

    def __init__(self):
        super().__init__()
        self.peer_groups = {"web": ACCEPTED}
        self.disk_errno, self.report, self.is_store_killed = 0, ServiceReport(), False
        deps = self.guard.deps
        deps.read_service_report, deps.kill_store = lambda: self.report, lambda: setattr(self, "is_store_killed", True)
        deps.disk_probe = DiskProbe(
            Path("/data"), self.loop, lambda done: self.disk_errno is None or done(self.disk_errno)
        )
        deps.disk_probe.start()

    def yielded_after(self, seconds):
        self.advance_without_leader(seconds)
        return [group for group in ("web", "db") if self.last_heartbeat.state_of(group) == YIELDED]


@pytest.fixture
def pair():
    return BreakablePair()


@pytest.mark.parametrize("code", [errno.EIO, errno.EROFS])
def test_failed_disk_yields_only_the_accepted_group(pair, code):
    pair.disk_errno = code
    assert pair.yielded_after(8) == ["web"]
    assert pair.holder.held_groups().keys() == {"db"}
    assert pair.last_heartbeat.fault is NodeFault.DISK
    assert pair.guard.health().disk_failed


@pytest.mark.parametrize("code", [errno.ENOSPC, None])
def test_full_or_hung_disk_alone_stops_nothing(pair, code):
    pair.disk_errno = code
    assert pair.yielded_after(18) == []
    assert "web" in pair.holder.held_groups()


@pytest.mark.parametrize(("error", "yielded"), [(WriteRejected, ["web"]), (OSError, [])])
def test_attempt_to_continue_alone_prevents_a_yield_only_if_its_record_may_exist(pair, error, yielded):
    pair.disk_errno, pair.records_file.error = errno.EIO, error(errno.EIO, "Input/output error")
    pair.advance_without_leader(1.5)
    for _ in range(16):
        assert not pair.gateway.set_standalone("web", True)
        pair.advance_without_leader(0.5)
    assert pair.yielded_after(0.5) == yielded


@pytest.mark.parametrize(
    ("report", "yielded"),
    [
        (ServiceReport(FAILED_WEB), ["web"]),
        (ServiceReport(FAILED_WEB, {"web": frozenset({"db"})}), []),
        (ServiceReport(FAILED_WEB, stopped=frozenset({"web"})), []),
    ],
)
def test_failed_group_moves_unless_it_is_stopped_or_its_companion_cannot(pair, tmp_path, report, yielded):
    report.write(tmp_path)
    pair.report = ServiceReport.read(tmp_path)
    assert pair.yielded_after(5) == yielded


def test_failed_group_is_no_fault_of_the_other_groups(pair):
    pair.report = ServiceReport(FAILED_WEB)
    pair.advance(2, web=(1, 1), db=(1, 1))
    step_aside = pair.guard.step_aside
    status = {"fault": step_aside.fault.describe("n1"), "unaffected": step_aside.list_unaffected_groups()}
    assert [bool(explain_fault("n1", group, status, is_here=True)) for group in ("web", "db")] == [True, False]


@pytest.mark.parametrize("is_hung", [False, True])
def test_leader_decides_unless_the_disk_of_the_store_hangs(pair, is_hung):
    pair.report, pair.disk_errno = ServiceReport(FAILED_WEB), None if is_hung else 0
    pair.advance(17, web=(1, 1), db=(1, 1))
    assert ("web" in pair.holder.held_groups(), pair.is_store_killed) == (True, is_hung)


def test_group_of_a_dead_agent_keeps_running_until_the_peer_accepts_it(pair):
    pair.peer_groups = {"web": GroupState.WANTED}
    pair.loop.advance(pair.guard.deps.agent_grace + 2)
    assert pair.holder.held_groups().keys() == {"web", "db"}
    assert not pair.machine.is_agent_alive(pair.guard.persistent_state.agent)
    pair.peer_groups = {"web": ACCEPTED}
    pair.loop.advance(2)
    assert pair.yielded_after(2) == ["web"]


@pytest.mark.parametrize("is_taken", [False, True])
def test_group_starts_here_again_only_if_the_peer_ignores_the_yield(pair, is_taken):
    pair.report = ServiceReport(FAILED_WEB)
    assert pair.yielded_after(5) == ["web"]
    pair.peer_groups = {"web": GroupState.RETAINED | GroupState.RECORD} if is_taken else {}
    pair.advance_without_leader(15)
    assert ("web" in pair.holder.held_groups()) != is_taken


@pytest.mark.parametrize(("code", "is_replaced"), [(errno.EIO, True), (errno.EIO, False), (errno.ENOSPC, True)])
def test_alone_allowed_fences_a_failed_group_only_for_a_dead_disk_after_a_takeover(code, is_replaced):
    node = GuardHarness(disk=FakeFileWriter(), policy="alone-allowed")
    node.guard.deps.disk_probe = DiskProbe(Path("/data"), node.loop, lambda done: done(code))
    node.guard.deps.read_service_report = lambda: ServiceReport(FAILED_WEB)
    node.guard.deps.prober = SimpleNamespace(
        interfaces_of=lambda addresses: {},
        exchange=lambda targets: [AddressClaim(t.address, "02:00:00:00:00:02") for t in targets if is_replaced],
    )
    node.guard.start()
    node.guard.plan(Plan("web", 1, 1, (AddressEntry("eth0", "192.0.2.100", "ip"),)))
    node.advance(1, web=(1, 1))
    for _ in range(6):
        node.guard.takeover.on_peer_contact(node.loop.time)
        node.loop.advance(1)
    assert ("web" not in node.holder.held_groups()) == (code == errno.EIO and is_replaced)


@pytest.mark.parametrize("has_agent_returned", [False, True])
def test_operator_can_have_the_groups_of_a_lone_node_fenced(pair, tmp_path, monkeypatch, has_agent_returned):
    monkeypatch.setattr(agent_restart, "time", SimpleNamespace(monotonic=pair.guard.now))
    monkeypatch.setattr(lone_node, "role_unit_name", lambda config, role: role)
    monkeypatch.setattr(lone_node.systemd, "stop", lambda *_: setattr(pair.guard, "agent_connected", False))
    pair.is_peer_up = False
    pair.guard.deps.agent_stop_announced_at = lambda: agent_restart.stop_announced_at(tmp_path)
    lone_node.fence_groups(
        SimpleNamespace(
            name="n1", run_dir=tmp_path, guard_socket=tmp_path / "none", initial_cluster_timing=lambda: TIMING
        )
    )
    if has_agent_returned:
        pair.guard.agent_connected_at = pair.guard.now() + 1
    pair.loop.advance(pair.guard.deps.agent_grace + 2)
    assert bool(pair.guard.persistent_state.plans) == has_agent_returned


def test_node_without_an_agent_fences_only_what_the_leader_can_replace():
    node = GuardHarness()
    node.guard.start()
    groups = (("web", 1, 1), ("db", 1, 1))
    for group in groups:
        node.guard.plan(Plan(*group, ()))

    def held_after(seconds, *replaceable):
        for _ in range(int(seconds / 0.05)):
            last = node.sockets.sent[-1]
            grant = Grant(
                "demo", "n2", 1, "n1", last.seq, last.nonce, 1, 0, TIMING.ttl, groups, replaceable=replaceable
            )
            node.guard.on_datagram(encode(grant, KEY))
            node.loop.advance(0.05)
        return node.holder.held_groups().keys()

    assert held_after(TIMING.agent_grace - 1, "web") == {"web", "db"}
    assert held_after(TIMING.agent_grace) == {"web", "db"}
    assert held_after(2, "web") == {"db"}


@pytest.mark.parametrize(
    ("policy", "groups", "other_store", "is_killed"),
    [
        ("safe", {}, "n2", True),
        ("safe", {}, "", False),
        ("safe", {}, "witness", False),
        ("safe", {"web": (1, 1)}, "n2", False),
        ("", {}, "n2", False),
    ],
)
def test_store_of_a_standby_whose_disk_hangs_leaves_the_pair(policy, groups, other_store, is_killed):
    node, kills = GuardHarness(disk=FakeFileWriter(), policy=policy) if policy else GuardHarness(), []
    node.guard.deps.disk_probe = DiskProbe(Path("/data"), node.loop, lambda done: None)
    node.guard.deps.kill_store = lambda: kills.append(node.loop.time)
    node.guard.deps.outside_pair = {"witness"}
    node.guard.start()
    node.advance(9, **groups)
    assert not kills
    if other_store:
        node.guard.store_prober.on_reply(SimpleNamespace(path=NetworkPath(other_store, 0, False)))
    node.advance(3, **groups)
    assert bool(kills) == is_killed


@pytest.mark.parametrize(("disk_errno", "yielded"), [(None, ["web", "db"]), (0, ["web"])])
def test_other_groups_follow_a_failed_one_only_from_a_hung_disk(pair, disk_errno, yielded):
    pair.disk_errno, pair.peer_groups = disk_errno, {"web": ACCEPTED, "db": ACCEPTED}
    assert pair.yielded_after(16) == []
    pair.report = ServiceReport(FAILED_WEB)
    assert pair.yielded_after(2) == yielded
