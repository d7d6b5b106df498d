"""Test the ownership tokens of two nodes without a third voter: the order of their writes, and what ends a token."""

import threading
import time
from collections.abc import Mapping
from pathlib import Path

import pytest

from hasys.config.state import records
from hasys.guard import ownership_tokens, worker_thread
from hasys.guard.event_loop import EventLoop
from hasys.guard.state_file import PersistentState, StateFile
from hasys.lease.holder import ISOLATION_TTLS, LeaseHolder
from hasys.lease.holder_state import HolderState
from hasys.model.errors import Refused
from tests.proofs import proves
from tests.support.full_disk import limit_file_size
from tests.support.guard.fakes import TIMING
from tests.support.guard.token_harness import APP, IP, PLAN, TokenHarness
from tests.support.messages import has_message, pattern


@pytest.fixture
def serving() -> TokenHarness:
    harness = TokenHarness({})
    assert harness.guard.plan(PLAN) == "pending"
    harness.advance(0.2, web=(5, 7))
    harness.machine.existing |= {IP.address, APP.path}
    return harness


def test_token_is_saved_in_state_before_unblocking_and_on_disk_later(serving: TokenHarness) -> None:
    assert serving.address_filter.held == {"web": {IP.address}}
    assert serving.state_file.saved.tokens == {"web": 5}
    assert serving.disk.content == {}
    serving.disk.complete()
    assert serving.disk.content == {"web": 5}


def test_held_group_continues_without_leader(serving: TokenHarness) -> None:
    serving.advance_isolated(60.0)
    assert serving.address_filter.held == {"web": {IP.address}}
    assert serving.address_filter.until["web"] > serving.loop.time
    assert serving.reported_tokens() == {"web": 5}


def test_revoked_group_is_fenced_and_token_is_reported_until_removed_from_disk(
    serving: TokenHarness,
) -> None:
    serving.disk.complete()
    serving.advance(0.3)
    assert serving.address_filter.held == {}
    assert not serving.machine.existing
    assert serving.state_file.saved.released_epochs == {"web": 5}
    assert serving.reported_tokens() == {"web": 5}, "the disk still knows it"
    serving.disk.complete()
    serving.loop.advance(0.0)
    assert serving.disk.content == {}
    assert serving.state_file.saved.tokens == {}
    assert serving.reported_tokens() == {}


def test_failed_token_removal_is_reported_and_retried(serving: TokenHarness) -> None:
    serving.disk.complete()
    serving.advance(0.3)
    serving.disk.complete(OSError(28, "No space left on device"))
    assert "No space left" in serving.guard.health().message
    assert serving.reported_tokens() == {"web": 5}
    serving.advance_isolated(ownership_tokens.RETRY_SECONDS + 0.1)
    serving.disk.complete()
    serving.loop.advance(0.0)
    assert serving.reported_tokens() == {}
    assert serving.guard.health().armed


def test_cold_start_starts_group_with_token_after_isolation_timeout() -> None:
    harness = TokenHarness({"web": 5})
    assert harness.guard.plan(PLAN) == "pending"
    harness.advance_isolated(ISOLATION_TTLS * TIMING.ttl - 0.2)
    assert harness.address_filter.held == {}
    harness.advance_isolated(0.4)
    assert harness.address_filter.held == {"web": {IP.address}}


def test_group_without_token_never_starts_without_leader() -> None:
    harness = TokenHarness({"db": 2})
    assert harness.guard.plan(PLAN) == "pending"
    harness.advance_isolated(60.0)
    assert harness.address_filter.held == {}


def test_suspended_node_is_blocked_first_and_resumes_without_restart(serving: TokenHarness) -> None:
    serving.loop.time += 5.0
    serving.advance_isolated(1.0)
    assert serving.guard.permit_state("web", 5) == "pending"
    assert serving.machine.existing == {IP.address, APP.path}, "the kernel has muted it; nothing was killed"
    serving.advance_isolated(ISOLATION_TTLS * TIMING.ttl)
    assert serving.guard.permit_state("web", 5) == "permitted"


def test_holder_reports_its_initial_tokens() -> None:
    holder = LeaseHolder(
        "c",
        "n1",
        ("n1", "n2"),
        TIMING,
        "b",
        lambda: 1,
        HolderState({}, {}),
        {},
        policy="safe",
        tokens={"web": 5, "db": 1},
    )
    message, _ = holder.make_keepalive(1.0)
    assert dict(message.retained or ()) == {"web": 5, "db": 1}


def test_tokens_round_trip_through_state_file(tmp_path: Path) -> None:
    state_file = StateFile(tmp_path)
    state_file.save(PersistentState(tokens={"web": 5}))
    assert state_file.load().tokens == {"web": 5}


@proves("T63")
def test_token_file_is_replaced_atomically_and_refused_when_corrupt(tmp_path: Path) -> None:
    path = tmp_path / "data" / "tokens"
    assert ownership_tokens.load(path) == {}
    worker_thread.save(path, {"web": 5})
    worker_thread.save(path, {"web": 6, "db": 1})
    assert ownership_tokens.load(path) == {"web": 6, "db": 1}
    assert {*path.parent.iterdir()} == {path, records.copy_path(path)}
    records.copy_path(path).unlink()
    for corrupt in (b'{"web": 6', b"[]", b"[" * 9999, b'{"web": -1}', b'{"web": 1e400}', b'{"web": %d}' % 2**64):
        path.write_bytes(corrupt)
        with pytest.raises(Refused, match=pattern("guard_tokens.unreadable")):
            ownership_tokens.load(path)


@pytest.fixture
def loop() -> EventLoop:
    return EventLoop(time.monotonic)


def test_world_writable_directory_is_reported_and_write_succeeds_once_fixed(tmp_path: Path, loop: EventLoop) -> None:
    directory, results = tmp_path / "data", list[OSError | None]()
    directory.mkdir()
    directory.chmod(0o777)
    writer = worker_thread.start_file_writer(directory / "tokens", loop)
    writer.submit({"web": 1}, results.append)
    while not results:
        loop.run_once()
    assert results[0] is not None
    assert has_message(str(results[0].strerror), "private_file.directory_writable")
    directory.chmod(0o700)
    writer.submit({"web": 1}, results.append)
    while len(results) < 2:
        loop.run_once()
    assert results[1] is None
    assert ownership_tokens.load(directory / "tokens") == {"web": 1}


def test_hanging_disk_does_not_block_guard(tmp_path: Path, loop: EventLoop) -> None:
    unblock, results = threading.Event(), list[OSError | None]()
    written = list[Mapping[str, int]]()

    def slow_save(path: Path, content: Mapping[str, int]) -> None:
        unblock.wait(10)
        written.append(content)
        if content == {"web": 2}:
            raise OSError(5, "Input/output error")

    writer = worker_thread.start_file_writer(tmp_path / "tokens", loop, slow_save)
    writer.submit({"web": 1}, results.append)
    writer.submit({"web": 2}, results.append)
    assert written == []
    unblock.set()
    while len(results) < 2:
        loop.run_once()
    assert written == [{"web": 1}, {"web": 2}]
    assert results[0] is None
    assert isinstance(results[1], OSError)


def test_partial_write_keeps_previous_token_file(tmp_path: Path) -> None:
    path = tmp_path / "data" / "tokens"
    worker_thread.save(path, {"web": 5})
    with limit_file_size(20), pytest.raises(OSError, match="File too large"):
        worker_thread.save(path, {"a-group-with-a-long-name": 6, "db": 1})
    assert ownership_tokens.load(path) == {"web": 5}
    assert {*path.parent.iterdir()} == {path, records.copy_path(path)}
