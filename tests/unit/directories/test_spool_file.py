"""Test that a spooled batch survives a restart if and only if it was sealed."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from hasys.directories.protocol.changes import ROOT, Written
from hasys.directories.protocol.messages import AbsentNames
from hasys.directories.storage.spool_file import SpoolFile

ID = b"f" * 16
MESSAGES = (AbsentNames(ROOT, (b"a", b"b")), Written(ID, 0, b"x" * (3 << 20)), Written(ID, 5, b"y"))


@pytest.fixture
def directory_fd(tmp_path: Path) -> Iterator[int]:
    fd = os.open(tmp_path, os.O_RDONLY)
    yield fd
    os.close(fd)


def run_inline(prepare: Callable[[], Callable[[], Any]], on_done: Callable[[Any], None]) -> None:
    on_done(prepare()())


def open_spool(directory_fd: int, share: float = 0.5) -> SpoolFile:
    writer: Any = SimpleNamespace(submit=run_inline)
    return SpoolFile(directory_fd, "round", writer, share, 1 << 40)


def test_sealed_batch_is_available_to_the_next_worker(directory_fd: int, tmp_path: Path) -> None:
    spool, done = open_spool(directory_fd), []
    assert all(spool.add(message) for message in MESSAGES)
    spool.seal(lambda: done.append(True))
    spool.close()
    reopened = open_spool(directory_fd)
    assert (done, reopened.sealed) == ([True], True)
    assert [bytes(m.data) if isinstance(m, Written) else m for m in reopened.read()] == [
        m.data if isinstance(m, Written) else m for m in MESSAGES
    ]
    reopened.clear()
    assert os.listdir(tmp_path) == []


def test_resuming_does_not_read_what_was_already_sent(directory_fd: int) -> None:
    spool = open_spool(directory_fd)
    for _ in range(2):
        spool.clear()
        assert all(spool.add(Written(ID, number, bytes(300_000))) for number in range(30))
    for start in range(31):
        assert [message.offset for message in spool.read(start)] == list(range(start, 30))
    with patch("os.preadv", wraps=os.preadv) as read:
        next(spool.read(29))
    assert read.call_count == 1


def test_unsealed_batch_is_discarded(directory_fd: int, tmp_path: Path) -> None:
    spool = open_spool(directory_fd)
    spool.add(MESSAGES[0])
    spool.close()
    assert not open_spool(directory_fd).sealed
    assert os.listdir(tmp_path) == []


def test_batch_uses_no_more_than_its_share_of_the_disk(directory_fd: int) -> None:
    spool = open_spool(directory_fd, share=0.0)
    assert not spool.add(MESSAGES[1])
    assert spool.free_bytes() < 0
