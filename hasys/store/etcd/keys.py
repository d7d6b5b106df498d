"""The keys of one cluster in etcd, and the transactions on them."""

from __future__ import annotations

import json
import struct
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass

from hasys.store.etcd.leading import Ask, Kind, Leader
from hasys.store.etcd.v3 import rpc_pb2 as pb

PIECE = 1024 * 1024
"""Bytes of one value: etcd takes 1.5 MiB in one request."""
_LENGTH = struct.Struct("!I")


class LogBroken(Exception):
    """etcd does not hold the log that this process has applied, or that was written."""


class Names:
    """The keys of one cluster, below a name space of its own."""

    def __init__(self, space: str) -> None:
        self.space = space.encode()
        self.log = self.space + b"log/"
        """Watched by every member."""
        self.entry, self.part = self.log + b"entry/", self.log + b"part/"
        self.last, self.leader, self.saved = self.log + b"last", self.log + b"leader", self.log + b"saved"
        self.members = self.log + b"members"
        self.pieces = self.space + b"pieces/"
        self.mark = self.space + b"mark"


def after(prefix: bytes) -> bytes:
    """The end of the range of all keys that begin so."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


@dataclass(frozen=True, slots=True)
class Saved:
    """Which snapshot counts."""

    id: str
    index: int
    """Of the state machine's last command in it."""
    count: int
    """The place in the log of the entry that had this command."""
    revision: int
    """Of etcd, up to which all is in it."""
    pieces: int
    size: int
    crc: int

    def encode(self) -> bytes:
        return json.dumps(asdict(self)).encode()

    @classmethod
    def decode(cls, value: bytes) -> Saved:
        try:
            return cls(**json.loads(value))
        except (TypeError, ValueError) as e:
            raise LogBroken(f"the key of the snapshot has {value[:80]!r}") from e

    def check(self, data: bytes) -> bytes:
        """Raises :class:`LogBroken` when that is not the snapshot that was written."""
        if (len(data), zlib.crc32(data)) != (self.size, self.crc):
            raise LogBroken(f"snapshot {self.id} has {len(data)} bytes that differ from the {self.size} written")
        return data


NOTHING = Saved("", 0, 0, 0, 0, 0, 0)
"""Before the first snapshot."""


# ---------------------------------------------------------------- transactions
def put(key: bytes, value: bytes) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))


def get(key: bytes, *, keys_only: bool = False) -> pb.RequestOp:
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, keys_only=keys_only))


def delete(key: bytes, end: bytes = b"") -> pb.RequestOp:
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end))


def has(key: bytes, value: bytes) -> pb.Compare:
    return pb.Compare(target=pb.Compare.VALUE, key=key, value=value)


def at(key: bytes, revision: int) -> pb.Compare:
    """0: it does not exist."""
    return pb.Compare(target=pb.Compare.MOD, key=key, mod_revision=revision)


def exists(key: bytes, *, so: bool = True) -> pb.Compare:
    return pb.Compare(
        result=pb.Compare.GREATER if so else pb.Compare.EQUAL, target=pb.Compare.VERSION, key=key, version=0
    )


def packed(commands: Iterable[bytes]) -> bytes:
    """The value of an entry: each command after its length."""
    return b"".join(piece for command in commands for piece in (_LENGTH.pack(len(command)), command))


def unpacked(value: bytes) -> list[bytes]:
    """The commands of an entry. Raises :class:`LogBroken`."""
    commands, begin = [], 0
    while begin + _LENGTH.size <= len(value):
        (length,) = _LENGTH.unpack_from(value, begin)
        begin += _LENGTH.size + length
        commands.append(value[begin - length : begin])
    if begin != len(value) or not commands:
        raise LogBroken(f"an entry of {len(value)} bytes is no row of commands: {value[:40]!r}")
    return commands


def entry(names: Names, name: str, value: bytes, saved_at: int) -> tuple[list[pb.TxnRequest], pb.TxnRequest]:
    """What writes an entry: its parts if it is long, each by itself, then all that makes it count. It may be sent
    again: what was written stays there until the next snapshot, and ``saved_at`` is the revision of the last."""
    pieces = list(pieces_of([value]))
    keys = [names.part + f"{name}/{number:04}".encode() for number in range(len(pieces) - 1)]
    parts = [pb.TxnRequest(success=[put(key, piece)]) for key, piece in zip(keys, pieces, strict=False)]
    key = names.entry + name.encode()
    compare = [at(key, 0), at(names.saved, saved_at), *(exists(part) for part in keys)]
    rest = pieces[-1] if pieces else b""
    return parts, pb.TxnRequest(compare=compare, success=[put(key, rest), put(names.last, b"")])


def absence(write: pb.TxnRequest) -> pb.TxnRequest:
    """Return a read that succeeds only if the final transaction of :func:`entry` has not been applied.

    It checks that the entry's key is absent and that no snapshot, which would have removed the key, came between.
    """
    return pb.TxnRequest(compare=write.compare[:2])


def pieces_of(parts: Iterable[bytes]) -> Iterator[bytes]:
    """The same bytes, each piece small enough for one value."""
    rest = bytearray()
    for part in parts:
        rest += part
        while len(rest) > PIECE:
            yield bytes(rest[:PIECE])
            del rest[:PIECE]
    yield bytes(rest)


def request(names: Names, ask: Ask) -> pb.TxnRequest:
    """The transaction that does what :class:`Kind` says."""
    key, value = names.leader, ask.leader.encode()
    written, look = [put(key, value), put(names.mark, b"")], [get(key)]
    match ask.kind:
        case Kind.WRITE | Kind.MARK:
            written = written[:1] if ask.kind is Kind.WRITE else written
            return pb.TxnRequest(compare=[has(key, value)], success=written, failure=look)
        case Kind.READ:
            return pb.TxnRequest(compare=[has(key, value), exists(names.mark, so=False)], success=look, failure=look)
        case Kind.UNMARK:
            return pb.TxnRequest(compare=[has(key, value)], success=[delete(names.mark)], failure=look)
        case Kind.CLAIM:
            look = [*look, get(names.mark, keys_only=True)]
            return pb.TxnRequest(compare=[at(key, ask.revision)], success=[get(names.mark), *written], failure=look)
        case Kind.LET_GO:
            assert ask.ours is not None
            return pb.TxnRequest(compare=[has(key, ask.ours.encode())], success=written[:1], failure=look)
        case Kind.LOOK:
            return pb.TxnRequest(success=look)


def put_back(names: Names, nobody: Leader) -> pb.TxnRequest:
    """The key of the leader anew, if somebody has deleted it and left the log. Without the mark, so that the next
    leader counts on nothing from before its own claim. Else it reads whether the log is there."""
    compare = [exists(names.leader, so=False), exists(names.last)]
    written = [put(names.leader, nobody.encode()), delete(names.mark)]
    return pb.TxnRequest(compare=compare, success=written, failure=[get(names.last, keys_only=True)])


def claimed(ask: Ask, answer: pb.TxnResponse) -> tuple[int, bool] | None:
    """Whether a claim was carried out, by this copy of it or an earlier one: the revision, and whether it found the
    mark."""
    found = [one.response_range.kvs for one in answer.responses if one.HasField("response_range")]
    first, *rest = (next(iter(kvs), None) for kvs in found)
    if answer.succeeded:
        return answer.header.revision, first is not None
    if first is None or first.value != ask.leader.encode():
        return None
    mark = rest[0]
    return first.mod_revision, mark is not None and mark.create_revision < first.mod_revision
