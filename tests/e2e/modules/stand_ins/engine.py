"""Stands in for the disk I/O of a commercial database. ENGINE_DATA is its directory, and ENGINE_PORT its port.

A commit appends a block to the redo log with O_DIRECT and O_DSYNC, and then rewrites data pages with O_DIRECT and Linux
AIO. A checkpoint syncs the pages, and then updates a mapped control file. The engine does not start if the files show a
state that never existed. Each line from a client is a commit, and the reply is its number.
"""

import ctypes
import fcntl
import mmap
import os
import platform
import socketserver
import struct

BLOCK, PAGE, PAGES, PAGES_PER_COMMIT, CHECKPOINT_EVERY = 512, 8192, 512, 8, 16
CYCLE = PAGES // PAGES_PER_COMMIT
"""The number of commits after which a page is written again."""
IO_SETUP, IO_SUBMIT, IO_GETEVENTS = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[platform.machine()]
IOCB, IO_EVENT, IOCB_CMD_PWRITE = struct.Struct("QIIHhIQQqQII"), struct.Struct("QQqq"), 1


def syscall(*arguments: int) -> int:
    return ctypes.CDLL(None).syscall(*map(ctypes.c_long, arguments))


def filled(number: int, size: int) -> mmap.mmap:
    """Return an aligned buffer that repeats the number."""
    buffer = mmap.mmap(-1, size)
    buffer[:] = struct.pack("Q", number) * (size // 8)
    return buffer


def read_number(fd: int, index: int, size: int) -> int:
    buffer = filled(0, size)
    assert os.preadv(fd, [buffer], index * size) == size
    (number,) = struct.unpack_from("Q", buffer)
    assert buffer[:] == filled(number, size)[:], f"block {index} of {size} bytes is torn"
    return number


def pages_of(commit: int) -> range:
    return range(commit % CYCLE, PAGES, CYCLE)


class Engine:
    def __init__(self, directory: str) -> None:
        flags = os.O_RDWR | os.O_CREAT
        self.redo = os.open(f"{directory}/redo", flags | os.O_DIRECT | os.O_DSYNC, 0o640)
        self.data = os.open(f"{directory}/data", flags | os.O_DIRECT, 0o640)
        control = os.open(f"{directory}/control", flags, 0o640)
        fcntl.lockf(self.data, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.posix_fallocate(self.data, 0, PAGES * PAGE)
        os.posix_fallocate(control, 0, PAGE)
        self.control, self.aio = mmap.mmap(control, PAGE), ctypes.c_ulong()
        assert syscall(IO_SETUP, PAGES_PER_COMMIT, ctypes.addressof(self.aio)) == 0
        self.last = os.fstat(self.redo).st_size // BLOCK

    def recover(self) -> None:
        (checkpoint,) = struct.unpack_from("Q", self.control)
        pages = [read_number(self.data, index, PAGE) for index in range(PAGES)]
        assert max(checkpoint, *pages) <= self.last, "the data is ahead of the redo log"
        for commit in range(1, self.last + 1):
            assert read_number(self.redo, commit - 1, BLOCK) == commit, "the redo log has a gap"
            if commit > checkpoint:
                self.write_pages(commit)
            else:
                assert all(pages[index] >= commit for index in pages_of(commit)), "a page predates the checkpoint"

    def write_pages(self, commit: int) -> None:
        content, count = filled(commit, PAGE), PAGES_PER_COMMIT
        address = ctypes.addressof(ctypes.c_char.from_buffer(content))
        requests = [
            ctypes.create_string_buffer(
                IOCB.pack(0, 0, 0, IOCB_CMD_PWRITE, 0, self.data, address, PAGE, index * PAGE, 0, 0, 0)
            )
            for index in pages_of(commit)
        ]
        pointers = (ctypes.c_void_p * count)(*map(ctypes.addressof, requests))
        events = ctypes.create_string_buffer(count * IO_EVENT.size)
        assert syscall(IO_SUBMIT, self.aio.value, count, ctypes.addressof(pointers)) == count
        assert syscall(IO_GETEVENTS, self.aio.value, count, count, ctypes.addressof(events), 0) == count
        assert [event[2] for event in IO_EVENT.iter_unpack(events.raw)] == [PAGE] * count

    def commit(self) -> int:
        assert os.pwrite(self.redo, filled(self.last + 1, BLOCK), self.last * BLOCK) == BLOCK
        self.last += 1
        self.write_pages(self.last)
        if self.last % CHECKPOINT_EVERY == 0:
            os.fdatasync(self.data)
            struct.pack_into("Q", self.control, 0, self.last)
            self.control.flush()
        return self.last


class Session(socketserver.StreamRequestHandler):
    timeout = 5

    def handle(self) -> None:
        if self.rfile.readline():
            try:
                number = engine.commit()
            except (AssertionError, OSError) as error:
                raise SystemExit(f"I/O failed: {error!r}") from None
            self.wfile.write(b"%d\n" % number)


if __name__ == "__main__":
    engine = Engine(os.environ["ENGINE_DATA"])
    engine.recover()
    socketserver.TCPServer.allow_reuse_address = True
    socketserver.TCPServer(("", int(os.environ["ENGINE_PORT"])), Session).serve_forever()
