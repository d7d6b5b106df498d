"""The key layout of one cluster in etcd, and builders for the transactions on these keys."""

import json
import struct
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass

from hasys.model.coded_messages import msg
from hasys.store.etcd.election import ElectionTxn, LeaderRecord, TxnKind
from hasys.store.etcd.v3 import rpc_pb2 as pb

MAX_VALUE_BYTES = 1024 * 1024
"""Maximum size of one value. etcd accepts 1.5 MiB per request."""
_LENGTH = struct.Struct("!I")


class LogCorrupt(Exception):
    """The log in etcd differs from the log that was written or that this process has applied."""


class KeyLayout:
    """The keys and key prefixes of one cluster, all below the cluster's own prefix."""

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix.encode()
        self.log = self.prefix + b"log/"
        """The prefix that every member watches."""
        self.entry, self.part = self.log + b"entry/", self.log + b"part/"
        self.last, self.leader, self.snapshot = self.log + b"last", self.log + b"leader", self.log + b"saved"
        self.members = self.log + b"members"
        self.snapshot_chunks = self.prefix + b"pieces/"
        self.mark = self.prefix + b"mark"


def prefix_end(prefix: bytes) -> bytes:
    """Return the exclusive end of the range of all keys with this prefix."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


@dataclass(frozen=True, slots=True)
class SnapshotManifest:
    """Identifies the current snapshot. The field names are the JSON keys of the value in etcd."""

    id: str
    index: int
    """The index of the last state machine command in the snapshot."""
    count: int
    """The position in the log of the entry that contained that command."""
    revision: int
    """The etcd revision up to which the snapshot includes all changes."""
    pieces: int
    size: int
    crc: int

    def encode(self) -> bytes:
        return json.dumps(asdict(self)).encode()

    @classmethod
    def decode(cls, value: bytes) -> SnapshotManifest:
        try:
            return cls(**json.loads(value))
        except (TypeError, ValueError) as e:
            raise LogCorrupt(
                msg("etcd_log.invalid_snapshot_key", "invalid snapshot key: {output!r}", output=value[:80])
            ) from e

    def verify_snapshot_data(self, data: bytes) -> bytes:
        """Return ``data`` if it matches the recorded size and checksum. Raises :class:`LogCorrupt` otherwise."""
        if (len(data), zlib.crc32(data)) != (self.size, self.crc):
            raise LogCorrupt(
                msg(
                    "etcd_log.snapshot_damaged",
                    "snapshot {id} is damaged: {count} bytes read, {size} written",
                    id=self.id,
                    count=len(data),
                    size=self.size,
                )
            )
        return data


NO_SNAPSHOT = SnapshotManifest("", 0, 0, 0, 0, 0, 0)
"""The manifest that applies before the first snapshot."""


# ---------------------------------------------------------------- transactions
def put(key: bytes, value: bytes) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))


def get(key: bytes, *, keys_only: bool = False) -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, keys_only=keys_only))


def delete(key: bytes, end: bytes = b"") -> pb.RequestOp:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end))


def value_equals(key: bytes, value: bytes) -> pb.Compare:
    return pb.Compare(target=pb.Compare.VALUE, key=key, value=value)


def revision_equals(key: bytes, revision: int) -> pb.Compare:
    """Compare the key's modification revision. Revision 0 means that the key does not exist."""
    return pb.Compare(target=pb.Compare.MOD, key=key, mod_revision=revision)


def key_exists(key: bytes, *, expected: bool = True) -> pb.Compare:
    return pb.Compare(
        result=pb.Compare.GREATER if expected else pb.Compare.EQUAL, target=pb.Compare.VERSION, key=key, version=0
    )


def pack_commands(commands: Iterable[bytes]) -> bytes:
    """Encode the value of an entry: each command preceded by its length."""
    return b"".join(field for command in commands for field in (_LENGTH.pack(len(command)), command))


def unpack_commands(value: bytes) -> list[bytes]:
    """Decode the commands of an entry. Raises :class:`LogCorrupt`."""
    commands, offset = [], 0
    while offset + _LENGTH.size <= len(value):
        (length,) = _LENGTH.unpack_from(value, offset)
        offset += _LENGTH.size + length
        commands.append(value[offset - length : offset])
    if offset != len(value) or not commands:
        raise LogCorrupt(
            msg(
                "etcd_log.invalid_entry",
                "invalid log entry of {count} bytes: {output!r}",
                count=len(value),
                output=value[:40],
            )
        )
    return commands


def build_entry_txns(
    layout: KeyLayout, name: str, value: bytes, snapshot_revision: int
) -> tuple[list[pb.TxnRequest], pb.TxnRequest]:
    """Return the transactions that write an entry: one for each leading part of a long entry, and a final commit.

    They are safe to resend, because a written entry stays in etcd until the next snapshot. ``snapshot_revision`` is the
    revision of the last snapshot, and the commit fails if it has changed.
    """
    chunks = list(split_into_chunks([value]))
    part_keys = [layout.part + f"{name}/{number:04}".encode() for number in range(len(chunks) - 1)]
    parts = [pb.TxnRequest(success=[put(key, chunk)]) for key, chunk in zip(part_keys, chunks, strict=False)]
    key = layout.entry + name.encode()
    compare = [
        revision_equals(key, 0),
        revision_equals(layout.snapshot, snapshot_revision),
        *(key_exists(part) for part in part_keys),
    ]
    last_chunk = chunks[-1] if chunks else b""
    return parts, pb.TxnRequest(compare=compare, success=[put(key, last_chunk), put(layout.last, b"")])


def build_absence_check(write: pb.TxnRequest) -> pb.TxnRequest:
    """Return a read that succeeds only if the final transaction of :func:`build_entry_txns` has not been applied.

    It checks that the entry's key is absent and that no snapshot, which would have removed the key, was taken in
    between.
    """
    return pb.TxnRequest(compare=write.compare[:2])


def split_into_chunks(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the concatenated bytes in chunks that each fit into one value."""
    buffer = bytearray()
    for part in parts:
        buffer += part
        while len(buffer) > MAX_VALUE_BYTES:
            yield bytes(buffer[:MAX_VALUE_BYTES])
            del buffer[:MAX_VALUE_BYTES]
    yield bytes(buffer)


def build_election_txn(keys: KeyLayout, txn: ElectionTxn) -> pb.TxnRequest:
    """Return the etcd request for an election transaction; see :class:`TxnKind`."""
    key, value = keys.leader, txn.leader.encode()
    writes, reads = [put(key, value), put(keys.mark, b"")], [get(key)]
    match txn.kind:
        case TxnKind.WRITE | TxnKind.MARK:
            writes = writes[:1] if txn.kind is TxnKind.WRITE else writes
            return pb.TxnRequest(compare=[value_equals(key, value)], success=writes, failure=reads)
        case TxnKind.READ:
            return pb.TxnRequest(
                compare=[value_equals(key, value), key_exists(keys.mark, expected=False)], success=reads, failure=reads
            )
        case TxnKind.UNMARK:
            return pb.TxnRequest(compare=[value_equals(key, value)], success=[delete(keys.mark)], failure=reads)
        case TxnKind.CLAIM:
            reads = [*reads, get(keys.mark, keys_only=True)]
            return pb.TxnRequest(
                compare=[revision_equals(key, txn.revision)], success=[get(keys.mark), *writes], failure=reads
            )
        case TxnKind.RESIGN:
            assert txn.expected is not None
            return pb.TxnRequest(compare=[value_equals(key, txn.expected.encode())], success=writes[:1], failure=reads)
        case TxnKind.POLL:
            return pb.TxnRequest(success=reads)


def build_recreate_txn(keys: KeyLayout, vacant: LeaderRecord) -> pb.TxnRequest:
    """Return the transaction that recreates the leader key if it was deleted while the log still exists.

    The transaction also deletes the mark, so that the next leader relies on nothing from before its own claim. If its
    condition fails, it reads whether the log exists.
    """
    compare = [key_exists(keys.leader, expected=False), key_exists(keys.last)]
    writes = [put(keys.leader, vacant.encode()), delete(keys.mark)]
    return pb.TxnRequest(compare=compare, success=writes, failure=[get(keys.last, keys_only=True)])


def parse_claim_response(claim: ElectionTxn, response: pb.TxnResponse) -> tuple[int, bool] | None:
    """Return the revision of a leadership claim and whether the ``mark`` key existed, or None if not applied.

    Without that key, the previous leader may have confirmed its leadership with reads, which no other member can
    observe.

    The claim also counts as applied if an earlier transmission of it succeeded.
    """
    ranges = [op.response_range.kvs for op in response.responses if op.HasField("response_range")]
    first, *rest = (next(iter(kvs), None) for kvs in ranges)
    if response.succeeded:
        return response.header.revision, first is not None
    if first is None or first.value != claim.leader.encode():
        return None
    mark = rest[0]
    return first.mod_revision, mark is not None and mark.create_revision < first.mod_revision
