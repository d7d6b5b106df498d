"""Asynchronous fsync through io_submit(2), which needs no waiting thread.

In Python, a thread would add more latency than the disk does, because each of its steps needs the GIL.
"""

import ctypes
import os
import platform
from collections.abc import Callable
from struct import Struct

_SYSCALL_NUMBERS = {"x86_64": (206, 208, 209), "aarch64": (0, 4, 2)}
"""The numbers of io_setup, io_getevents and io_submit, by architecture."""
_IOCB = Struct("=QIIHhIQQqQII")
"""``struct iocb``: request ID, key, flags, command, priority, descriptor, four fields that stay 0, flags, eventfd."""
_FSYNC, _FDSYNC, _IOCB_FLAG_RESFD = 2, 3, 1
_IO_EVENT = Struct("=QQqq")
"""``struct io_event``: request ID, address of the request, and two results."""
_MAX_IN_FLIGHT = 128
"""The maximum number of concurrent fsyncs."""


class AsyncFsync:
    """Submits fsyncs to the kernel and collects their results. All methods must be called from one thread."""

    def __init__(self) -> None:
        """Create the AIO context. Raises ``OSError`` if the kernel does not support it."""
        setup, self._getevents, self._submit = _SYSCALL_NUMBERS.get(platform.machine(), (-1, -1, -1))
        self._syscall = ctypes.PyDLL(None, use_errno=True).syscall  # keeps the GIL: none of these calls blocks
        self._syscall.restype = ctypes.c_long
        context = ctypes.c_ulong(0)
        self._invoke_syscall(setup, _MAX_IN_FLIGHT, ctypes.byref(context))
        self._context = context
        self._request = ctypes.create_string_buffer(_IOCB.size)
        self._requests = (ctypes.c_void_p * 1)(ctypes.addressof(self._request))
        self._events = ctypes.create_string_buffer(_MAX_IN_FLIGHT * _IO_EVENT.size)
        self._callbacks: dict[int, Callable[[str], None]] = {}
        self._last_id = 0
        self.fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        """An eventfd that signals completions. It does not have to be read."""

    def close(self) -> None:
        os.close(self.fd)

    def begin(self, fd: int, data_only: bool, on_done: Callable[[str], None]) -> None:
        """Submit an fsync. ``on_done`` receives an error message, or an empty string on success.

        The caller may close the descriptor at once. Raises ``OSError`` if the request was not submitted.
        """
        self._last_id += 1
        command = _FDSYNC if data_only else _FSYNC
        _IOCB.pack_into(self._request, 0, self._last_id, 0, 0, command, 0, fd, 0, 0, 0, 0, _IOCB_FLAG_RESFD, self.fd)
        self._invoke_syscall(self._submit, self._context, 1, self._requests)
        self._callbacks[self._last_id] = on_done

    def done(self) -> None:
        """Invoke the callbacks of the fsyncs that have completed."""
        count = self._invoke_syscall(self._getevents, self._context, 0, _MAX_IN_FLIGHT, self._events, None)
        for index in range(count):
            request_id, _, result, _ = _IO_EVENT.unpack_from(self._events, index * _IO_EVENT.size)
            self._callbacks.pop(request_id)(os.strerror(-result) if result < 0 else "")

    def _invoke_syscall(self, number: int, *arguments: object) -> int:
        result: int = self._syscall(ctypes.c_long(number), *arguments)
        if result < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        return result
