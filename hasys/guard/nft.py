"""A ctypes binding for libnftables, which runs a buffer of commands as one transaction and returns the output.

It manages the structure of a table; set elements go through :mod:`hasys.guard.nft_elements`. The library runs in this
process because a child process for each change would take milliseconds and could be starved of CPU. The API is
described in ``libnftables(3)``.
"""

import ctypes
import os
import socket
import stat

from hasys.model.coded_messages import msg

LIBRARY = "libnftables.so.1"
STATELESS, HANDLES, TERSE = 1 << 2, 1 << 3, 1 << 11
"""Output flags from nftables/libnftables.h: omit timers and counters, show handles, and omit set elements."""


class NftError(Exception):
    """The whole transaction was rejected. ``missing`` is set if it named an object that does not exist."""

    def __init__(self, text: str, missing: bool = False) -> None:
        super().__init__(text)
        self.missing = missing


class NftUnavailable(Exception):
    """This machine has no usable libnftables."""


class Nft:
    """A libnftables context, which is not thread-safe. Its netlink socket is in the namespace where it was created."""

    def __init__(self, library: str = LIBRARY) -> None:
        try:
            lib = ctypes.CDLL(library)
        except OSError as e:
            raise NftUnavailable(
                msg(
                    "address_filter.library_missing",
                    "{library}: {output}; install the package libnftables1",
                    library=library,
                    output=e,
                )
            ) from None
        lib.nft_ctx_new.restype = ctypes.c_void_p
        lib.nft_ctx_new.argtypes = [ctypes.c_uint32]
        for name in ("nft_ctx_buffer_output", "nft_ctx_buffer_error", "nft_ctx_free"):
            getattr(lib, name).argtypes = [ctypes.c_void_p]
        for name in ("nft_ctx_get_output_buffer", "nft_ctx_get_error_buffer"):
            getattr(lib, name).argtypes = [ctypes.c_void_p]
            getattr(lib, name).restype = ctypes.c_char_p
        lib.nft_ctx_output_set_flags.argtypes = [ctypes.c_void_p, ctypes.c_uint]
        lib.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        self._lib = lib
        before = _list_socket_fds()
        self._ctx = lib.nft_ctx_new(0)
        if not self._ctx:
            raise NftUnavailable(
                msg(
                    "address_filter.socket_failed",
                    "libnftables cannot open its socket: permission denied, or the kernel lacks nf_tables",
                )
            )
        lib.nft_ctx_buffer_output(self._ctx)
        lib.nft_ctx_buffer_error(self._ctx)
        self.run("list tables netdev")  # the socket gets its port with the first request
        self.port = _netlink_port(_list_socket_fds() - before)
        """The netlink port that identifies this context's own changes in events, or 0 if it is unknown."""

    def run(self, commands: str, *, flags: int = 0) -> str:
        """Run the commands as one transaction and return their output. Raise :class:`NftError` on failure."""
        self._lib.nft_ctx_output_set_flags(self._ctx, flags)
        failed = self._lib.nft_run_cmd_from_buffer(self._ctx, commands.encode())
        output: bytes = self._lib.nft_ctx_get_output_buffer(self._ctx) or b""
        error: bytes = self._lib.nft_ctx_get_error_buffer(self._ctx) or b""
        if failed:
            text = _error_message(error.decode(errors="replace")) or msg(
                "address_filter.no_error_text", "failed without a reason"
            )
            raise NftError(text, missing="No such file or directory" in text)
        return output.decode(errors="replace")

    def close(self) -> None:
        """Free the context. libnftables 0.9.8 aborts if two contexts that existed at the same time are both freed."""
        self._lib.nft_ctx_free(self._ctx)
        self._ctx = None


def _error_message(text: str) -> str:
    """Return the error message without the quoted command and its underlining."""
    lines = [line for line in text.splitlines() if "Error: " in line]
    return lines[0][lines[0].index("Error: ") + len("Error: ") :].strip() if lines else text.strip()[:200]


def _list_socket_fds() -> set[int]:
    return {int(fd) for fd in os.listdir("/proc/self/fd") if _is_socket(int(fd))}


def _is_socket(fd: int) -> bool:
    try:
        return stat.S_ISSOCK(os.fstat(fd).st_mode)
    except OSError:
        return False  # the descriptor of the directory listing, which is closed by now


def _netlink_port(descriptors: set[int]) -> int:
    """Return the port of the netlink socket among these descriptors. libnftables has no call that returns it."""
    for fd in descriptors:
        with socket.socket(fileno=os.dup(fd)) as s:
            if s.family == socket.AF_NETLINK:
                return int(s.getsockname()[0])
    return 0
