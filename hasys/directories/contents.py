"""Reading and writing files."""

from __future__ import annotations

import errno
import os
import stat as modes
from functools import partial

from hasys.directories import kernel
from hasys.directories.desk import Desk, Outcome
from hasys.directories.tree import Node
from hasys.directories.writeback import Threads
from hasys.fuse.connection import Handler
from hasys.fuse.protocol import (
    FALLOCATE_IN,
    FSYNC_DATA_ONLY,
    FSYNC_IN,
    LSEEK_IN,
    NUMBER,
    READ_IN,
    REQUEST,
    WRITE_IN,
    WRITE_KILL_SUIDGID,
    WRITE_OUT,
    Op,
)
from hasys.replication.changes import Allocated, Attributes, Change, Changed, Written
from hasys.replication.port import Bytes

_ALL = os.O_SYNC & ~os.O_DSYNC


class Contents:
    """Requests about the bytes of a file."""

    def __init__(self, desk: Desk, threads: Threads) -> None:
        self._desk = desk
        self._threads = threads
        self._room = memoryview(bytearray(REQUEST))
        self._at_once = getattr(os, "RWF_NOWAIT", 0)
        self._tree = desk.tree
        self._disk = desk.disk
        self.handlers: dict[int, Handler] = {
            Op.READ: self.read,
            Op.WRITE: self.write,
            Op.FALLOCATE: self.allocate,
            Op.LSEEK: self.seek,
            Op.FSYNC: self.sync,
            Op.FSYNCDIR: self.sync,
        }

    def read(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """Short at the end of the file alone. What is not in memory is fetched while other requests go on."""
        _, offset, size, _, _, _, _ = READ_IN.unpack_from(body)
        fd, room = self._tree.open(self._desk.node(number)), self._room[:size]
        try:
            done = os.preadv(fd, (room,), offset, self._at_once)
        except BlockingIOError:
            done = -1
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            self._at_once = 0  # a file system that cannot tell
            done = os.preadv(fd, (room,), offset)
        if done == size or (done >= 0 and offset + done >= os.fstat(fd).st_size):
            self._desk.kernel.answer_long(unique, room[:done])
        else:
            self._threads.work(partial(_fetch, os.dup(fd), size, offset), partial(self._fetched, unique))

    def _fetched(self, unique: int, found: bytes | OSError) -> None:
        if isinstance(found, bytes):
            self._desk.kernel.answer_long(unique, found)
        else:
            self._desk.refuse(unique, found, self._desk.others, None)

    def write(self, unique: int, number: int, body: memoryview, user: int, group: int) -> None:
        """As much as the disk takes."""
        _, offset, size, flags, _, how, _ = WRITE_IN.unpack_from(body)
        desk, node = self._desk, self._desk.node(number)
        others = desk.about(node)
        id = node.id or self._tree.identify(node)

        def go() -> None:
            others = desk.about(node)  # it may have lost its last name meanwhile
            data = body[WRITE_IN.size : WRITE_IN.size + size]
            try:
                fd = self._tree.open(node)
                done = os.pwrite(fd, data, offset) if not user else _write_as(user, group, fd, data, offset)
                stat = os.fstat(fd)
                self._disk.wrote(node)
                changes: tuple[Change, ...] = (Written(id, offset, data[:done], stat.st_mtime_ns),)
                if flags & WRITE_KILL_SUIDGID and stat.st_mode & (modes.S_ISUID | modes.S_ISGID):
                    changes += self._unprivileged(node, stat)
            except OSError as error:
                desk.refuse(unique, error, others, node, offset, size)
                return
            answer = WRITE_OUT.pack(done, 0)
            if how & os.O_DSYNC:
                others.changed(changes, lambda: None)
                others.flush(id, not how & _ALL, lambda why: self._synced(unique, why, answer))
            else:
                others.changed(changes, lambda: desk.kernel.answer(unique, answer))

        others.ahead((Bytes(id, offset, size),), go)

    def allocate(self, unique: int, number: int, body: memoryview, user: int, _group: int) -> None:
        """Room, holes and zeros."""
        _, offset, length, mode, _ = FALLOCATE_IN.unpack_from(body)
        node = self._desk.node(number)
        id = self._tree.identify(node)

        def do() -> Outcome:
            fd = self._tree.open(node)
            kernel.allocate(fd, mode, offset, length)
            self._disk.wrote(node)
            stat = os.fstat(fd)
            # Unlike a write, this request does not say whether the caller may keep the setuid and setgid bits.
            modes_changed = unprivileged(fd, id, stat) if user else ()
            return (Allocated(id, mode, offset, length, stat.st_mtime_ns), *modes_changed), b""

        self._desk.change(unique, self._desk.about(node), (Bytes(id, offset, length),), do, node, (offset, length))

    def seek(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """The next data, the next hole."""
        _, offset, whence, _ = LSEEK_IN.unpack_from(body)
        fd = self._tree.open(self._desk.node(number))
        self._desk.kernel.answer(unique, NUMBER.pack(os.lseek(fd, offset, whence)))

    def sync(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """Of a file or a directory, everywhere."""
        _, flags, _ = FSYNC_IN.unpack_from(body)
        node = self._desk.node(number)
        id = self._tree.identify(node)
        others = self._desk.about(node)
        others.flush(id, bool(flags & FSYNC_DATA_ONLY), lambda why: self._synced(unique, why, b""))

    def _synced(self, unique: int, why: str, answer: bytes) -> None:
        if why:
            self._desk.kernel.refuse(unique, errno.EIO)
        else:
            self._desk.kernel.answer(unique, answer)

    def _unprivileged(self, node: Node, stat: os.stat_result) -> tuple[Changed, ...]:
        """Whoever may not set these bits takes them off by writing."""
        return unprivileged(self._tree.open(node), self._tree.identify(node), stat)


def _fetch(fd: int, size: int, offset: int) -> bytes | OSError:
    """In a thread."""
    try:
        return os.pread(fd, size, offset)
    except OSError as error:
        return error
    finally:
        os.close(fd)


def _write_as(user: int, group: int, fd: int, data: memoryview, offset: int) -> int:
    """The last blocks of a disk are root's."""
    kernel.become(user, group)
    try:
        return os.pwrite(fd, data, offset)
    finally:
        kernel.become(0, 0)


def unprivileged(fd: int, id: bytes, stat: os.stat_result) -> tuple[Changed, ...]:
    """Without the bits that let a program run as its owner or group."""
    mode = modes.S_IMODE(stat.st_mode) & ~modes.S_ISUID
    if mode & modes.S_IXGRP:
        mode &= ~modes.S_ISGID
    if mode == modes.S_IMODE(stat.st_mode):
        return ()
    os.fchmod(fd, mode)
    return (Changed(id, Attributes(mode=mode)),)
