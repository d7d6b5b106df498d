"""Append commands to the log in etcd. Commands that arrive together form one entry and one transaction."""

import asyncio
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Unavailable, Unknown
from hasys.store.etcd.client import QuotaExceeded
from hasys.store.etcd.election import Election
from hasys.store.etcd.keys import MAX_VALUE_BYTES, build_absence_check, build_entry_txns, pack_commands
from hasys.store.etcd.log_follower import TXN_TIMEOUT_SECONDS, EtcdLog
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.interfaces import ApplyResult
from hasys.store.log.proposals import OutcomeCallback
from hasys.store.raft.log import ProposalFailure


@dataclass(slots=True)
class PendingEntry:
    """A log entry that is being written: its commands, and one result callback for each command."""

    name: str = field(default_factory=lambda: secrets.token_hex(8))
    commands: list[bytes] = field(default_factory=list)
    callbacks: list[OutcomeCallback] = field(default_factory=list)
    size: int = 0
    settled: asyncio.Event = field(default_factory=asyncio.Event)


class Appender:
    """Collects proposals into log entries and writes them to etcd.

    It accepts proposals through the same interface as the Raft core. The engine calls :meth:`write` for each entry that
    :meth:`take_proposed_entries` returns.
    """

    def __init__(self, log: EtcdLog, leadership: Election) -> None:
        self._log, self._leadership = log, leadership
        self._queued: list[PendingEntry] = []
        self._in_flight: dict[str, PendingEntry] = {}

    def can_propose(self) -> bool:
        return self._leadership.has_leader(asyncio.get_running_loop().time())

    def propose(self, now: float, command: bytes, on_done: OutcomeCallback) -> None:
        if not self._queued or self._queued[-1].size + len(command) > MAX_VALUE_BYTES:
            self._queued.append(PendingEntry())
        last = self._queued[-1]
        last.commands.append(command)
        last.callbacks.append(on_done)
        last.size += len(command)

    def take_proposed_entries(self) -> list[PendingEntry]:
        """Return the entries that were proposed since the last call, and track them as in flight."""
        entries, self._queued = self._queued, []
        self._in_flight.update((pending.name, pending) for pending in entries)
        return entries

    def on_applied(self, name: str, results: Sequence[ApplyResult]) -> None:
        """Deliver the results of an applied entry. Entries that other members wrote are ignored."""
        if (pending := self._in_flight.pop(name, None)) is not None:
            pending.settled.set()
            for on_done, result in zip(pending.callbacks, results, strict=True):
                on_done(result)

    def stop(self) -> None:
        """Fail all entries in flight with an unknown outcome."""
        for pending in tuple(self._in_flight.values()):
            self._fail_pending_entry(
                pending,
                Unknown(msg("etcd_engine.stopping", "this member is stopping; the change may have been applied")),
            )

    async def write(self, pending: PendingEntry) -> None:
        """Write an entry, and return once each of its callbacks has received the outcome."""
        try:
            async with asyncio.timeout(TXN_TIMEOUT_SECONDS):
                await self._write_with_retries(pending)
        except TimeoutError:
            self._fail_pending_entry(
                pending,
                Unknown(
                    msg(
                        "etcd_engine.outcome_unknown",
                        "etcd did not report the outcome; the change may still be applied",
                    )
                ),
            )

    async def _write_with_retries(self, pending: PendingEntry) -> None:
        parts, final = build_entry_txns(
            self._log.keys, pending.name, pack_commands(pending.commands), self._log.snapshot_revision
        )
        maybe_written = False
        while not pending.settled.is_set():
            try:
                for txn in (*parts, final):  # the short timeout abandons a silent server early
                    response = await self._log.txn(txn, timeout=self._leadership.timing.leader_fallback)
            except HasysError as e:
                if not maybe_written and isinstance(e, QuotaExceeded):
                    await self._handle_quota_exceeded(pending, final, e)
                    return
                if not maybe_written and not isinstance(e, Unknown):
                    self._fail_pending_entry(pending, ProposalFailure.NOT_ACCEPTED if isinstance(e, Unavailable) else e)
                    return
                if maybe_written:
                    await asyncio.sleep(self._leadership.timing.heartbeat / 4)
                maybe_written = True  # retry; a duplicate write has no effect
            else:
                if not (response.succeeded or maybe_written):  # a snapshot was taken in between
                    self._fail_pending_entry(pending, ProposalFailure.NOT_ACCEPTED)
                await pending.settled.wait()

    async def _handle_quota_exceeded(self, pending: PendingEntry, write: pb.TxnRequest, error: QuotaExceeded) -> None:
        """Handle a write that etcd refused because it has reached its quota.

        The refusal is reported only if a read proves that the entry is absent. Otherwise, wait until the entry is
        applied.
        """
        try:
            timeout = self._leadership.timing.leader_fallback
            response = await self._log.txn(build_absence_check(write), timeout=timeout)
        except HasysError:
            self._fail_pending_entry(
                pending,
                Unknown(msg("etcd_engine.maybe_applied", t"{error}; the change may have been applied")),
            )
            return
        if response.succeeded:
            self._fail_pending_entry(pending, error)
        await pending.settled.wait()

    def _fail_pending_entry(self, pending: PendingEntry, error: ProposalFailure | HasysError) -> None:
        if self._in_flight.pop(pending.name, None) is not None:
            pending.settled.set()
            for on_done in pending.callbacks:
                on_done(error)
