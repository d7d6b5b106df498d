"""Test the lookups and listings that the native fast path defers, with a socket in place of ``/dev/fuse``."""

import errno
import os
import select
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.directories import native
from hasys.directories.fs import request_prefetcher
from hasys.directories.fs.directory_entry_requests import NamespaceHandlers
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import Node, Tree
from hasys.directories.fuse.connection import FuseConnection
from hasys.directories.fuse.protocol import IN_HEADER, OUT_HEADER, READ_IN, UINT64, Op
from tests.support.directories.manual_loop import ManualLoop

pytestmark = pytest.mark.skipif(bool(native.DISABLED_REASON), reason=native.DISABLED_REASON)
_LISTING = READ_IN.pack(0, 0, 4096, 0, 0, 0, 0)


class Mount:
    """The request path of one mount. The test decides when prefetches end and timers fire."""

    def __init__(self, path: Path, stack: ExitStack) -> None:
        (path / "sub").mkdir()
        (path / "sub/file").touch()
        self.tree = tree = Tree(os.open(path, os.O_RDONLY))
        stack.callback(lambda: [os.close(node.file) for node in tree.nodes.values() if node.file is not None])
        self.sub, _ = tree.lookup(tree.root, b"sub")
        pair = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
        self._kernel, device = map(stack.enter_context, pair)
        self._readers = stack.enter_context(closing(native.extension.MetadataReaders()))
        self.loop = Mock(metadata_readers=self._readers, readers=ManualLoop())
        self.connection = connection = FuseConnection(device.fileno(), Mock())
        context = RequestContext(Mock(tree=tree), Mock(), connection, Mock())
        connection.handlers.update(NamespaceHandlers(context, Mock()).handlers)
        connection.prefetcher = request_prefetcher.RequestPrefetcher(context, self.loop)
        self.requests = native.extension.Requests(
            connection, tree.nodes, {}, Mock(), Mock(), Mock(), None, tree, Mock()
        )

    def send(self, op: Op, node: Node, body: bytes) -> None:
        self._kernel.send(IN_HEADER.pack(IN_HEADER.size + len(body), op, 1, node.inode, 0, 0, 1, 0, 0) + body)
        self.requests.ready(0)

    def finish_prefetch(self) -> None:
        poller = select.poll()
        poller.register(self._readers.fd, select.POLLIN)
        assert poller.poll(60_000)
        os.eventfd_read(self._readers.fd)
        self._readers.ready(0)

    def reply_errno(self) -> int | None:
        """Return the errno of the next reply, or None if there is no reply."""
        try:
            return -int(OUT_HEADER.unpack_from(self._kernel.recv(1 << 16))[1])
        except BlockingIOError:
            return None


@pytest.fixture
def mount(tmp_path: Path) -> Iterator[Mount]:
    with ExitStack() as stack:
        yield Mount(tmp_path, stack)


@pytest.mark.parametrize("disk_hangs", [False, True])
def test_listing_is_answered_once(mount: Mount, monkeypatch: pytest.MonkeyPatch, disk_hangs: bool) -> None:
    monkeypatch.setattr(request_prefetcher, "MAX_PREFETCH_SECONDS", 0.0)
    references = sys.getrefcount(mount.requests)
    mount.send(Op.READDIRPLUS, mount.sub, _LISTING)
    errnos, timer = [mount.reply_errno()], mount.loop.call_later.call_args.args[1]
    for step in (timer, mount.finish_prefetch) if disk_hangs else (mount.finish_prefetch, timer):
        step()
        errnos.append(mount.reply_errno())
    leaked = sys.getrefcount(mount.requests) - references
    assert (errnos, leaked) == ([None, 0, None], 0)
    assert mount.tree.lookup(mount.sub, b"file")[0].lookups == 1


def test_reply_reflects_a_change_after_the_prefetch(mount: Mount, tmp_path: Path) -> None:
    mount.send(Op.LOOKUP, mount.sub, b"new\0")
    (tmp_path / "sub/new").touch()
    mount.finish_prefetch()
    assert mount.reply_errno() == 0
    assert mount.tree.lookup(mount.sub, b"new")[0].lookups == 1


@pytest.mark.parametrize("is_warm", [False, True])
def test_link_waits_for_a_thread_to_find_a_name_of_its_file(mount: Mount, tmp_path: Path, is_warm: bool) -> None:
    os.link(tmp_path / "sub/file", tmp_path / "known")
    node, _ = mount.tree.lookup(mount.tree.root, b"known")
    node.lookups += 1
    mount.tree.open(node)
    (tmp_path / "known").unlink()
    mount.tree.record_name_removed(node, mount.tree.root, b"known", is_last=False)
    names: list[bytes | None] = []
    mount.connection.handlers[Op.LINK] = lambda *_: names.append(node.name)
    mount.connection.prefetcher.warm_clients = {1} if is_warm else set()
    mount.send(Op.LINK, mount.sub, UINT64.pack(node.inode) + b"new\0")
    assert (node.name, names) == (b"", [])
    mount.loop.readers.run()
    assert names == [b"file"]


def test_python_reports_the_error_of_a_deferred_request(mount: Mount) -> None:
    mount.send(Op.READDIR, mount.sub, _LISTING)
    mount.tree.drop_if_unused(mount.sub)
    mount.finish_prefetch()
    assert mount.reply_errno() == errno.ESTALE


def test_request_has_no_effect_after_the_unmount(mount: Mount) -> None:
    mount.send(Op.READDIRPLUS, mount.sub, _LISTING)
    mount.connection.fd = -1
    mount.finish_prefetch()
    assert (mount.reply_errno(), mount.sub.refs) == (None, 0)


def test_python_thread_takes_a_path_that_is_too_long_for_the_kernel(mount: Mount) -> None:
    node, name = mount.sub, b"n" * 255
    for _ in range(17):
        os.mkdir(name, dir_fd=mount.tree.open(node))
        node, _ = mount.tree.lookup(node, name)
    mount.tree._recent.clear()
    mount.tree._close_oldest_descriptors()
    mount.send(Op.LOOKUP, node, b"absent\0")
    assert mount.reply_errno() is None
    mount.loop.readers.run()
    assert mount.reply_errno() == 0
