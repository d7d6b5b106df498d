"""Test that the jobs of a worker's threads report a lack of resources. An exception would end the worker."""

import errno
import os
import selectors
import socket
from unittest import mock

import pytest

from hasys.directories.fs.inode_cache_limiter import CacheLimiter
from hasys.directories.fuse import mount
from hasys.directories.worker import primary_role
from hasys.directories.worker.peer_connections import ConnectError, dial


def error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


@pytest.mark.parametrize("number", [errno.EMFILE, errno.EAFNOSUPPORT])
def test_dial_tries_each_address_although_it_gets_no_socket(number: int) -> None:
    with (
        mock.patch.object(socket, "socket", side_effect=error(number)) as create,
        pytest.raises(ConnectError, match=os.strerror(number)),
    ):
        dial(["::1", "127.0.0.1"], 1, "shop", "n2", mock.Mock())
    assert [call.args[0] for call in create.call_args_list] == [socket.AF_INET6, socket.AF_INET]


def test_unmount_reports_an_unreadable_mount_table() -> None:
    with mock.patch.object(mount, "mount_table", side_effect=error(errno.EMFILE)):
        assert primary_role._unmount(["/srv/shop"]) == f"/srv/shop: {os.strerror(errno.EMFILE)}"


def test_eviction_ends_although_no_descriptor_is_left_for_the_remount() -> None:
    limiter = mock.Mock(_nodes=[1], _path="/srv/shop", _connection=mock.Mock(fd=3))
    limiter._threads.run_in_thread = lambda job, on_done: on_done(job())
    with mock.patch.object(selectors, "DefaultSelector", side_effect=error(errno.EMFILE)):
        CacheLimiter._prune_next(limiter, mock.MagicMock(), 0, False)
    limiter._on_remounted.assert_called_once()
