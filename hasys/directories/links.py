"""One connection between the workers of two nodes: mutual TLS, messages in order, never a wait of the loop.

Who dials says in one plain line which group is meant (:mod:`.door`); the rest is TLS. What is sent in one turn of the
loop goes out at its end. How much the network did not take, :meth:`Link.backlog` tells whoever may send less.
"""

from __future__ import annotations

import os
import socket
import ssl
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from hasys import fastpath
from hasys.directories.pace import Pace
from hasys.directories.secured import RECORD, ROOM, Secured, Short
from hasys.directories.still import Still
from hasys.directories.talk import Settings, greeting
from hasys.fuse.loop import IN, OUT, Loop
from hasys.model.errors import HasysError
from hasys.replication.messages import Alive
from hasys.replication.outside import Buffer
from hasys.replication.wire import Frames, pack

TIMEOUT = 3.0
"""Seconds for a connection and its handshake, and without an acknowledgement of the other kernel."""
_PUSH = 1 << 17
"""Bytes that do not wait for the end of the turn: the other end begins with them."""
_ALIVE = b"".join(pack(Alive()))


class Unreached(HasysError):
    """There is no connection; the text says why."""


def dial(addresses: Sequence[str], port: int, group: str, node: str, files: Settings) -> Secured:
    """To the worker of that group on that node. Waits. Raises :class:`Unreached`."""
    why = "it has no address"
    for address in addresses:
        sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
        try:
            sock.settimeout(TIMEOUT)
            sock.connect((address, port))
            sock.sendall(greeting(group))
            return _encrypted(sock, files, node, server=False)
        except (OSError, HasysError) as e:
            sock.close()
            why = f"{address} port {port}: {_plainly(e)}"
    raise Unreached(why)


def _plainly(error: Exception) -> str:
    """What a person needs to know of it."""
    if isinstance(error, TimeoutError):
        return "no answer"
    if isinstance(error, ssl.SSLEOFError | ConnectionResetError):
        return "its worker is not ready"
    return getattr(error, "strerror", None) or str(error)


def accept(sock: socket.socket, files: Settings, nodes: Sequence[str]) -> Secured:
    """The other end. Waits. Raises :class:`Unreached` also for a node that is none of these."""
    try:
        sock.settimeout(TIMEOUT)
        return _encrypted(sock, files, *nodes, server=True)
    except (OSError, HasysError) as e:
        sock.close()
        raise Unreached(str(e)) from e


def _encrypted(sock: socket.socket, files: Settings, *nodes: str, server: bool) -> Secured:
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(TIMEOUT * 1000))
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    secured = Secured(sock, files, server)
    name = secured.shake_hands(TIMEOUT)
    if name not in nodes:
        raise Unreached(f"{name} may not write to this replica" if server else f"{name} is there, and not {nodes[0]}")
    return secured


class Link:
    """Fits :class:`hasys.replication.outside.Link`."""

    def __init__(
        self,
        loop: Loop,
        sock: Secured,
        received: Callable[[Link, int, Any], None],
        rest: Callable[[Link], None],
        broken: Callable[[Link, str], None],
        drained: Callable[[], None] = lambda: None,
        short: Short = Short(),  # noqa: B008
    ) -> None:
        """``rest``: nothing more is there to read for now; ``broken``: it ended, and not by :meth:`close`; ``drained``:
        the network took some of what waited."""
        self._loop = loop
        self._sock = sock
        self._fd = sock.fileno()
        self._received, self._rest, self._broken, self._drained = received, rest, broken, drained
        self._frames = Frames()
        self.open = True
        """Messages may come and go."""
        self.pace: Pace | None = None
        """It leaves room on the line for others."""
        self._lock = threading.Lock()
        """Of the connection: :meth:`sign` comes from another thread."""
        self.quiet = False
        self._failed = False
        self._told = self._stuck = False
        """Something is to go out at the end of the turn; the network takes no more for now."""
        self.pipe = None if fastpath.MISSING else sock.pipe(self._lock, short, loop.syncs)
        self._awaited = self.ready
        if self.pipe is not None:
            self.pipe.attend(self, received)
            self._awaited = self.pipe.ready
        loop.watch(self._fd, self._awaited)
        loop.soon(self._read)  # the first messages may have come with the last bytes of the handshake

    # ------------------------------------------------------------ as the rules want it
    def send(self, parts: Sequence[Buffer]) -> None:
        if not self.open or self._failed:
            return None
        if len(parts) > 1 and len(parts[1]) < RECORD // 2:
            parts = (b"".join(parts),)  # a record costs more than a copy
        try:
            with self._lock:  # until all of the frame is encrypted
                self.quiet = False
                for part in parts:
                    for piece in (part,) if len(part) <= _PUSH else _cut(part):
                        self._sock.encrypt(piece)
                        if self._sock.fresh >= _PUSH:
                            self._out()
        except OSError as e:
            return self.fail(e)
        if not self._told:
            self._told = True
            self._loop.soon(self.push)
        return None

    def fail(self, why: OSError) -> None:
        """A frame did not go out as a whole: who misses one must not get the next."""
        if not self._failed:
            self._failed, self.pipe, text = True, None, str(why)
            self._loop.soon(lambda: self._break(text))

    def backlog(self) -> int:
        return self._sock.waiting if self.open else 0

    def close(self, why: str) -> None:
        if self.open:
            self.push()
            self.open, self.pipe, self._awaited = False, None, self.ready  # the fast path refers to this object
            self._loop.unwatch(self._fd)
            with self._lock, suppress(OSError):
                self._sock.close()

    # ------------------------------------------------------------ out
    def sign(self) -> None:
        """A sign of life, if nothing was sent since the last one was due. From any thread: the loop may wait for a
        disk."""
        with self._lock, suppress(OSError):  # the loop will see it, too
            if self.open and self.quiet and not self._sock.stuck:
                self._sock.encrypt(_ALIVE)
                self._sock.push()
                if self._sock.stuck:
                    self._loop.soon(self.push)
            self.quiet = True

    def sever(self) -> None:
        """The other end sees it closed at once. From any thread: the loop may wait for a disk."""
        with self._lock, suppress(OSError):
            if self.open:
                with socket.socket(fileno=os.dup(self._fd)) as same:
                    same.shutdown(socket.SHUT_RDWR)

    def push(self) -> None:
        """All that was sent in this turn goes out together."""
        self._told = False
        if not self.open:
            return
        with self._lock:
            self._out()
        if self._stuck != bool(self._sock.stuck):
            self._stuck = not self._stuck
            self._loop.watch(self._fd, self._awaited, IN | OUT if self._stuck else IN)

    def _out(self) -> None:
        try:
            self._sock.push()
        except OSError as e:
            why = str(e)
            self._loop.soon(lambda: self._break(why))

    # ------------------------------------------------------------ in
    def ready(self, events: int) -> None:
        """The network has something, or takes something."""
        if events & OUT:
            self.push()
            self._drained()
        if events & ~OUT and self.open:
            self._read()

    def _read(self) -> None:
        """All that has come."""
        if not self.open or self._failed:
            return
        why, told = "", True
        try:
            if not (self.pipe or self._sock).take():
                why = "the other end closed the connection"
        except BlockingIOError:
            pass
        except OSError as e:
            why = str(e)
        try:
            told = self._hear()
        except (HasysError, OSError) as e:
            why = why or str(e)
        if told and self.open:
            self._rest(self)
        if why:
            self._break(why)

    def heard(self, error: Exception | None = None) -> None:
        """The fast path has read what came, or this was wrong."""
        if error is not None and not isinstance(error, HasysError | OSError):
            raise error
        if self.open:
            self._rest(self)
        if error is not None:
            self._break(str(error))

    def _hear(self) -> bool:
        """The messages that are complete now. False: the fast path has dealt with all."""
        if self.pipe is not None:
            return self.pipe.hear(self, self._received)
        room = self._frames.room(ROOM)
        with self._lock:
            size = self._sock.decrypt(room)
        del room  # what nobody sees any more is used again
        for number, message in self._frames.filled(size):
            self._received(self, number, message)
            if not self.open:
                break
        return True

    def _break(self, why: str) -> None:
        if self.open:
            self.close(why)
            self._broken(self, why)


def _cut(data: Buffer) -> Iterator[memoryview]:
    view = memoryview(data)
    return (view[at : at + _PUSH] for at in range(0, len(view), _PUSH))


class Signs:
    """Signs of life of a process whose loop may wait for its disk: a thread of its own gives them."""

    def __init__(self, patience: float, disks: Sequence[Still] = ()) -> None:
        """``patience``: seconds without a sign after which the other end gives this copy up; a disk that stood still
        for so long ends the links."""
        self.links: tuple[Link, ...] = ()
        self._patience = patience
        self._disks = disks
        self._end = threading.Event()
        threading.Thread(target=self._run, name="signs", daemon=True).start()

    def end(self) -> None:
        self._end.set()

    def _run(self) -> None:
        while not self._end.wait(self._patience / 4):
            stands = max((disk.seconds() for disk in self._disks), default=0.0) >= self._patience
            for link in self.links:
                if stands:
                    link.sever()
                else:
                    link.sign()
