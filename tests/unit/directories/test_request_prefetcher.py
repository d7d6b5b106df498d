"""Test when a deferred request reaches its handler."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.directories.fs import request_prefetcher
from hasys.directories.fs.tree import Tree
from hasys.directories.fuse.protocol import GETXATTR, IN_HEADER, ROOT_NODE, Op
from tests.support.directories.manual_loop import ManualLoop


@pytest.mark.parametrize("disk_hangs", [False, True])
def test_request_is_handled_once_even_if_the_disk_hangs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disk_hangs: bool
) -> None:
    monkeypatch.setattr(request_prefetcher, "MAX_PREFETCH_SECONDS", 0.0)
    tree, connection, loop = Tree(os.open(tmp_path, os.O_RDONLY)), Mock(fd=3), Mock(readers=ManualLoop())
    loop.metadata_readers = None
    context = Mock(tree=tree, connection=connection, node=lambda _: tree.root)
    request = IN_HEADER.pack(0, Op.LISTXATTR, 1, ROOT_NODE, 0, 0, 7, 0, 0) + GETXATTR.pack(0, 0)
    request_prefetcher.RequestPrefetcher(context, loop).handle(memoryview(request))
    os.close(tree.open(tree.root))
    connection.dispatch.assert_not_called()
    timer = loop.call_later.call_args.args[1]
    for step in (timer, loop.readers.run) if disk_hangs else (loop.readers.run, timer):
        step()
        connection.dispatch.assert_called_once_with(request)
