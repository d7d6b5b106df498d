"""Tests that the lab can read, at any moment, exactly what a probe has recorded."""

import os
from collections.abc import Iterator

import pytest

from hasys.lab.records import Question, Recorder, read
from hasys.linux import syscalls


@pytest.fixture
def record_fd() -> Iterator[int]:
    fd = syscalls.memfd_create("record")
    yield fd
    os.close(fd)


def test_requests_and_responses_are_read_in_order(record_fd: int) -> None:
    recorder = Recorder(record_fd)
    first = recorder.asked(1_000_000_000, target=3, kind=1)
    recorder.asked(2_000_000_000)
    recorder.answered(first, 1_500_000_000)
    assert read(record_fd) == [Question(1.0, 1.5, 3, 1), Question(2.0, None)]


def test_requests_can_be_read_from_a_given_time(record_fd: int) -> None:
    recorder = Recorder(record_fd)
    for i in range(10):
        recorder.asked(i * 1_000_000_000)
    assert [q.sent for q in read(record_fd, since=6.5)] == [7.0, 8.0, 9.0]


def test_response_to_unknown_request_is_ignored(record_fd: int) -> None:
    recorder = Recorder(record_fd)
    recorder.asked(1)
    recorder.answered(7, 2)
    assert len(read(record_fd)) == 1
