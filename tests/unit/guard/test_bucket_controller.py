"""Test how the guard controls a farm's buckets: they close first, open last, and stay open after no failure."""

import itertools

import pytest

from hasys.guard.address_filter import FilterModified, LeaseExpired
from hasys.guard.core import Guard
from hasys.guard.fence_plan_entries import RelayEntry, SharedAddressEntry
from hasys.guard.protocol import Plan
from hasys.guard.request_handler import AgentChannel, RequestHandler
from hasys.guard.state_file import PersistentState
from hasys.lease.holder import ISOLATION_TTLS
from hasys.lease.holder_actions import StaleEpoch
from hasys.lease.wire import Grant, encode
from hasys.model.errors import Refused
from hasys.model.farm_bucket_sets import ALL_BUCKETS, to_hex
from hasys.model.farm_names import MAX_INSTANCES_PER_NODE
from tests.proofs import proves
from tests.support.guard.fakes import KEY, TIMING, FakeFarmFilter, FakeFileWriter, GuardHarness
from tests.support.messages import english, pattern

pytestmark = proves("E1")

INSTANCE = "web@n1"
VIP = SharedAddressEntry("eth0", "10.77.0.100", "vip", 77)
PLAN = Plan(INSTANCE, 1, 7, (VIP,))
LOW, HIGH = (1 << 128) - 1, ALL_BUCKETS & ~((1 << 128) - 1)


class FarmNode(GuardHarness):
    """A guard with a farm filter, at the feature level that supports farms."""

    def __init__(
        self, state: PersistentState | None = None, remaining: dict[str, float] | None = None, **options: object
    ) -> None:
        self.farm_filter = FakeFarmFilter()
        super().__init__(state or PersistentState(), remaining, farm_filter=self.farm_filter, **options)  # type: ignore[arg-type]
        self.share_seqs = itertools.count(1)

    def grant_buckets(self, owned: int, exclusive: int = 0, *other_groups: tuple[str, int, int]) -> None:
        """Reply to the last keep-alive with a grant of the instance and its buckets."""
        last = self.sockets.sent[-1]
        self._version += 1
        grant = Grant(
            "demo",
            "n2",
            1,
            "n1",
            last.seq,
            last.nonce,
            self._version,
            0.0,
            TIMING.ttl,
            ((INSTANCE, 1, 7), *other_groups),
            share_seq=next(self.share_seqs),
            shares=((INSTANCE, owned, exclusive),),
        )
        self.guard.on_datagram(encode(grant, KEY))

    @property
    def open_buckets(self) -> int:
        return self.farm_filter.open[INSTANCE][0]

    @property
    def reported(self) -> tuple[int, int, bool]:
        """The open buckets, the draining buckets and the readiness in the last keep-alive."""
        ((_, opened, draining, ready),) = self.sockets.sent[-1].instances
        return opened, draining, ready


@pytest.fixture
def node() -> FarmNode:
    """Return a node with one farm instance that is planned, permitted and ready."""
    node = FarmNode()
    node.guard.start()
    node.grant_buckets(0)
    node.guard.plan(PLAN)
    node.grant_buckets(0)
    node.machine.existing.add(VIP.address)
    node.guard.set_ready(INSTANCE, 1, ready=True)
    return node


def test_instance_opens_granted_buckets_once_agent_reports_ready(node: FarmNode) -> None:
    assert node.reported == (0, 0, True), "said at once"
    node.grant_buckets(LOW, HIGH & LOW)
    assert node.farm_filter.open == {INSTANCE: (LOW, 0)}
    node.loop.advance(TIMING.keepalive)
    assert node.reported == (LOW, 0, True)
    assert node.sockets.sent[-1].share_seq == 3


def test_application_failure_closes_all_buckets_and_is_reported_immediately(node: FarmNode) -> None:
    node.grant_buckets(LOW)
    sent = len(node.sockets.sent)
    node.farm_filter.draining = 5
    node.guard.set_ready(INSTANCE, 1, ready=False)
    assert node.open_buckets == 0
    assert len(node.sockets.sent) == sent + 1
    assert node.reported == (0, 5, False)
    node.grant_buckets(LOW)
    assert node.open_buckets == 0, "by a grant that was under way"
    assert node.address_filter.held, "open connections continue"


def test_repeated_application_failures_are_each_reported_immediately(node: FarmNode) -> None:
    for _ in range(8):
        node.grant_buckets(LOW)
        sent = len(node.sockets.sent)
        node.guard.set_ready(INSTANCE, 1, ready=False)
        assert len(node.sockets.sent) == sent + 1, "others wait for its clients"
        node.guard.set_ready(INSTANCE, 1, ready=True)


@pytest.mark.parametrize("end", ["release", "revoke", "lease"])
def test_buckets_are_closed_and_reported_first_however_instance_ends(node: FarmNode, end: str) -> None:
    node.grant_buckets(LOW)
    node.machine.unkillable.add(VIP.address)
    if end == "release":
        assert node.guard.release(INSTANCE, 1), "the address is still there"
        node.loop.advance(0.0)
    elif end == "revoke":
        node.grant()
    else:
        node.loop.advance(TIMING.ttl)
    assert node.open_buckets == 0
    assert all(opened == 0 for _, opened, *_ in node.sockets.sent[-1].instances)


def test_restarted_guard_closes_open_buckets_when_lease_has_expired(node: FarmNode) -> None:
    node.grant_buckets(LOW)
    restarted = FarmNode(node.state_file.saved, {})
    restarted.farm_filter.open = dict(node.farm_filter.open)
    assert restarted.sockets.sent == []
    restarted.guard.start()
    assert restarted.farm_filter.open == {}
    assert restarted.sockets.sent[0].instances == ()


@proves("E2")
def test_restarted_guard_keeps_open_buckets_while_lease_is_valid(node: FarmNode) -> None:
    node.grant_buckets(LOW)
    restarted = FarmNode(node.state_file.saved, {INSTANCE: TIMING.ttl})
    restarted.farm_filter.open, restarted.farm_filter.draining = dict(node.farm_filter.open), 1 << 200
    restarted.guard.start()
    assert restarted.open_buckets == LOW
    assert restarted.reported == (LOW, 1 << 200, True), (
        "no other node gets its clients, and the clients that it gave up are not reset"
    )
    restarted.grant_buckets(LOW >> 1)
    assert restarted.open_buckets == LOW >> 1


def test_instance_is_fenced_when_buckets_cannot_be_closed(node: FarmNode) -> None:
    node.grant_buckets(LOW)
    node.farm_filter.failing = True
    node.grant_buckets(LOW >> 1)
    assert node.address_filter.held == {}
    assert node.state_file.saved.released_epochs == {INSTANCE: 1}
    assert "no memory" in node.guard.health().message


def test_no_buckets_open_when_lease_extension_fails(node: FarmNode) -> None:
    node.grant_buckets(LOW)
    node.address_filter.next_error = LeaseExpired(english("address_filter.lease_expired"))
    node.grant_buckets(ALL_BUCKETS)
    assert node.open_buckets == 0
    assert node.state_file.saved.released_epochs == {INSTANCE: 1}


@pytest.mark.parametrize("noticed", ["by its event", "by the next grant"])
def test_flushed_farm_filter_is_reinstalled_with_its_open_buckets(node: FarmNode, noticed: str) -> None:
    node.grant_buckets(LOW, LOW)
    node.farm_filter.flushed = True
    if noticed == "by its event":
        node.guard.on_nft_change()
        assert node.farm_filter.open == {INSTANCE: (LOW, LOW)}
    else:
        node.grant_buckets(LOW | 1 << 200, 0)
        assert node.farm_filter.open == {INSTANCE: (LOW | 1 << 200, 0)}
    assert node.farm_filter.repairs == 1


def test_flushed_address_filter_is_reinstalled_without_changing_buckets(node: FarmNode) -> None:
    node.grant_buckets(LOW)
    node.address_filter.next_error = FilterModified("gate: an element is gone")
    node.grant_buckets(LOW)
    assert node.address_filter.stats.reinstalled == 1
    assert node.open_buckets == LOW


def test_set_ready_is_refused_for_instance_that_is_not_held(node: FarmNode) -> None:
    with pytest.raises(Refused, match=pattern("farm_filter.no_plan", group="web")):
        node.guard.set_ready("web", 1, ready=True)
    node.grant()
    with pytest.raises(StaleEpoch):
        node.guard.set_ready(INSTANCE, 1, ready=True)
    assert not node.holder.instances.is_ready(INSTANCE)


def test_number_of_farms_per_node_is_limited() -> None:
    instances = FarmNode().holder.instances
    for number in range(MAX_INSTANCES_PER_NODE):
        instances.set_ready(f"web{number}@n1", ready=True)
    with pytest.raises(Refused, match=pattern("lease.too_many_farms", group="more@n1", count=MAX_INSTANCES_PER_NODE)):
        instances.set_ready("more@n1", ready=True)


def test_shared_address_is_refused_without_farm_filter() -> None:
    harness = GuardHarness()
    harness.guard.start()
    with pytest.raises(Refused, match=pattern("farm_filter.unavailable")):
        harness.guard.plan(PLAN)
    assert harness.state_file.saved.plans == {}


def test_status_shows_buckets_of_each_instance(node: FarmNode) -> None:
    node.grant_buckets(LOW)
    (group,) = group_status(node.guard)
    assert (group["serving"], group["buckets"]) == (True, to_hex(LOW))


def group_status(guard: Guard) -> list[dict[str, object]]:
    groups = RequestHandler(guard, AgentChannel(), "demo-n1", None, []).status()["groups"]
    assert isinstance(groups, list)
    return groups


# ---------------------------------------------------------------------- two nodes without a witness


def two_node_farm(policy: str) -> FarmNode:
    """Return one of two nodes. It holds its instance with half of the buckets, and also the farm's relay."""
    node = FarmNode(disk=FakeFileWriter(), policy=policy)
    node.guard.start()
    relay_grant = ("web", 1, 7)
    node.grant_buckets(0, 0, relay_grant)
    node.guard.plan(PLAN)
    node.guard.plan(Plan("web", 1, 7, (RelayEntry("eth0", VIP.address, "vip"),)))
    node.grant_buckets(0, 0, relay_grant)
    node.machine.existing.add(VIP.address)
    node.guard.set_ready(INSTANCE, 1, ready=True)
    node.grant_buckets(LOW, LOW, relay_grant)
    assert node.open_buckets == LOW
    return node


def advance_isolated(node: FarmNode, seconds: float) -> None:
    """Advance the clock while the agent is alive and no store answers."""
    end = node.loop.time + seconds
    while node.loop.time < end:
        node.guard.agent_seen_at = node.loop.time
        node.loop.advance(0.1)


@pytest.mark.parametrize("policy", ["safe", "alone-allowed"])
def test_surviving_node_keeps_its_buckets_and_takes_all_if_policy_allows(policy: str) -> None:
    node = two_node_farm(policy)
    advance_isolated(node, (ISOLATION_TTLS - 2) * TIMING.ttl)
    assert node.open_buckets == LOW
    advance_isolated(node, 4 * TIMING.ttl)
    assert node.open_buckets == (LOW if policy == "safe" else ALL_BUCKETS)
    assert node.address_filter.held[INSTANCE]


def test_override_opens_all_buckets_until_leader_answers() -> None:
    node = two_node_farm("safe")
    with pytest.raises(Refused, match=pattern("lease.quorum_exists")):
        node.guard.start_override("web", 2, "by root")
    advance_isolated(node, 2 * TIMING.ttl)
    assert node.guard.start_override("web", 2, "by root") == 1
    advance_isolated(node, 1.2)
    assert node.open_buckets == ALL_BUCKETS
    assert node.reported == (ALL_BUCKETS, 0, True)
    node.grant_buckets(LOW, LOW, ("web", 1, 7))
    advance_isolated(node, 1.2)
    assert node.open_buckets == LOW


def test_guard_restarted_without_leader_keeps_open_buckets() -> None:
    previous = two_node_farm("safe")
    advance_isolated(previous, 2 * TIMING.ttl)
    restarted = FarmNode(
        previous.state_file.saved, {INSTANCE: 0.5, "web": 0.5}, disk=FakeFileWriter(), tokens=previous.holder.tokens()
    )
    restarted.farm_filter.open = dict(previous.farm_filter.open)
    restarted.guard.start()
    assert restarted.open_buckets == LOW
    assert restarted.reported == (LOW, 0, True), "a new leader receives this report first"


# ---------------------------------------------------------------------- three nodes without a quorum


def test_override_opens_all_buckets_after_earlier_leases_have_expired(node: FarmNode) -> None:
    node.grant_buckets(LOW)
    node.machine.unkillable.clear()
    advance_isolated(node, 2 * TIMING.ttl)
    assert node.state_file.saved.released_epochs == {INSTANCE: 1}, "its lease has ended"
    for group, entry in ((INSTANCE, VIP), ("web", RelayEntry("eth0", VIP.address, "vip"))):
        epoch = node.guard.start_override(group, 2, "by root")
        node.guard.plan(Plan(group, epoch, 7, (entry,)))
        if group == INSTANCE:
            node.guard.set_ready(INSTANCE, epoch, ready=True)
    assert node.open_buckets == 0
    advance_isolated(node, 3 * TIMING.ttl)
    assert node.guard.permit_state("web", 2) == "permitted"
    assert node.open_buckets == ALL_BUCKETS
