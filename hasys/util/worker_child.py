"""The child process of a :class:`hasys.util.worker.Worker`.

Before each access to a file or a name service, it notes the subject in memory that it shares with its parent. The
parent can therefore name the cause of a hang, and the code that runs here needs no changes for that.
"""

import fcntl
import grp
import itertools
import logging
import mmap
import os
import pickle
import pwd
import resource
import signal
import socket
import struct
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from hasys import __version__

MAX_MEMORY_BYTES = 1 << 30
"""The limit on the data of the child, and of each program that it starts."""
OTHER_VERSION, OUT_OF_MEMORY = 10, 11
"""The exit statuses of the child."""
HEADER = struct.Struct("!Q")
"""The size of the pickle that follows."""
FILE, ACCOUNT, HOST = range(3)
_NOTE = struct.Struct("QB255p")
"""A number that rises with each note, the kind of subject, and its name."""
NOTE_BYTES = _NOTE.size
_AUDITED = {
    **dict.fromkeys(("open", "os.listdir", "os.scandir", "subprocess.Popen"), FILE),
    **dict.fromkeys(("socket.getaddrinfo", "socket.gethostbyname", "socket.gethostbyaddr"), HOST),
}
_WRAPPED = (
    (FILE, os, ("stat", "lstat", "statvfs")),
    (ACCOUNT, os, ("getgrouplist",)),
    (ACCOUNT, pwd, ("getpwnam", "getpwuid", "getpwall")),
    (ACCOUNT, grp, ("getgrnam", "getgrgid", "getgrall")),
)
"""The functions that can hang and raise no audit event."""


def read_note(note: bytes) -> tuple[int, str]:
    _, kind, name = _NOTE.unpack(note)
    return kind, name.decode(errors="replace")


def _take_notes(page: mmap.mmap) -> None:
    counter, main_thread = itertools.count(1), threading.get_ident()

    def note(kind: int, subject: object) -> None:
        if threading.get_ident() == main_thread and (kind != FILE or not isinstance(subject, int)):
            name = subject if isinstance(subject, bytes) else str(subject).encode(errors="replace")
            _NOTE.pack_into(page, 0, next(counter), kind, name)

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event in _AUDITED:
            note(_AUDITED[event], arguments[0])

    def wrap(kind: int, function: Callable[..., Any]) -> Callable[..., Any]:
        def noted(*args: Any, **kwargs: Any) -> Any:
            note(kind, args[0] if args else "*")
            return function(*args, **kwargs)

        for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):  # shutil consults them.
            if function in functions:
                functions.add(noted)
        return noted

    sys.addaudithook(audit)
    for kind, module, names in _WRAPPED:
        for name in names:
            setattr(module, name, wrap(kind, getattr(module, name)))


def _limit_process() -> None:
    # The kernel sends SIGIO when the parent's end of the pipe closes, which also ends a call that hangs.
    signal.signal(signal.SIGIO, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    fcntl.fcntl(0, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(0, fcntl.F_SETFL, os.O_ASYNC)
    with suppress(ValueError):  # A lower limit applies already.
        resource.setrlimit(resource.RLIMIT_DATA, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))
    with suppress(OSError):  # If the machine runs out of memory, this process goes before the services.
        Path("/proc/self/oom_score_adj").write_text("500")


class _LogBuffer(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.records: list[tuple[str, int, str]] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append((record.name, record.levelno, self.format(record)))


def _serve(connection: socket.socket) -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s", handlers=[buffer := _LogBuffer()])
    states: list[object] = []
    with connection.makefile("rb") as requests:
        while header := requests.read(HEADER.size):
            create, function, args, kwargs = pickle.loads(requests.read(*HEADER.unpack(header)))  # noqa: S301
            result, error, started = None, None, time.thread_time()
            try:
                states = states or [create()]
                result = function(states[0], *args, **kwargs)
            except MemoryError:
                raise
            except Exception as raised:
                error = _make_portable(raised)
            records, buffer.records = buffer.records, []
            reply = pickle.dumps((result, error, time.thread_time() - started, records))
            connection.sendall(HEADER.pack(len(reply)) + reply)


def _make_portable(error: Exception) -> Exception:
    """Return an exception that the parent can unpickle, with the text of the traceback."""
    trace = "".join(traceback.format_exception(error))
    try:
        pickle.loads(pickle.dumps(error))  # noqa: S301
    except Exception:
        error = OSError(str(error)) if isinstance(error, OSError) else RuntimeError(str(error))
    error.add_note(trace)
    return error


def main(version: str, *descriptors: str) -> None:
    """Serve the parent. One of another version relies only on the first argument and the exit status."""
    if version != __version__:
        sys.exit(OTHER_VERSION)
    connection, page = map(int, descriptors)
    _limit_process()
    _take_notes(mmap.mmap(page, NOTE_BYTES))
    try:
        _serve(socket.socket(fileno=connection))
    except MemoryError:
        os._exit(OUT_OF_MEMORY)


if __name__ == "__main__":
    main(*sys.argv[1:])
