"""Two workers find each other by the agent's door, show who they are, and lose no message."""

from __future__ import annotations

import os
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from anyio.from_thread import start_blocking_portal

from hasys import fastpath
from hasys.directories import talk
from hasys.directories.agent import listening
from hasys.directories.door import Doorman
from hasys.directories.links import Link, Unreached, accept, dial
from hasys.fuse.loop import Loop
from hasys.replication.changes import Written
from hasys.replication.messages import Alive, Ping
from hasys.replication.wire import pack
from tests.certs import Authority, Files, issue, make_ca
from tests.ports import free_port

FILE = b"f" * 16


def settings(files: Files) -> talk.Settings:
    return talk.Settings("x", "shop", "n1", (), {}, str(files.ca), str(files.certificate), str(files.key), "/nowhere")


class Door:
    """With a worker behind it that shakes hands."""

    def __init__(self, folder: Path, authority: Authority) -> None:
        (folder / "directories").mkdir()
        self.files = settings(issue(authority, folder / "n2", "n2"))
        self.behind = listening(talk.door_socket(folder, "shop"), socket.SOCK_DGRAM)
        self.behind.setblocking(True)
        self.behind.settimeout(10)
        self.port = free_port()

    def accept(self, nodes: tuple[str, ...], then: Callable[[object], None]) -> threading.Thread:
        def job() -> None:
            _, fds, _, _ = socket.recv_fds(self.behind, 16, 1)
            try:
                then(accept(socket.socket(fileno=fds[0]), self.files, nodes))
            except Unreached as e:
                then(str(e))

        thread = threading.Thread(target=job)
        thread.start()
        return thread


@pytest.fixture(scope="module")
def authority() -> Authority:
    return make_ca()


@pytest.fixture(params=["", "off"])
def way(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """With the fast path, where it was built, and without."""
    monkeypatch.setattr(fastpath, "MISSING", request.param or fastpath.MISSING)


@pytest.fixture
def door(tmp_path: Path, authority: Authority) -> Iterator[Door]:
    found = Door(tmp_path, authority)
    with start_blocking_portal() as portal:
        serving = portal.start_task_soon(Doorman(tmp_path).serve, ["127.0.0.1"], found.port)
        while True:
            with socket.socket() as sock:
                if sock.connect_ex(("127.0.0.1", found.port)) == 0:
                    break
        yield found
        serving.cancel()
    found.behind.close()


def linked(door: Door, files: talk.Settings) -> tuple[object, object]:
    """Both ends, or why there is none."""
    found: list[object] = []
    thread = door.accept(("n1",), found.append)
    try:
        mine: object = dial(["127.0.0.1"], door.port, "shop", "n2", files)
    except Unreached as e:
        mine = str(e)
    thread.join()
    return mine, found[0]


@pytest.mark.usefixtures("way")
def test_messages_arrive_unchanged_however_slow_the_reader_is(door: Door, authority: Authority, tmp_path: Path) -> None:
    ends = linked(door, settings(issue(authority, tmp_path / "n1", "n1")))
    loop, got, broken = Loop(), [], []
    quiet = partial(lambda *_: None)
    near = Link(loop, ends[0], quiet, quiet, lambda _, why: broken.append(why))  # type: ignore[arg-type]
    data = os.urandom(3 << 20)
    reused = bytearray(data)
    for number in range(4):
        near.send(pack(Written(FILE, number, memoryview(reused)), number))
    near.send(pack(Ping(), 4))
    reused[:] = bytes(len(reused))  # the caller may use its buffer again
    assert near.backlog() > 1 << 20

    def received(link: Link, number: int, message: object) -> None:
        got.append((number, message if number == 4 else bytes(message.data) == data))  # type: ignore[attr-defined]
        if number == 4:
            link.close("enough")

    Link(loop, ends[1], received, quiet, quiet)  # type: ignore[arg-type]
    stop_when(loop, lambda: bool(broken))
    assert got == [(0, True), (1, True), (2, True), (3, True), (4, Ping())]
    assert (near.open, near.backlog()) == (False, 0)
    loop.close()


@pytest.mark.usefixtures("way")
def test_a_worker_whose_loop_waits_still_gives_signs_of_life(door: Door, authority: Authority, tmp_path: Path) -> None:
    ends = linked(door, settings(issue(authority, tmp_path / "n1", "n1")))
    loop, got = Loop(), []
    quiet = partial(lambda *_: None)
    near = Link(loop, ends[0], lambda _, number, message: got.append(message), quiet, quiet)  # type: ignore[arg-type]
    far = Link(loop, ends[1], quiet, quiet, quiet)  # type: ignore[arg-type]
    far.send(pack(Ping(), 1))
    far.sign()  # something was sent since the last time
    far.sign()
    stop_when(loop, lambda: len(got) == 2)
    assert got == [Ping(), Alive()]
    near.close("")
    far.close("")
    loop.close()


def test_who_misses_a_frame_gets_no_other_one(
    door: Door, authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ends = linked(door, settings(issue(authority, tmp_path / "n1", "n1")))
    loop, broken, tried, quiet = Loop(), [], [], partial(lambda *_: None)
    near = Link(loop, ends[0], quiet, quiet, lambda _, why: broken.append(why))  # type: ignore[arg-type]

    def encrypt(data: object) -> None:
        tried.append(data)
        raise ssl.SSLError("no more")

    monkeypatch.setattr(ends[0], "encrypt", encrypt)
    near.send(pack(Ping(), 1))
    near.send(pack(Ping(), 2))
    stop_when(loop, lambda: bool(broken))
    assert "no more" in broken[0]
    assert len(tried) == 1
    ends[1].close()  # type: ignore[attr-defined]
    loop.close()


def test_who_is_not_meant_is_refused(door: Door, authority: Authority, tmp_path: Path) -> None:
    mine, theirs = linked(door, settings(issue(authority, tmp_path / "n3", "n3")))
    assert "n3 may not write to this replica" in str(theirs)
    if not isinstance(mine, str):
        mine.close()  # type: ignore[attr-defined]
    stranger = settings(issue(make_ca(), tmp_path / "s", "n1"))
    mine, theirs = linked(door, stranger)
    assert "certificate" in str(mine)
    assert isinstance(theirs, str)


@pytest.mark.parametrize("line", [b"GET / HTTP/1.1\r\n", b"hasys directories 1 ../x\n", b"x" * 500])
def test_the_door_closes_on_anything_else(door: Door, line: bytes) -> None:
    with socket.create_connection(("127.0.0.1", door.port)) as sock:
        sock.settimeout(10)
        sock.sendall(line)
        with suppress(ConnectionResetError):
            assert sock.recv(10) == b""


def stop_when(loop: Loop, done: Callable[[], bool]) -> None:
    end = time.monotonic() + 20

    def look() -> None:
        if done() or time.monotonic() > end:
            loop.stop()
        else:
            loop.later(0.005, look)

    look()
    loop.run()
    assert done()
