"""fsync without a thread that waits for it: the kernel does it by itself (io_submit(2)), and says when it is done.

A thread would cost Python more than the disk takes: each of its steps wants the interpreter's lock.
"""

from __future__ import annotations

import ctypes
import os
import platform
from collections.abc import Callable
from struct import Struct

_SYSCALL_NUMBERS = {"x86_64": (206, 208, 209), "aarch64": (0, 4, 2)}
"""Numbers of io_setup, io_getevents and io_submit."""
_IOCB = Struct("=QIIHhIQQqQII")
"""``struct iocb``: what it is called, key, flags, command, priority, descriptor, four that stay 0, flags, event."""
_FSYNC, _FDSYNC, _IOCB_FLAG_RESFD = 2, 3, 1
_IO_EVENT = Struct("=QQqq")
"""``struct io_event``: what it is called, address of the request, result."""
_MAX_IN_FLIGHT = 128
"""That are under way."""


class AsyncFsync:
    """All methods belong to one thread."""

    def __init__(self) -> None:
        """Raises OSError where the kernel does not do it."""
        setup, self._getevents, self._submit = _SYSCALL_NUMBERS.get(platform.machine(), (-1, -1, -1))
        self._syscall = ctypes.PyDLL(None, use_errno=True).syscall  # keeps the interpreter's lock: none of these waits
        self._syscall.restype = ctypes.c_long
        context = ctypes.c_ulong(0)
        self._invoke(setup, _MAX_IN_FLIGHT, ctypes.byref(context))
        self._context = context
        self._request = ctypes.create_string_buffer(_IOCB.size)
        self._requests = (ctypes.c_void_p * 1)(ctypes.addressof(self._request))
        self._events = ctypes.create_string_buffer(_MAX_IN_FLIGHT * _IO_EVENT.size)
        self._callbacks: dict[int, Callable[[str], None]] = {}
        self._last_id = 0
        self.fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        """Has an event when something is done. Nobody has to read it."""

    def close(self) -> None:
        os.close(self.fd)

    def begin(self, fd: int, data_only: bool, on_done: Callable[[str], None]) -> None:
        """``on_done`` hears what failed, or "". The descriptor may be closed at once. Raises OSError if nothing was
        begun."""
        self._last_id += 1
        command = _FDSYNC if data_only else _FSYNC
        _IOCB.pack_into(self._request, 0, self._last_id, 0, 0, command, 0, fd, 0, 0, 0, 0, _IOCB_FLAG_RESFD, self.fd)
        self._invoke(self._submit, self._context, 1, self._requests)
        self._callbacks[self._last_id] = on_done

    def done(self) -> None:
        """Answer what is done."""
        count = self._invoke(self._getevents, self._context, 0, _MAX_IN_FLIGHT, self._events, None)
        for index in range(count):
            request_id, _, result, _ = _IO_EVENT.unpack_from(self._events, index * _IO_EVENT.size)
            self._callbacks.pop(request_id)(os.strerror(-result) if result < 0 else "")

    def _invoke(self, number: int, *arguments: object) -> int:
        result: int = self._syscall(ctypes.c_long(number), *arguments)
        if result < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        return result
