"""Provisional records, which let a replica log the extents of a busy file after it has written them.

A provisional record covers a large region of a file. Once it is durable, the exact records of that region need no sync
of their own. A replica *settles* it by logging all those exact records, followed by a settlement. A resync ignores a
provisional record that either of its two replicas has settled, so the region is compared only if both have crashed.

Earlier releases read a provisional record as "every extent from the first one on", and a settlement as "the
attributes". :mod:`hasys.directories.protocol.intent_announcer` is the primary's side.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from hashlib import blake2b

from hasys.directories.protocol.environment_interfaces import IntentRecord, LocalReplica

TOKEN_BYTES = 5
RECORDS_PER_APPEND = 1024
"""This many exact records are logged together, so that a settlement does not delay the event loop."""
_MARKER = 1 << 61
"""This bit is set in the ``extent_count`` of a provisional record, and in the ``first_extent`` of a settlement."""
_COUNT_BITS = 20
"""The low bits of a provisional ``extent_count`` are the real count. The token is above them."""


def make_provisional(record: IntentRecord, token: bytes) -> IntentRecord:
    """Return the provisional form of a record. The random ``token`` distinguishes it from others of that region."""
    return replace(record, extent_count=_MARKER | int.from_bytes(token, "big") << _COUNT_BITS | record.extent_count)


def is_provisional(record: IntentRecord) -> bool:
    """Return whether a record is provisional."""
    return record.extent_count >= _MARKER


def _settlement(provisional: IntentRecord, node: str) -> IntentRecord:
    """Return the record with which a node states that its own log has all exact records of a provisional one.

    It depends on the node, because an earlier release may copy it to another log without those records.
    """
    digest = blake2b(f"{provisional.first_extent} {provisional.extent_count} {node}".encode(), digest_size=7).digest()
    return replace(provisional, first_extent=_MARKER | int.from_bytes(digest, "big"), extent_count=0)


def resolve(logs: Mapping[str, Iterable[IntentRecord]]) -> list[IntentRecord]:
    """Merge the records that some nodes have logged since one checkpoint into a list of ordinary records."""
    by_node = {node: dict.fromkeys(records) for node, records in logs.items()}
    merged: dict[IntentRecord, None] = {}
    for records in by_node.values():
        merged |= records
    for record in [record for record in merged if is_provisional(record) or record.first_extent >= _MARKER]:
        del merged[record]
        if is_provisional(record) and not any(_settlement(record, node) in by_node[node] for node in by_node):
            merged[replace(record, extent_count=record.extent_count % (1 << _COUNT_BITS))] = None
        else:  # A log that has any record must not look unchanged.
            merged[replace(record, first_extent=0, extent_count=0)] = None
    return list(merged)


class DeferredRecords:
    """The unsettled provisional records of one replica, and their exact records that are not in the log yet."""

    def __init__(self, replica: LocalReplica) -> None:
        self._replica = replica
        self._unsettled: dict[IntentRecord, None] = {}
        self._exact: list[IntentRecord] = []

    def defer(self, records: Sequence[IntentRecord]) -> bool:
        """Take the records of one message of the change stream. Return False if the caller must log them as usual.

        A provisional record first comes alone, and from then on precedes each of its exact records. A replica that has
        missed the first message may have missed others, so it neither defers nor settles.
        """
        if len(records) == 1 and is_provisional(records[0]):
            self._unsettled[records[0]] = None
        if len(records) < 2 or records[0] not in self._unsettled:
            return False
        self._exact += records[1:]
        if len(self._exact) >= RECORDS_PER_APPEND:
            self._log_exact_records()
        return True

    def settle(self) -> None:
        """Settle all provisional records. Call this before the next log segment opens, and when the stream ends."""
        self._log_exact_records()
        if self._unsettled:
            unsettled, self._unsettled = self._unsettled, {}
            self._replica.log.add([_settlement(record, self._replica.node) for record in unsettled], lambda: None)

    def _log_exact_records(self) -> None:
        if self._exact:
            exact, self._exact = self._exact, []
            self._replica.log.add(exact, lambda: None)
