"""The interface that an arbiter's share and bucket have in common, and the format of a record on both."""

import struct
import zlib
from pathlib import Path
from typing import Protocol

from hasys.config import NodeConfig
from hasys.config.arbiter import ArbiterLocation
from hasys.guard.arbiter_disk import AREA_BYTES, TornWrite, decode_area, encode
from hasys.lease.arbiter_records import Record, Write
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.value_class import value_class

_MAGIC = b"hasysrec"
_PREFIX = struct.Struct(">8sII")
"""The magic, and the length and checksum of the rest."""
_FIELDS = struct.Struct(">QQ?")
"""The fields of a record that precede its block."""


@value_class
class StorageSlot:
    """Identifies a node's place on a share or in a bucket."""

    location: ArbiterLocation
    cluster: str
    """The cluster ID."""
    node: str
    peer: str
    directory: Path
    """The directory with the credentials for a bucket."""

    @classmethod
    def from_config(cls, config: NodeConfig) -> StorageSlot:
        """Return the slot of a node whose cluster has an arbiter."""
        assert config.arbiter is not None
        peer = next(m.name for m in config.members if m.name != config.name)
        return cls(config.arbiter, config.cluster_id, config.name, peer, config.path.parent)

    @property
    def entry_name(self) -> str:
        """The name of the cluster's file in a directory, or of its prefix in a bucket."""
        return f"hasys-{self.cluster}"


class Storage(Protocol):
    """An open share or bucket. Every method can block for as long as the storage does.

    Each raises ``OSError`` or ``Refused``, after which the caller closes the storage.
    """

    areas: int
    """The number of areas to which each record is written."""

    def read(self, node: str) -> tuple[Record | None, str]:
        """Answer a :class:`hasys.lease.arbiter_records.Read`."""

    def write(self, request: Write) -> str:
        """Answer a :class:`hasys.lease.arbiter_records.Write`."""

    def write_scratch(self, content: bytes) -> None:
        """Write to a place that the locks do not use, and check that the content reads back."""

    def close(self) -> None: ...


def encode_record(cluster: str, record: Record) -> bytes:
    """Encode a record. Raise ``Refused`` if it does not fit into an area."""
    content = _FIELDS.pack(record.version, record.seen, record.is_refusing) + encode(cluster, record.block)
    if _PREFIX.size + len(content) > AREA_BYTES:
        count = len(record.block.claims)
        raise Refused(msg("arbiter_disk.too_many_groups", t"{count} groups do not fit on the arbiter disk"))
    return _PREFIX.pack(_MAGIC, len(content), zlib.crc32(content)) + content


def decode_record(data: bytes, cluster: str, node: str, name: str, advice: str) -> Record | None:
    """Return the record of ``node`` in an area or an object, or None if there are only zeros.

    Raise :class:`TornWrite` for a bad checksum, and ``Refused`` for foreign content. The error contains ``name`` and
    the ``advice`` on how to erase the storage.
    """
    magic, length, checksum = _PREFIX.unpack_from(data.ljust(_PREFIX.size, b"\0"))
    if magic != _MAGIC and not data.strip(b"\0"):
        return None
    content = data[_PREFIX.size : _PREFIX.size + length]
    if magic == _MAGIC and zlib.crc32(content) != checksum:
        raise TornWrite
    block = None
    if magic == _MAGIC:
        block = decode_area(content[_FIELDS.size :].ljust(_PREFIX.size, b"\0"), cluster, name, advice)
    if block is None or block.node != node or _FIELDS.unpack_from(content)[0] >> 63:
        raise Refused(
            msg(
                "arbiter_disk.other_data",
                "{path}: contains other data; to erase it, {advice}",
                path=name,
                advice=advice,
            )
        )
    version, seen, is_refusing = _FIELDS.unpack_from(content)
    return Record(version, seen, is_refusing, block)


def damaged_error(name: str, node: str, advice: str) -> Refused:
    """Return the error for a node that has written, but has no intact record."""
    return Refused(
        msg(
            "arbiter_storage.damaged",
            "{path}: the record of {node} is damaged; if this persists, {advice}",
            path=name,
            node=node,
            advice=advice,
        )
    )


def stale_read_message(name: str) -> str:
    return msg(
        "arbiter_storage.stale_read",
        "{path}: a read has missed a completed write; remove any cache or asynchronous replica between the nodes and "
        "the storage",
        path=name,
    )
