"""Checks of hasys.portable that run with the Windows build of Python. The script ends by simulating a suspension."""

import asyncio
import os
import socket
import sys
import tempfile
import threading
from contextlib import suppress
from pathlib import Path

from hasys.model.errors import Refused
from hasys.portable import files as portable_files
from hasys.portable import sockets
from hasys.portable.windows import server
from hasys.store.leader.lease_sockets import bind_socket
from hasys.store.log.file_operations import LogDirectory, replace_atomically
from hasys.util import files
from hasys.util.role_lock import RoleLock

directory = Path(tempfile.mkdtemp())

log, rival = LogDirectory(directory / "log"), LogDirectory(directory / "log")
assert log.try_lock()
assert not rival.try_lock()
for content in (b"old", b"a\n\r\n\x1a"):  # Text mode would change the line ends, and cut the file at Ctrl-Z.
    replace_atomically(log, "file", content)
log.overwrite("file", 0, b"b")
log.append("file", b"\x1a")
log.close()
log.append("file", b"\n")
assert log.read("file") == b"b\n\r\n\x1a\x1a\n", log.read("file")
assert rival.try_lock()

key = directory / "key"
files.replace_file(key, b"old")
threading.Timer(0.1, key.open().close).start()
files.replace_file(key, b"new")
files.check_private(key)

staged = directory / "staged"
staged.mkdir()
threading.Timer(0.1, (staged / "scanned").open("wb").close).start()
portable_files.replace(staged, directory / "final")

role = RoleLock(directory / "run", "store")
role.acquire()
assert RoleLock(directory / "run", "store").holder().pid == os.getpid()
try:
    with files.exclusive_lock(directory, "busy"), files.exclusive_lock(directory, "busy"):
        sys.exit("a directory was locked twice")
except Refused:
    pass

with socket.create_server(("127.0.0.1", 0)) as listener:
    assert sockets.is_port_in_use(*listener.getsockname())


async def receive_after_unreachable_port() -> None:
    """Windows reports an ICMP error for an earlier datagram as an error of the next receive call."""
    received = asyncio.Event()
    with bind_socket("127.0.0.1", 0) as gone:
        closed_address = gone.getsockname()
    with bind_socket("127.0.0.1", 0) as sock:

        def on_readable() -> None:
            with suppress(OSError):
                sock.recvfrom(100)
                received.set()

        asyncio.get_running_loop().add_reader(sock, on_readable)
        sock.sendto(b"lost", closed_address)
        sock.sendto(b"delivered", sock.getsockname())
        await asyncio.wait_for(received.wait(), 30)
        asyncio.get_running_loop().remove_reader(sock)


server.run_event_loop(receive_after_unreachable_port())


async def suspend() -> None:
    loop = asyncio.get_running_loop()
    assert len({loop.time() for _ in range(1000)}) > 500
    print("checked", flush=True)
    slept.append(60)
    await asyncio.sleep(0.01)
    print("continued after the suspension", flush=True)


slept: list[int] = []
since_boot = server.seconds_since_boot
server.seconds_since_boot = lambda: since_boot() + sum(slept)
server.run_event_loop(suspend())
