"""Test the arbiter disk of a two-node cluster: its contents, what is refused, and how the guard uses it."""

import os
import random
import re
import struct
import time
import zlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.guard.arbiter_disk import (
    AREA_BYTES,
    AREA_COUNT,
    MIN_DISK_BYTES,
    ArbiterDevice,
    ArbiterSlot,
    TornWrite,
    decode,
    encode,
    start_worker,
)
from hasys.guard.event_loop import EventLoop
from hasys.guard.fence_plan_entries import AddressEntry
from hasys.guard.protocol import Plan, StandbyGroup
from hasys.guard.state_file import AgentProcess, PersistentState
from hasys.lease.disk_lock import ClaimBlock, ClaimTable, DiskRound, LockClaim
from hasys.lease.group_hold_rules import LOCK_LIFETIME_TTLS
from hasys.model.errors import Refused
from hasys.model.timing import add_clock_drift_margin
from tests.proofs import proves
from tests.support.guard.fakes import TIMING, GuardHarness
from tests.support.guard.token_harness import DeferredWriter
from tests.support.messages import english, pattern

SLOT = ArbiterSlot(Path("/nowhere"), "id-1", "n1", "n2")
BLOCK = ClaimBlock("n1", 3, 7, 5.0, {"web": LockClaim(7, owned=True), "db": LockClaim(6)})
IP = AddressEntry("eth0", "10.77.0.100", "web-ip")
LOCK_LIFETIME_SECONDS = LOCK_LIFETIME_TTLS * TIMING.ttl


# ---------------------------------------------------------------------- disk format


@pytest.fixture
def slot(tmp_path: Path) -> ArbiterSlot:
    path = tmp_path / "disk"
    path.write_bytes(bytes(MIN_DISK_BYTES))
    return replace(SLOT, path=path)


def test_each_node_writes_its_own_area_and_peer_reads_it(slot: ArbiterSlot) -> None:
    local, peer = ArbiterDevice(slot), ArbiterDevice(replace(slot, node="n2", peer="n1"))
    assert local.read("n1") is None
    local.write(BLOCK)
    assert peer.read("n1") == BLOCK
    assert peer.read("n2") is None
    peer.write(replace(BLOCK, node="n2", seq=1))
    assert local.read("n1") == BLOCK
    local.write(replace(BLOCK, seq=4, claims={}))
    assert peer.read("n1") == replace(BLOCK, seq=4, claims={})


def test_torn_write_leaves_previous_block_readable(slot: ArbiterSlot) -> None:
    device = ArbiterDevice(slot)
    device.write(BLOCK)
    device.write(replace(BLOCK, seq=4))
    with slot.path.open("r+b") as raw:
        raw.seek(slot.area_offsets("n1")[0] + 40)
        raw.write(b"\0" * 16)
        os.fsync(raw.fileno())
    assert device.read("n1") == BLOCK


def test_foreign_or_unusable_disk_is_refused_with_instructions(slot: ArbiterSlot) -> None:
    ArbiterDevice(slot).write(BLOCK)
    with pytest.raises(
        Refused, match=pattern("arbiter_disk.other_cluster", advice=re.compile(pattern("arbiter_disk.wipe_advice")))
    ):
        ArbiterDevice(replace(slot, cluster="id-2")).read("n1")
    slot.path.write_bytes(b"ext4" * (MIN_DISK_BYTES // 4))
    with pytest.raises(Refused, match=pattern("arbiter_disk.other_data")):
        ArbiterDevice(slot).read("n1")
    slot.path.write_bytes(bytes(AREA_BYTES))
    with pytest.raises(Refused, match=pattern("arbiter_disk.too_small", count=AREA_BYTES * AREA_COUNT)):
        ArbiterDevice(slot).read("n2")
    with pytest.raises(Refused, match="No such file"):
        ArbiterDevice(replace(slot, path=slot.path.with_name("gone")))


def encode_area(content: str) -> bytes:
    """Return a disk area that holds ``content`` with a valid checksum."""
    data = content.encode()
    return (struct.pack(">8sII", b"hasysarb", len(data), zlib.crc32(data)) + data).ljust(AREA_BYTES, b"\0")


@proves("T62")
@pytest.mark.parametrize(
    "content",
    [
        "[" * 30_000,
        '["id-1", "n1", 1e400, 1, 1.5, {}]',
        '["id-1", "n1", 1, -1, 1.5, {}]',
        f'["id-1", "n1", 1, {"9" * 4000}, 1.5, {{}}]',
        '["id-1", "n1", 1, 1, NaN, {}]',
        '["id-1", "n1", 1, 1, 1e400, {}]',
        f'["id-1", "n1", 1, 1, {"9" * 400}, {{}}]',
        '["id-1", "n1", 1, 1, -1.5, {}]',
        '["id-1", "n1", 1, 1, 1.5, {"web": [1e400, true]}]',
        '["id-1", "n1", 1, 1, 1.5, {"web": [[], true]}]',
        '["id-1", "n1", 1, 1, 1.5, {"\\ud800": [1, true]}]',
        '["id-1", "n3", 1, 1, 1.5, {}]',
        '["id-1", "n2", 1, 1, 1.5, {}]',
    ],
)
def test_invalid_block_is_refused_despite_valid_checksum(slot: ArbiterSlot, content: str) -> None:
    device = ArbiterDevice(slot)
    with slot.path.open("r+b") as raw:
        raw.write(encode_area(content))
        os.fsync(raw.fileno())
    with pytest.raises(Refused, match=pattern("arbiter_disk.invalid_block")):
        device.read("n1")


def test_oversized_block_is_refused_and_not_written(slot: ArbiterSlot) -> None:
    device = ArbiterDevice(slot)
    device.write(BLOCK)
    claims = {f"group-with-a-long-name-{i:039d}": LockClaim(i) for i in range(500)}
    with pytest.raises(Refused, match=pattern("arbiter_disk.too_many_groups", count=500)):
        device.write(replace(BLOCK, seq=4, claims=claims))
    assert device.read("n1") == BLOCK


def test_worker_writes_before_reading_and_reports_errors_with_path(slot: ArbiterSlot) -> None:
    loop = EventLoop(time.monotonic)
    worker, results = start_worker(slot, loop, time.monotonic), list[DiskRound | Refused]()
    worker.submit(None, results.append)
    loop.run_once()
    worker.submit(BLOCK, results.append)
    loop.run_once()
    first, second = results
    assert isinstance(first, DiskRound)
    assert isinstance(second, DiskRound)
    assert (first.written, first.own, second.written, second.own, second.peer) == (None, None, BLOCK, BLOCK, None)
    slot.path.unlink()
    broken = start_worker(slot, loop, time.monotonic)
    broken.submit(None, results.append)
    loop.run_once()
    assert isinstance(results[-1], Refused)
    assert str(results[-1]) == f"{slot.path}: No such file or directory"


# ---------------------------------------------------------------------- claim table


def peer_block(seq: int, **claims: LockClaim) -> ClaimBlock:
    return ClaimBlock("n2", seq, max((c.ballot for c in claims.values()), default=0), 5.0, claims)


def run_round(table: ClaimTable, now: float, peer: ClaimBlock | None) -> list[str]:
    """Simulate one disk round that reads ``peer`` as the peer's block, and return the groups whose claims were lost."""
    written = table.next_claims_to_write()
    return table.on_round(DiskRound(written, now, written, peer), now)


@pytest.fixture
def claim_table() -> ClaimTable:
    table = ClaimTable("n1", 5.0)
    table.on_round(DiskRound(None, 0.0, None, peer_block(1, web=LockClaim(4, owned=True))), 0.0)
    return table


def test_contested_claim_waits_for_lock_lifetime_and_overrun_with_drift(claim_table: ClaimTable) -> None:
    claim_table.claim("web", 2.0)
    assert claim_table.claims["web"].ballot == 5
    unchanged = peer_block(1, web=LockClaim(4, owned=True))
    run_round(claim_table, 10.0, unchanged)
    run_round(claim_table, 10.0 + add_clock_drift_margin(7.0) - 0.01, unchanged)
    assert not claim_table.is_lock_held("web")
    run_round(claim_table, 10.0 + add_clock_drift_margin(7.0), unchanged)
    assert claim_table.is_lock_held("web")
    assert claim_table.valid_until("web") == 10.0 + add_clock_drift_margin(7.0) + 5.0


def test_claim_is_owned_immediately_when_peer_has_no_claim(claim_table: ClaimTable) -> None:
    claim_table.claim("web")
    run_round(claim_table, 1.0, peer_block(1, web=LockClaim(4, owned=True)))
    assert not claim_table.is_lock_held("web")
    run_round(claim_table, 2.0, peer_block(2))
    assert claim_table.is_lock_held("web")


@pytest.mark.parametrize(("ballot", "lost"), [(4, False), (5, True), (6, True)])
def test_higher_ballot_wins_and_node_name_breaks_ties(claim_table: ClaimTable, ballot: int, lost: bool) -> None:
    claim_table.claim("web")
    assert run_round(claim_table, 1.0, peer_block(2, web=LockClaim(ballot))) == (["web"] if lost else [])
    assert ("web" in claim_table.claims) is not lost


def test_all_claims_end_when_own_block_does_not_read_back(claim_table: ClaimTable) -> None:
    claim_table.claim("db")
    run_round(claim_table, 1.0, peer_block(1))
    assert claim_table.is_lock_held("db")
    written = claim_table.next_claims_to_write()
    assert claim_table.on_round(DiskRound(written, 2.0, None, peer_block(1)), 2.0) == []
    assert not claim_table.claims
    assert claim_table.valid_until("db") < 0
    assert claim_table.next_claims_to_write() is None, "the block is read again first"


def test_restarted_guard_keeps_owned_claims_and_restarts_pending_ones() -> None:
    table = ClaimTable("n1", 5.0)
    table.on_round(DiskRound(None, 0.0, BLOCK, peer_block(9, db=LockClaim(11))), 0.0)
    assert dict(table.claims) == {"web": LockClaim(7, owned=True)}
    table.claim("db")
    assert table.claims["db"].ballot == 12


# ---------------------------------------------------------------------- guard


class FakeArbiterWorker:
    """An arbiter disk whose rounds complete only when the test calls :meth:`complete`."""

    def __init__(self) -> None:
        self.blocks: dict[str, ClaimBlock] = {}
        self.pending: list[tuple[ClaimBlock | None, Callable[[DiskRound | Refused], None]]] = []
        self.broken = self.wiped = False

    def submit(self, block: ClaimBlock | None, on_done: Callable[[DiskRound | Refused], None]) -> None:
        self.pending.append((block, on_done))

    def complete(self, now: float) -> None:
        pending, self.pending = self.pending, []
        for block, on_done in pending:
            if self.broken:
                on_done(Refused("/dev/sdx: Input/output error"))
                continue
            if block is not None:
                self.blocks[block.node] = block
            if self.wiped:
                self.blocks.clear()
                self.wiped = False
            on_done(DiskRound(block, now, self.blocks.get("n1"), self.blocks.get("n2")))


class ArbiterHarness(GuardHarness):
    """A guard with a fake arbiter disk."""

    def __init__(self, tokens: Mapping[str, int] | None = None) -> None:
        self.arbiter_disk = FakeArbiterWorker()
        super().__init__(
            PersistentState(agent=AgentProcess(7, 99, "/cg/agent")),
            disk=DeferredWriter(),
            tokens=tokens,
            arbiter=self.arbiter_disk,
        )
        self.guard.start()
        self.guard.agent_connected = True
        self.guard.networks = ()

    def run_for(self, seconds: float, *, leader: bool, peer: bool, **groups: tuple[int, int]) -> None:
        """Advance the clock. ``leader`` is whether a leader grants, and ``peer`` whether the peer updates its block."""
        end = self.loop.time + seconds
        while self.loop.time < end:
            self.guard.agent_seen_at = self.loop.time
            self.loop.advance(0.02)
            if peer:
                before = self.arbiter_disk.blocks.get("n2", peer_block(0))
                self.arbiter_disk.blocks["n2"] = replace(before, seq=before.seq + 1)
            self.arbiter_disk.complete(self.loop.time)
            if leader:
                self.grant(**groups)


@pytest.fixture
def active() -> ArbiterHarness:
    harness = ArbiterHarness()
    assert harness.guard.plan(Plan("web", 5, 7, (IP,))) == "pending"
    harness.run_for(2.0, leader=True, peer=True, web=(5, 7))
    return harness


@pytest.fixture
def standby() -> ArbiterHarness:
    """Return a node whose peer holds ``web`` and its lock."""
    harness = ArbiterHarness()
    harness.arbiter_disk.blocks["n2"] = peer_block(1, web=LockClaim(3, owned=True))
    harness.guard.takeover.standbys = {"web": StandbyGroup(9)}
    harness.run_for(2.0, leader=True, peer=True)
    return harness


def test_lock_holder_continues_without_leader_and_reports_its_claims(active: ArbiterHarness) -> None:
    active.run_for(3 * LOCK_LIFETIME_SECONDS, leader=False, peer=False)
    assert active.guard.permit_state("web", 5) == "permitted"
    assert active.address_filter.until["web"] > active.loop.time
    assert dict(active.sockets.sent[-1].retained or ()) == {"web": 5}
    assert active.sockets.sent[-1].policy == "arbiter"


def test_group_stops_with_reason_when_leader_and_disk_are_lost(active: ArbiterHarness) -> None:
    active.arbiter_disk.broken = True
    active.run_for(LOCK_LIFETIME_SECONDS + 1.0, leader=False, peer=False)
    assert active.address_filter.held == {}
    assert active.guard.health().message == "arbiter: /dev/sdx: Input/output error"


@proves("arbiter-9")
@pytest.mark.parametrize("is_taken_over", [False, True])
def test_lone_node_resumes_when_disk_returns_unless_peer_took_over(active: ArbiterHarness, is_taken_over: bool) -> None:
    active.arbiter_disk.broken = True
    active.run_for(3 * LOCK_LIFETIME_SECONDS, leader=False, peer=False)
    active.guard.release("web", 5)
    if is_taken_over:
        active.arbiter_disk.blocks["n2"] = peer_block(99, web=LockClaim(50, owned=True))
    active.arbiter_disk.broken = False
    active.run_for(LOCK_LIFETIME_SECONDS, leader=False, peer=False)
    active.arbiter_disk.blocks["n2"] = peer_block(100)
    active.run_for(3 * LOCK_LIFETIME_SECONDS, leader=False, peer=False)
    epochs = {group: override.epoch for group, override in active.guard.persistent_state.overrides.items()}
    assert epochs == ({} if is_taken_over else {"web": 6})


def test_changed_standalone_flag_is_written_without_waiting_for_next_round(active: ArbiterHarness) -> None:
    assert active.guard.arbiter is not None
    for standalone in (True, False):
        active.guard.arbiter.set_standalone("web", standalone)
        active.run_for(0.03, leader=True, peer=True, web=(5, 7))
        assert active.arbiter_disk.blocks["n1"].claims["web"].standalone is standalone


def test_no_takeover_after_storage_was_replaced_on_this_node_only(standby: ArbiterHarness) -> None:
    del standby.arbiter_disk.blocks["n2"]
    standby.run_for(2 * LOCK_LIFETIME_SECONDS, leader=True, peer=False)
    assert standby.guard.health().message == english("arbiter_disk.peer_not_seen")
    standby.run_for(6 * LOCK_LIFETIME_SECONDS, leader=False, peer=False)
    assert not standby.guard.persistent_state.overrides


@proves("arbiter-7")
def test_disk_failure_does_not_stop_group_while_leader_grants(active: ArbiterHarness) -> None:
    active.arbiter_disk.broken = True
    active.run_for(3 * LOCK_LIFETIME_SECONDS, leader=True, peer=True, web=(5, 7))
    assert active.guard.permit_state("web", 5) == "permitted"


def test_wiped_disk_is_rewritten_without_stopping_group_while_leader_grants(active: ArbiterHarness) -> None:
    active.arbiter_disk.wiped = True
    active.run_for(1.0, leader=True, peer=False, web=(5, 7))
    assert not active.arbiter_disk.wiped
    active.run_for(2.0, leader=True, peer=True, web=(5, 7))
    assert active.guard.permit_state("web", 5) == "permitted"
    assert active.events("revoked") == []
    assert active.arbiter_disk.blocks["n1"].claims["web"].owned


def test_group_stops_immediately_when_lock_is_lost(active: ArbiterHarness) -> None:
    active.run_for(0.5, leader=False, peer=False)
    active.arbiter_disk.blocks["n2"] = peer_block(99, web=LockClaim(50))
    active.run_for(LOCK_LIFETIME_SECONDS / 4, leader=False, peer=False)
    assert active.address_filter.held == {}
    assert not active.guard.persistent_state.up_to_date


def test_node_is_stale_after_losing_lock_even_while_earlier_grant_is_valid(
    active: ArbiterHarness,
) -> None:
    assert active.guard.arbiter is not None
    locks, now, own_block = active.guard.arbiter.locks, active.loop.time, active.arbiter_disk.blocks["n1"]
    assert locks.up_to_date
    for seq in (99, 100):
        now += 0.05
        locks.on_round(DiskRound(own_block, now, own_block, peer_block(seq, web=LockClaim(50))), now)
        assert active.holder.lease_status(now)[0], "it still runs"
        assert not locks.up_to_date


def test_takeover_starts_after_peer_block_stalls_and_claim_has_waited(standby: ArbiterHarness) -> None:
    assert standby.guard.persistent_state.up_to_date
    standby.run_for(LOCK_LIFETIME_SECONDS + 1.5, leader=False, peer=False)
    assert "web" in standby.arbiter_disk.blocks["n1"].claims
    assert dict(standby.sockets.sent[-1].retained or ()) == {"web": 0}
    standby.run_for(add_clock_drift_margin(LOCK_LIFETIME_SECONDS + TIMING.ttl) - 1.5, leader=False, peer=False)
    assert not standby.guard.persistent_state.overrides
    standby.run_for(3.0, leader=False, peer=False)
    override = standby.guard.persistent_state.overrides["web"]
    assert override.by_policy
    standby.guard.plan(Plan("web", override.epoch, 1, (IP,)))
    standby.run_for(0.2, leader=False, peer=False)
    assert standby.guard.permit_state("web", override.epoch) == "permitted"
    standby.arbiter_disk.broken = True
    standby.run_for(LOCK_LIFETIME_SECONDS + 1.0, leader=False, peer=False)
    assert standby.address_filter.held == {}, "an override based on the lock ends with the lock"


def test_node_never_takes_over_after_peer_continued_without_leader(standby: ArbiterHarness) -> None:
    """The peer kept updating its block, so this node's state is stale."""
    standby.run_for(3 * LOCK_LIFETIME_SECONDS, leader=False, peer=True)
    assert not standby.guard.persistent_state.up_to_date
    standby.run_for(6 * LOCK_LIFETIME_SECONDS, leader=False, peer=False)
    assert not standby.guard.persistent_state.overrides
    assert standby.arbiter_disk.blocks["n1"].claims == {}


def test_standby_is_not_ready_while_the_peer_writes_alone(standby: ArbiterHarness) -> None:
    assert standby.guard.takeover.ready_groups(standby.loop.time) == ("web",)
    standby.arbiter_disk.blocks["n2"] = peer_block(1000, web=LockClaim(3, owned=True, standalone=True))
    standby.run_for(2.0, leader=True, peer=True)
    assert standby.guard.takeover.ready_groups(standby.loop.time) == ()


def test_no_takeover_when_peer_was_never_seen_on_disk() -> None:
    """If the two nodes were configured with different disks, each would appear to be alone on its own."""
    harness = ArbiterHarness()
    harness.guard.takeover.standbys = {"web": StandbyGroup(9)}
    harness.run_for(2.0, leader=True, peer=False)
    harness.run_for(6 * LOCK_LIFETIME_SECONDS, leader=False, peer=False)
    assert not harness.guard.persistent_state.overrides


def test_takeover_waits_for_unmount_that_outlives_lock(standby: ArbiterHarness) -> None:
    standby.guard.takeover.standbys = {"web": StandbyGroup(9, outlives=30.0)}
    standby.run_for(
        LOCK_LIFETIME_SECONDS + add_clock_drift_margin(LOCK_LIFETIME_SECONDS + TIMING.ttl) + 10.0,
        leader=False,
        peer=False,
    )
    assert not standby.guard.persistent_state.overrides
    standby.run_for(30.0, leader=False, peer=False)
    assert "web" in standby.guard.persistent_state.overrides


def test_cold_start_does_not_start_group_that_peer_claimed_later() -> None:
    harness = ArbiterHarness({"web": 5})
    harness.arbiter_disk.blocks = {"n1": replace(BLOCK, claims={}), "n2": peer_block(4, web=LockClaim(9, owned=True))}
    assert harness.guard.plan(Plan("web", 5, 7, (IP,))) == "pending"
    harness.run_for(6 * LOCK_LIFETIME_SECONDS, leader=False, peer=False)
    assert harness.address_filter.held == {}


def test_cold_start_starts_group_that_this_node_held_last() -> None:
    harness = ArbiterHarness({"web": 5})
    harness.arbiter_disk.blocks = {"n1": BLOCK, "n2": peer_block(4)}
    assert harness.guard.plan(Plan("web", 5, 7, (IP,))) == "pending"
    harness.run_for(LOCK_LIFETIME_SECONDS + 1.0, leader=False, peer=False)
    assert harness.address_filter.held == {"web": {IP.address}}


def test_forced_failover_may_acknowledge_writes_although_it_has_no_lock() -> None:
    harness = ArbiterHarness()
    harness.arbiter_disk.blocks["n2"] = peer_block(1, web=LockClaim(3, owned=True, standalone=True))
    harness.run_for(2.0, leader=False, peer=False)
    assert harness.guard.arbiter is not None
    assert not harness.guard.arbiter.set_standalone("web", True)
    harness.guard.start_override("web", 9, "n2 has no power")
    harness.run_for(2.0, leader=False, peer=False)
    assert harness.guard.arbiter.set_standalone("web", True)


def test_status_reports_locks_and_peer_contact(standby: ArbiterHarness) -> None:
    arbiter = standby.guard.arbiter
    assert arbiter is not None
    assert arbiter.to_json() == {
        "trouble": "",
        "met": True,
        "locks": {},
        "others": ["web"],
        "peer_locks": ["web"],
        "peer_standalone": [],
    }
    standby.run_for(LOCK_LIFETIME_SECONDS + 1.5, leader=False, peer=False)
    assert arbiter.to_json()["locks"] == {"web": "claimed"}


@pytest.mark.parametrize("seed", range(20))
def test_corrupted_area_decodes_as_block_or_is_refused_or_torn(seed: int) -> None:
    """The checksum is valid in most cases, because anything with access to the disk can write to it."""
    rng = random.Random(seed)
    encoded = encode(SLOT.cluster, BLOCK)
    for _ in range(50):
        content = bytearray(encoded[16:])
        for _ in range(rng.randint(1, 6)):
            content[rng.randrange(len(content))] = rng.randrange(256)
        area = struct.pack(">8sII", b"hasysarb", len(content), zlib.crc32(content)) + content
        area = area if rng.random() < 0.8 else area[: rng.randrange(16, len(area))]
        with suppress(TornWrite, Refused):
            block = decode(SLOT, bytes(area.ljust(AREA_BYTES, b"\0")))
            assert isinstance(block, ClaimBlock)


# ---------------------------------------------------------------------- key generations


def test_block_states_its_key_generation() -> None:
    block = replace(BLOCK, key_generation=2)
    assert decode(SLOT, encode(SLOT.cluster, block).ljust(AREA_BYTES, b"\0")) == block


@pytest.mark.parametrize("later", ["own", "peer"])
def test_replaced_machine_neither_writes_nor_adopts_the_claims_of_its_successor(later: str) -> None:
    table, blocks = ClaimTable("n1", 5.0), {"own": BLOCK, "peer": replace(BLOCK, node="n2", claims={})}
    blocks[later] = replace(blocks[later], key_generation=1)
    table.on_round(DiskRound(None, 0.0, **blocks), 0.0)
    assert table.is_superseded
    assert not table.claims
    assert table.next_claims_to_write() is None
    table.key_generation = 1
    table.on_round(DiskRound(None, 1.0, **blocks), 1.0)
    assert table.is_lock_held("web")
