"""The arbiter disk of a two-node cluster: its layout, and the loop that writes and reads it.

The disk has two areas for the node whose name sorts first, followed by two for the other node. Writes alternate between
a node's areas, so a write that a power failure interrupts leaves the previous block intact. An area holds a header
(magic, length, checksum) and then the cluster ID and the block as JSON. An area of zeros is unused. Any other content
belongs to something else and is refused.

All I/O bypasses the page cache (O_DIRECT, O_DSYNC), because the other machine must see it. If the disk hangs, the guard
continues without it.
"""

import errno
import json
import math
import mmap
import os
import struct
import zlib
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from hasys.config import NodeConfig
from hasys.config.arbiter import DISK
from hasys.guard.event_loop import EventLoop, Timer
from hasys.guard.worker_thread import WorkerThread
from hasys.lease.arbiter_locks import ROUNDS_PER_LIFETIME, ArbiterLocks
from hasys.lease.disk_lock import ClaimBlock, DiskRound, LockClaim
from hasys.lease.holder_actions import Effect
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.node_fault import NodeFault
from hasys.model.value_class import value_class

AREA_BYTES = 32 * 1024
"""The size of one area, which is a multiple of every block size."""
AREA_COUNT = 4
MIN_DISK_BYTES = AREA_BYTES * AREA_COUNT
"""The minimum size of the disk."""
_HEADER = struct.Struct(">8sII")
_MAGIC = b"hasysarb"


@value_class
class ArbiterSlot:
    """Identifies the disk and assigns its areas to the two nodes. Both nodes must agree on these values."""

    path: Path
    cluster: str
    """The cluster ID. A disk that belongs to another cluster is refused."""
    node: str
    peer: str

    def area_offsets(self, node: str) -> tuple[int, int]:
        """Return the byte offsets of the two areas of the arbiter disk to which a node writes alternately."""
        first = 2 * sorted((self.node, self.peer)).index(node)
        return first * AREA_BYTES, (first + 1) * AREA_BYTES


def slot_from_config(config: NodeConfig) -> ArbiterSlot | None:
    """Return this node's arbiter slot, or None if the cluster has no arbiter disk."""
    if config.arbiter is None or config.arbiter.kind != DISK:
        return None
    peer = next(m.name for m in config.members if m.name != config.name)
    return ArbiterSlot(Path(config.arbiter.path), config.cluster_id, config.name, peer)


class ArbiterDevice:
    """The open arbiter disk.

    The constructor and every method can block for as long as the disk does, and raise ``OSError`` or ``Refused``.
    """

    def __init__(self, slot: ArbiterSlot) -> None:
        self._slot = slot
        self._buffer = mmap.mmap(-1, AREA_BYTES)  # page-aligned, as O_DIRECT requires
        try:
            self._fd = os.open(slot.path, os.O_RDWR | os.O_DIRECT | os.O_DSYNC | os.O_CLOEXEC)
        except OSError as e:
            reason = (
                msg("arbiter_disk.no_direct_io", "lacks direct I/O; use a block device")
                if e.errno == errno.EINVAL
                else e.strerror
            )
            raise Refused(concat(slot.path, ": ", reason)) from None

    def close(self) -> None:
        os.close(self._fd)

    def write(self, block: ClaimBlock) -> None:
        """Write a node's block of lock claims to the arbiter disk.

        On return, it is durable and visible to every later read from any machine.
        """
        data = encode(self._slot.cluster, block)
        self._buffer[:] = data.ljust(AREA_BYTES, b"\0")
        offset = self._slot.area_offsets(block.node)[block.seq % 2]
        if os.pwritev(self._fd, [self._buffer], offset) != AREA_BYTES:
            raise OSError(5, msg("arbiter_disk.short_write", "the disk wrote only part of a block"))

    def read(self, node: str) -> ClaimBlock | None:
        """Return a node's newest intact block of lock claims, or None if the node has never written one."""
        blocks: list[ClaimBlock] = []
        torn = 0
        for offset in self._slot.area_offsets(node):
            if os.preadv(self._fd, [self._buffer], offset) != AREA_BYTES:
                raise Refused(
                    msg(
                        "arbiter_disk.too_small",
                        "{path}: smaller than {count} bytes",
                        path=self._slot.path,
                        count=MIN_DISK_BYTES,
                    )
                )
            try:
                block = decode(self._slot, bytes(self._buffer))
            except TornWrite:
                torn += 1
                continue
            if block is None:
                continue
            if block.node != node:
                raise Refused(
                    msg(
                        "arbiter_disk.wrong_area",
                        "{path}: invalid block: {found} in {node}'s area",
                        path=self._slot.path,
                        found=block.node,
                        node=node,
                    )
                )
            blocks.append(block)
        if torn == len(self._slot.area_offsets(node)):
            raise Refused(
                msg(
                    "arbiter_disk.damaged",
                    "{path}: both areas of {node} are damaged; {advice}",
                    path=self._slot.path,
                    node=node,
                    advice=wipe_instructions(self._slot.path),
                )
            )
        return max(blocks, key=lambda b: b.seq, default=None)


class TornWrite(Exception):
    """A power failure interrupted the write of an area."""


def wipe_instructions(path: Path) -> str:
    """Return the instructions for erasing the disk, which is safe only while both nodes are stopped."""
    return msg(
        "arbiter_disk.wipe_advice",
        "stop both nodes, then: dd if=/dev/zero of={path} bs={size} count={count} conv=fsync,notrunc",
        path=shell_word(path),
        size=AREA_BYTES,
        count=AREA_COUNT,
    )


def block_to_json(block: ClaimBlock) -> list[Any]:
    claims = {g: [c.ballot, c.owned, *([True] if c.standalone else [])] for g, c in block.claims.items()}
    optional: list[Any] = [block.key_generation] if block.key_generation else []
    if block.fault or block.accepted or block.yielded:  # Only from cluster level 30 on.
        optional = [block.key_generation, block.fault.value, sorted(block.accepted), sorted(block.yielded)]
    return [block.node, block.seq, block.max_ballot, block.lifetime, claims, *optional]


def block_from_json(fields: Sequence[Any]) -> ClaimBlock:
    """Reverse :func:`block_to_json`. Malformed fields raise one of the errors that :func:`decode_area` catches."""
    node, seq, max_ballot, lifetime, claims, *optional = fields
    parsed = {
        str(g): LockClaim(_parse_counter(b), bool(owned), bool(standalone))
        for g, (b, owned, *standalone) in claims.items()
    }
    block = ClaimBlock(
        str(node),
        _parse_counter(seq),
        _parse_counter(max_ballot),
        float(lifetime),
        parsed,
        _parse_counter(optional[0]) if optional else 0,
    )
    if optional[1:]:
        fault, accepted, yielded = optional[1:]
        block = replace(
            block, fault=NodeFault(fault), accepted=frozenset(map(str, accepted)), yielded=frozenset(map(str, yielded))
        )
    if not 0 <= block.lifetime < math.inf or not all(text.isprintable() for text in (block.node, *parsed)):
        raise ValueError(msg("arbiter_disk.invalid_block_field", "invalid lifetime or name"))
    return block


def encode(cluster: str, block: ClaimBlock) -> bytes:
    """Encode a node's lock claims for one area of the arbiter disk. Raise ``Refused`` if they do not fit."""
    content = json.dumps([cluster, *block_to_json(block)]).encode()
    if _HEADER.size + len(content) > AREA_BYTES:
        raise Refused(
            msg(
                "arbiter_disk.too_many_groups", "{count} groups do not fit on the arbiter disk", count=len(block.claims)
            )
        )
    return _HEADER.pack(_MAGIC, len(content), zlib.crc32(content)) + content


def decode(slot: ArbiterSlot, area: bytes) -> ClaimBlock | None:
    """Return the block of lock claims in an area of the arbiter disk, or None if it has never been written.

    Raise :class:`TornWrite` for a bad checksum, and ``Refused`` for content that is not this cluster's.
    """
    return decode_area(area, slot.cluster, str(slot.path), wipe_instructions(slot.path))


def decode_area(area: bytes, cluster: str, name: str, advice: str) -> ClaimBlock | None:
    """Do the work of :func:`decode`. An error contains the storage's ``name``, and ``advice`` on how to erase it."""
    magic, length, checksum = _HEADER.unpack_from(area)
    if magic != _MAGIC:
        if not any(area):
            return None
        raise Refused(
            msg(
                "arbiter_disk.other_data",
                "{path}: contains other data; to erase it, {advice}",
                path=name,
                advice=advice,
            )
        )
    content = area[_HEADER.size : _HEADER.size + length]
    if zlib.crc32(content) != checksum:
        raise TornWrite
    try:
        found_cluster, *fields = json.loads(content)
        block = block_from_json(fields)
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError) as e:
        raise Refused(msg("arbiter_disk.invalid_block", "{path}: invalid block: {error}", path=name, error=e)) from None
    if found_cluster != cluster:
        raise Refused(
            msg(
                "arbiter_disk.other_cluster",
                "{path}: belongs to another cluster; to erase it, {advice}",
                path=name,
                advice=advice,
            )
        )
    return block


def _parse_counter(value: Any) -> int:
    """Return a counter that still has room to grow. Raise ``ValueError`` or ``TypeError`` for any other value."""
    if not 0 <= value < 1 << 63:
        raise ValueError(msg("arbiter_disk.invalid_counter", "counter out of range"))
    return int(value)


class DiskRoundRunner:
    """Writes this node's lock claims to the arbiter disk and reads those of both nodes, once per call.

    Such a round may hang. The runner opens the disk on first use and again after an error.
    """

    def __init__(self, slot: ArbiterSlot, clock: Callable[[], float]) -> None:
        self._slot, self._clock = slot, clock
        self._device: ArbiterDevice | None = None

    def __call__(self, block: ClaimBlock | None) -> DiskRound | Refused:
        """Write this node's block of lock claims, if given, and read both nodes' blocks from the arbiter disk.

        Return an error instead of raising it.
        """
        try:
            return self._run_round(block)
        except (OSError, Refused) as e:
            self.close()
            return e if isinstance(e, Refused) else Refused(concat(self._slot.path, ": ", e.strerror))

    def close(self) -> None:
        device, self._device = self._device, None  # Never reuse the descriptor, even if closing it fails.
        if device is not None:
            device.close()

    def _run_round(self, block: ClaimBlock | None) -> DiskRound:
        if self._device is None:
            self._device = ArbiterDevice(self._slot)
        if block is not None:
            self._device.write(block)
        read_started = self._clock()
        return DiskRound(block, read_started, self._device.read(self._slot.node), self._device.read(self._slot.peer))


type ArbiterWorker = WorkerThread[ClaimBlock | None, DiskRound | Refused]
"""A worker that writes the block, if there is one, reads both blocks, and then calls back.

A fence device could implement the same interface.
"""


def start_worker(slot: ArbiterSlot, loop: EventLoop, clock: Callable[[], float]) -> ArbiterWorker:
    return WorkerThread(
        "arbiter", loop, DiskRoundRunner(slot, clock), lambda error: Refused(concat(slot.path, ": ", repr(error)))
    )


class Arbiter:
    """Repeatedly writes and reads the group locks on the arbiter disk, for as long as the guard runs.

    One write and the reads that follow it are called a round.

    It runs in the guard's thread and passes the effects of each round to ``on_effects``.
    """

    def __init__(
        self, locks: ArbiterLocks, worker: ArbiterWorker, loop: EventLoop, on_effects: Callable[[list[Effect]], None]
    ) -> None:
        self.locks, self._worker, self._loop, self._on_effects = locks, worker, loop, on_effects
        self.error = ""
        """Why the arbiter is unusable, or "" if it works."""
        self._round_started = 0.0
        self._next_round: Timer | None = None
        """The timer of the next round, or None while a round is in progress."""
        self._is_round_urgent = False
        self._peer_unseen_since: float | None = None
        self._is_stopped = False

    def start(self) -> None:
        self._start_round()
        self._loop.call_at(self._round_started + self._round_interval, self._report_overdue_round)

    def stop(self) -> None:
        """Withdraw all claims and stop using the arbiter, because the node has left the policy."""
        self._is_stopped = True
        if (block := self.locks.claim_table.next_claims_to_write()) is not None:
            self._worker.submit(replace(block, claims={}), lambda _: None)
        self._worker.close()

    @property
    def arming_obstacle(self) -> str:
        """Why takeovers cannot rely on this arbiter yet, or ""."""
        table = self.locks.claim_table
        # A peer that returns to other storage sees no block of this node there, and so takes nothing over.
        is_shared = self.locks.up_to_date or self.locks.holder.is_peer_off
        if self.error or (is_shared and all(map(table.is_lock_held, self.locks.holder.tokens()))):
            return self.error
        return msg("arbiter_disk.peer_not_seen", "arbiter: the other node's writes have not appeared there")

    def to_json(self) -> dict[str, Any]:
        """Return the status: this node's claims, and whether it is up to date enough to take anything over."""
        table = self.locks.claim_table
        return {
            "trouble": self.error,
            "met": self.locks.up_to_date,
            "locks": {group: "owned" if claim.owned else "claimed" for group, claim in table.claims.items()},
            "others": sorted(table.peer.claims) if table.peer is not None else [],
            "peer_locks": sorted(g for g, claim in table.peer.claims.items() if claim.owned) if table.peer else [],
            "peer_standalone": sorted(filter(table.is_peer_standalone, table.peer.claims if table.peer else ())),
        }

    def set_standalone(self, group: str, standalone: bool) -> bool:
        """Set whether this node continues without the peer's replica of a group, using the arbiter disk.

        Return the result of :meth:`hasys.lease.arbiter_locks.ArbiterLocks.set_standalone`.

        Raise ``Refused`` if the flag is not on the disk yet and the arbiter is unusable.
        """
        if standalone != self.locks.claim_table.is_standalone(group):
            self._hasten_next_round()  # Clients wait for a set flag, and the peer's takeover for a cleared one.
        published = self.locks.set_standalone(group, standalone)
        if self.error and not published:
            raise Refused(self.error)
        return published

    @property
    def _round_interval(self) -> float:
        return self.locks.claim_table.lifetime / ROUNDS_PER_LIFETIME

    def _hasten_next_round(self) -> None:
        self._is_round_urgent = True
        if self._next_round is not None:
            self._next_round.cancel()
            self._schedule_round()

    def _schedule_round(self) -> None:
        pause = 0.0 if self._is_round_urgent else self._round_interval
        self._next_round = self._loop.call_at(max(self._loop.now(), self._round_started + pause), self._start_round)

    def _report_overdue_round(self) -> None:
        """Report a write and read of the arbiter disk (a round) that does not finish.

        The next round starts only after that one has finished.
        """
        if self._is_stopped:
            return
        now = self._loop.now()
        if now - self._round_started > self.locks.claim_table.lifetime:
            self.error = msg("arbiter_disk.not_responding", "arbiter: the storage is not responding")
        self._loop.call_at(now + self._round_interval, self._report_overdue_round)

    def _on_round_done(self, result: DiskRound | Refused) -> None:
        if isinstance(result, Refused):
            self.error = msg("arbiter_disk.error", "arbiter: {error}", error=result)
        else:
            self.error = ""
            self._on_effects(self.locks.on_round(result, self._loop.now()))
            self._track_peer_visibility(self._loop.now())
        self._schedule_round()

    def _track_peer_visibility(self, now: float) -> None:
        if self.locks.up_to_date or not self.locks.holder.lease_status(now)[0]:
            self._peer_unseen_since = None
        elif self._peer_unseen_since is None:
            self._peer_unseen_since = now

    @property
    def problem(self) -> str:
        """Why this node could not take a group over with this arbiter, or "". The status shows it."""
        since = self._peer_unseen_since
        if self.error or since is None or self._loop.now() - since < self.locks.claim_table.lifetime:
            return self.error
        return msg("arbiter_disk.peer_not_seen", "arbiter: the other node's writes have not appeared there")

    def _start_round(self) -> None:
        if self._is_stopped:
            return
        self._round_started, self._next_round, self._is_round_urgent = self._loop.now(), None, False
        self._worker.submit(self.locks.next_claims_to_write(self._round_started), self._on_round_done)
