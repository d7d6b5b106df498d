"""Send the commands for SCSI-3 persistent reservations (SPC-3) through one path to a LUN.

The ``IOC_PR_*`` calls of the kernel cannot read keys before Linux 6.5, and on a multipath map they fail as a whole if
one path is down. Every call here can block on a hung disk.
"""

import ctypes
import errno
import fcntl
import os
import struct

_SG_IO = 0x2285
_SG_IO_HEADER = struct.Struct("@iiBBHIPPPIIiPBBBBHHiII0P")  # struct sg_io_hdr in scsi/sg.h
_TO_DEVICE, _FROM_DEVICE = -2, -3
_TIMEOUT_MILLISECONDS = 30_000
"""The kernel's timeout for ordinary I/O. A shorter one would start its error recovery on a disk that is only slow."""
_RESERVE_IN, _RESERVE_OUT = 0x5E, 0x5F
_READ_KEYS, _READ_RESERVATION = 0, 1
_REGISTER, _RESERVE, _CLEAR, _PREEMPT, _PREEMPT_AND_ABORT, _REGISTER_AND_IGNORE = 0, 1, 3, 4, 5, 6
_WRITE_EXCLUSIVE_REGISTRANTS_ONLY = 5
_REPLY_BYTES = 8192
_CHECK_CONDITION, _RESERVATION_CONFLICT = 0x02, 0x18
_ILLEGAL_REQUEST, _UNIT_ATTENTION = 5, 6
_NOT_IMPLEMENTED = frozenset({0x20, 0x24, 0x26})
"""The additional sense codes for an invalid operation, and for an invalid field in the command or its parameters."""
_MAX_UNIT_ATTENTIONS = 8


class ScsiError(Exception):
    """A command has failed, or its outcome is unknown."""


class ReservationConflict(ScsiError):
    """The LUN has refused the command because of its keys or its reservation."""


class Rejected(ScsiError):
    """The LUN has answered with an error."""


class Unsupported(ScsiError):
    """The disk does not implement the command."""


class ScsiPath:
    """One path to a LUN, named by its device node. Each method raises :class:`ScsiError`."""

    def __init__(self, node: str) -> None:
        self.node = node

    def read_keys(self) -> set[int]:
        """Return the keys of all registered paths, on every machine."""
        return {key for (key,) in struct.iter_unpack(">Q", self._read(_READ_KEYS))}

    def read_holder(self) -> int:
        """Return the key that holds the reservation, or 0."""
        return int.from_bytes(self._read(_READ_RESERVATION)[:8], "big")

    def register(self, key: int) -> None:
        """Give this path a key, which lets it write whoever holds the reservation."""
        self._register(_REGISTER_AND_IGNORE, 0, key)

    def unregister(self, key: int) -> None:
        """Remove the registration of this path, provided that it has ``key``."""
        self._register(_REGISTER, key, 0)

    def is_registered(self, key: int) -> bool:
        """Return whether this path has the key. Replacing a key with itself never creates a registration."""
        try:
            self._register(_REGISTER, key, key)
        except ReservationConflict:
            return False
        return True

    def reserve(self, key: int) -> None:
        """Let only registered paths write. All others can still read."""
        self._write(_RESERVE, key)

    def preempt(self, key: int, victim: int) -> None:
        """Unregister all paths with the key ``victim``, abort their commands, and take over their reservation."""
        try:
            self._write(_PREEMPT_AND_ABORT, key, victim)
        except Unsupported:
            self._write(_PREEMPT, key, victim)

    def clear(self, key: int) -> None:
        """Remove the reservation and all keys, provided that this path has ``key``."""
        self._write(_CLEAR, key)

    def _register(self, action: int, key: int, new_key: int) -> None:
        # The last registration decides for the whole LUN whether its keys outlast a power loss of the storage.
        try:
            self._write(action, key, new_key, persists=True)
        except Rejected, Unsupported:
            self._write(action, key, new_key)

    def _read(self, action: int) -> bytes:
        reply = self._send(struct.pack(">BB5xHx", _RESERVE_IN, action, _REPLY_BYTES), bytes(_REPLY_BYTES))
        length = int.from_bytes(reply[4:8], "big")
        if length % 8 or len(reply) < 8 + length:
            raise ScsiError(f"{self.node}: incomplete reply")
        return reply[8 : 8 + length]

    def _write(self, action: int, key: int, other_key: int = 0, *, persists: bool = False) -> None:
        parameters = struct.pack(">QQ4xB3x", key, other_key, persists)
        kind = _WRITE_EXCLUSIVE_REGISTRANTS_ONLY if action in (_RESERVE, _PREEMPT, _PREEMPT_AND_ABORT) else 0
        self._send(struct.pack(">BBB2xIx", _RESERVE_OUT, action, kind, len(parameters)), parameters)

    def _send(self, command: bytes, data: bytes) -> bytes:
        for _ in range(_MAX_UNIT_ATTENTIONS):
            status, sense, reply = self._execute(command, data)
            if not status:
                return reply
            if status == _RESERVATION_CONFLICT:
                raise ReservationConflict(f"{self.node}: reservation conflict")
            if status != _CHECK_CONDITION:
                raise ScsiError(f"{self.node}: SCSI status {status:#x}")
            is_descriptor_format = sense[0] & 0x7F >= 0x72
            sense_key, code = (sense[1] & 0xF, sense[2]) if is_descriptor_format else (sense[2] & 0xF, sense[12])
            if sense_key != _UNIT_ATTENTION:  # That reports an earlier event instead of executing the command.
                error = Unsupported if sense_key == _ILLEGAL_REQUEST and code in _NOT_IMPLEMENTED else Rejected
                raise error(f"{self.node}: sense key {sense_key:#x}, code {code:#x}")
        raise ScsiError(f"{self.node}: repeated unit attention")

    def _execute(self, command: bytes, data: bytes) -> tuple[int, bytes, bytes]:
        """Return the SCSI status, the sense data and the data that was transferred."""
        buffers = [ctypes.create_string_buffer(content, len(content)) for content in (data, command, bytes(32))]
        direction = _FROM_DEVICE if command[0] == _RESERVE_IN else _TO_DEVICE
        request = (ord("S"), direction, len(command), 32, 0, len(data), *map(ctypes.addressof, buffers))
        header = bytearray(_SG_IO_HEADER.pack(*request, _TIMEOUT_MILLISECONDS, *[0] * 12))
        try:
            # Closing a device that was open for writing would make udev examine it again.
            fd = os.open(self.node, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
            try:
                fcntl.ioctl(fd, _SG_IO, header)
            finally:
                os.close(fd)
        except OSError as e:
            error = Unsupported if e.errno in (errno.ENOTTY, errno.EINVAL) else ScsiError
            raise error(f"{self.node}: {e.strerror}") from None
        status, _, _, _, host_status, driver_status, residue = _SG_IO_HEADER.unpack(header)[13:20]
        if not status and (host_status or driver_status):
            raise ScsiError(f"{self.node}: transport error {host_status:#x}")
        return status, buffers[2].raw, buffers[0].raw[: len(data) - residue]
