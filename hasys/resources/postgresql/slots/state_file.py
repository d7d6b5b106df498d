"""Read and adapt the file ``pg_replslot/NAME/state``, in which PostgreSQL stores a replication slot.

The layout comes from ``ReplicationSlotOnDisk`` in src/backend/replication/slot.c and ``ReplicationSlotPersistentData``
in src/include/replication/slot.h. The fields up to ``confirmed_flush`` have the same offsets in PostgreSQL 13 to 18.
"""

import struct
from dataclasses import dataclass

_MAGIC = 0x1051CA1
_HEADER = struct.Struct("=IIII")
"""The magic number, the checksum, the format version and the length of the rest."""
_FIELDS = struct.Struct("=64sIIIIQ8xQ")
"""The name, the database, the persistency, xmin, catalog_xmin, restart_lsn and confirmed_flush."""
_CHECKSUMMED_FROM = 8
_XMINS_OFFSET = _HEADER.size + 72
_PERSISTENT = 0
_KNOWN_FORMATS = {(2, 168), (2, 184), (3, 184), (5, 184)}
"""The format version and the length in PostgreSQL 13, in 14 and 15, in 16, and in 17 and 18."""
_SYNC_FORMAT = 5
_SYNCED_OFFSET, _FAILOVER_OFFSET = _HEADER.size + 177, _HEADER.size + 178
_CRC32C_POLYNOMIAL = 0x82F63B78


@dataclass(frozen=True, slots=True)
class SlotState:
    """The content of the state file of a permanent slot."""

    content: bytes
    is_logical: bool
    restart_lsn: int
    confirmed_lsn: int
    is_synced: bool

    @classmethod
    def parse(cls, content: bytes) -> SlotState | None:
        """Parse a state file. Return None if it is damaged, has an unknown format, or its slot is not permanent."""
        if len(content) < _HEADER.size + _FIELDS.size:
            return None
        magic, checksum, version, length = _HEADER.unpack_from(content)
        _, database, persistency, _, _, restart_lsn, confirmed_lsn = _FIELDS.unpack_from(content, _HEADER.size)
        if (
            (magic, len(content), persistency) != (_MAGIC, _HEADER.size + length, _PERSISTENT)
            or (version, length) not in _KNOWN_FORMATS
            or checksum != crc32c(content[_CHECKSUMMED_FROM:])
        ):
            return None
        is_synced = version == _SYNC_FORMAT and bool(content[_SYNCED_OFFSET])
        return cls(content, bool(database), restart_lsn, confirmed_lsn, is_synced)

    def for_standby(self, physical_restart_lsn: int) -> SlotState:
        """Return the state that a standby's copy of this slot needs.

        A slot with the ``failover`` option is handed to PostgreSQL's own synchronization. A physical slot gets
        ``physical_restart_lsn``, because its file is updated only at checkpoints. It also loses its xmin, which would
        never advance on the standby and would keep VACUUM on the primary from removing rows.
        """
        content = bytearray(self.content)
        if not self.is_logical:
            struct.pack_into("=IIQ", content, _XMINS_OFFSET, 0, 0, physical_restart_lsn)
        elif _HEADER.unpack_from(content)[2] == _SYNC_FORMAT:
            content[_SYNCED_OFFSET] = content[_FAILOVER_OFFSET]
        struct.pack_into("=I", content, 4, crc32c(bytes(content[_CHECKSUMMED_FROM:])))
        state = SlotState.parse(bytes(content))
        assert state is not None, "the format was not changed"
        return state


def crc32c(data: bytes) -> int:
    """Return the CRC-32C checksum of a short byte string."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (_CRC32C_POLYNOMIAL if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF
