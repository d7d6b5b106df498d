"""The comparison of timeline histories, and the decision about what a diverged replica must keep."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.model.copies import Copies
from hasys.postgresql import divergence
from hasys.postgresql.disk import Control
from hasys.postgresql.divergence import Keep, Span, diverged, history
from hasys.postgresql.source import Source

SEGMENT = 1 << 20
COMMIT = "rmgr: Transaction len (rec/tot): 34/ 34, tx: {}, lsn: 0/00100080, prev 0/00100040, desc: {}"
MESSAGE = 'rmgr: LogicalMessage len (rec/tot): 5/ 5, tx: {}, lsn: 0/1, prev 0/0, desc: MESSAGE prefix "hasys"'


def primary(timeline: int, forks: dict[int, int]) -> Source:
    return Source(15, "system", timeline, timeline, "", 0, forks)


@pytest.mark.parametrize(
    ("own", "source", "expected"),
    [
        pytest.param(({1: 10}, 2), ({1: 10}, 2), [], id="same timeline"),
        pytest.param(({1: 10}, 2), ({1: 10, 2: 50}, 3), [Span(2, 50)], id="failover"),
        pytest.param(({1: 10, 2: 50}, 103), ({1: 10}, 2), [Span(103, 50)], id="the source stayed on its timeline"),
        pytest.param(({1: 10, 2: 50}, 3), ({1: 10, 2: 50}, 4), [Span(3, 50)], id="both forked at one position"),
        pytest.param(({1: 10, 2: 40}, 3), ({1: 10, 2: 50}, 4), [Span(3, 40)], id="this one forked earlier"),
        pytest.param(({1: 10, 2: 60}, 3), ({1: 10, 2: 50}, 4), [Span(2, 50, 60), Span(3, 60)], id="it forked later"),
    ],
)
def test_diverged_spans(own: Any, source: Any, expected: list[Span]) -> None:
    assert diverged(history(*own), history(*source)) == expected


def test_a_timeline_number_with_another_start_is_reused() -> None:
    assert divergence.reuses_timeline(history({1: 10}, 2), history({1: 11, 2: 50}, 3))
    assert not divergence.reuses_timeline(history({1: 10, 2: 20}, 103), history({1: 10, 2: 50}, 3))


@pytest.mark.parametrize(
    ("timeline", "given_up", "source", "expected"),
    [
        pytest.param(2, 0, primary(3, {1: 1, 2: 50}), True, id="ordinary failover"),
        pytest.param(3, 2, primary(4, {1: 1, 2: 9, 3: 50}), True, id="ordinary failover after a forced one"),
        pytest.param(2, 2, primary(3, {1: 1, 2: 50}), False, id="forced failover"),
        pytest.param(2, 3, primary(4, {1: 1, 2: 50, 3: 60}), False, id="the first of two forced failovers"),
        pytest.param(3, 2, primary(103, {1: 1, 2: 9, 3: 50}), False, id="the other site had an outdated record"),
        pytest.param(103, 0, primary(2, {1: 1}), False, id="the site that yields"),
    ],
)
def test_only_an_unforced_failover_is_synchronous(timeline: int, given_up: int, source: Source, expected: bool) -> None:
    assert divergence.was_synchronous_failover([Span(timeline, 50)], Copies(given_up=given_up), source) is expected


@pytest.mark.parametrize(
    ("commits", "synchronous", "expected"),
    [
        (0, False, Keep.NOTHING),
        (1, False, Keep.EVERYTHING),
        (None, False, Keep.EVERYTHING),
        (100, True, Keep.WAL),
        (101, True, Keep.EVERYTHING),
        (None, True, Keep.WAL),
    ],
)
def test_what_is_kept(commits: int | None, synchronous: bool, expected: Keep) -> None:
    assert divergence.what_to_keep(commits, synchronous=synchronous, max_sessions=100) is expected


def test_prepared_transactions_count_and_the_commits_of_hasys_do_not() -> None:
    records = [MESSAGE.format(7), COMMIT.format(7, "COMMIT"), COMMIT.format(8, "ABORT")]
    assert divergence.commits_in(records) == 0
    assert divergence.commits_in([*records, COMMIT.format(9, "COMMIT"), COMMIT.format(10, "PREPARE gid")]) == 2


def count(directory: Path, script: str | None, *, checkpoint: int = 0, written: int | None = 1) -> int | None:
    """Count commits from the start of segment 1 on, with a script as pg_waldump."""
    (directory / "pg_wal").mkdir()
    if written is not None:
        header = bytes(8) + (written * SEGMENT).to_bytes(8, "little")
        (directory / "pg_wal/000000020000000000000001").write_bytes(header)
    if script is not None:
        (directory / "pg_waldump").write_text(f"#!/bin/sh\n{script}\n")
        (directory / "pg_waldump").chmod(0o755)
    cluster: Any = SimpleNamespace(data=directory, program=lambda name: str(directory / name))
    control = Control("system", "in production", 2, checkpoint, 0, 0)
    return divergence.count_commits(cluster, control, [Span(2, SEGMENT + 64)], SEGMENT)


END_OF_WAL = "echo 'pg_waldump: error: error in WAL record at 0/100080: invalid record length' >&2; exit 1"


def test_commits_are_counted_up_to_the_end_of_the_wal(tmp_path: Path) -> None:
    assert count(tmp_path, f"echo '{COMMIT.format(9, 'COMMIT')}'; {END_OF_WAL}") == 1


@pytest.mark.parametrize("script", [None, "exit 127", "kill -9 $$", "echo 'could not read file' >&2; exit 1"])
def test_the_count_is_unknown_if_pg_waldump_is_missing_or_fails(tmp_path: Path, script: str | None) -> None:
    assert count(tmp_path, script) is None


def test_the_count_is_unknown_if_the_wal_is_unreadable_before_the_last_checkpoint(tmp_path: Path) -> None:
    assert count(tmp_path, END_OF_WAL, checkpoint=SEGMENT + 4096) is None


def test_the_count_is_unknown_if_a_checkpoint_has_removed_the_wal(tmp_path: Path) -> None:
    assert count(tmp_path, END_OF_WAL, checkpoint=5 * SEGMENT, written=None) is None


def test_a_recycled_segment_holds_no_commits(tmp_path: Path) -> None:
    assert count(tmp_path, None, written=0) == 0


def test_a_site_that_wrote_on_its_own_timeline_is_no_synchronous_failover() -> None:
    """The first site failed over by itself meanwhile, from a position just before that of the other site's fork."""
    spans = diverged(history({1: 1, 2: 9, 3: 60}, 104), history({1: 1, 2: 9, 3: 50}, 4))
    assert not divergence.was_synchronous_failover(spans, Copies(), primary(4, {1: 1, 2: 9, 3: 50}))
