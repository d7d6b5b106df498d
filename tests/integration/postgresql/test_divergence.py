"""Tests for comparing timeline histories, and for deciding what a diverged replica must preserve."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.model.database_replica_record import ReplicaRecord
from hasys.resources.postgresql import divergence
from hasys.resources.postgresql.control_data import ControlData, ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.divergence import PreservationScope, WalSpan, diverged_spans, history_spans
from hasys.resources.postgresql.remote_primary_queries import UpstreamState

SEGMENT = 1 << 20
COMMIT = "rmgr: Transaction len (rec/tot): 34/ 34, tx: {}, lsn: 0/00100080, prev 0/00100040, desc: {}"
MESSAGE = 'rmgr: LogicalMessage len (rec/tot): 5/ 5, tx: {}, lsn: 0/1, prev 0/0, desc: MESSAGE prefix "hasys"'


def primary(timeline: int, forks: dict[int, int]) -> UpstreamState:
    return UpstreamState(15, "system", timeline, timeline, "", 0, forks)


@pytest.mark.parametrize(
    ("own", "source", "expected"),
    [
        pytest.param(({1: 10}, 2), ({1: 10}, 2), [], id="same timeline"),
        pytest.param(({1: 10}, 2), ({1: 10, 2: 50}, 3), [WalSpan(2, 50)], id="failover"),
        pytest.param(({1: 10, 2: 50}, 103), ({1: 10}, 2), [WalSpan(103, 50)], id="the source stayed on its timeline"),
        pytest.param(({1: 10, 2: 50}, 3), ({1: 10, 2: 50}, 4), [WalSpan(3, 50)], id="both forked at one position"),
        pytest.param(({1: 10, 2: 40}, 3), ({1: 10, 2: 50}, 4), [WalSpan(3, 40)], id="this one forked earlier"),
        pytest.param(
            ({1: 10, 2: 60}, 3), ({1: 10, 2: 50}, 4), [WalSpan(2, 50, 60), WalSpan(3, 60)], id="it forked later"
        ),
    ],
)
def test_diverged_spans_are_those_missing_from_upstream_history(own: Any, source: Any, expected: list[WalSpan]) -> None:
    assert diverged_spans(history_spans(*own), history_spans(*source)) == expected


def test_timeline_number_with_different_start_counts_as_reused() -> None:
    assert divergence.reuses_timeline(history_spans({1: 10}, 2), history_spans({1: 11, 2: 50}, 3))
    assert not divergence.reuses_timeline(history_spans({1: 10, 2: 20}, 103), history_spans({1: 10, 2: 50}, 3))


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
def test_only_unforced_failover_is_synchronous(
    timeline: int, given_up: int, source: UpstreamState, expected: bool
) -> None:
    assert (
        divergence.was_synchronous_failover([WalSpan(timeline, 50)], ReplicaRecord(given_up=given_up), source)
        is expected
    )


@pytest.mark.parametrize(
    ("commits", "synchronous", "expected"),
    [
        (0, False, PreservationScope.NOTHING),
        (1, False, PreservationScope.EVERYTHING),
        (None, False, PreservationScope.EVERYTHING),
        (100, True, PreservationScope.WAL),
        (101, True, PreservationScope.EVERYTHING),
        (None, True, PreservationScope.WAL),
    ],
)
def test_preserved_data_depends_on_commit_count_and_failover_type(
    commits: int | None, synchronous: bool, expected: PreservationScope
) -> None:
    assert divergence.choose_what_to_preserve(commits, synchronous=synchronous, max_sessions=100) is expected


def test_commit_count_includes_prepared_and_excludes_hasys_transactions() -> None:
    records = [MESSAGE.format(7), COMMIT.format(7, "COMMIT"), COMMIT.format(8, "ABORT")]
    assert divergence.count_waldump_commits(records) == 0
    assert (
        divergence.count_waldump_commits([*records, COMMIT.format(9, "COMMIT"), COMMIT.format(10, "PREPARE gid")]) == 2
    )


def create_cluster(directory: Path, script: str | None, written: int | None = 1) -> Any:
    """Return a cluster that has segment 1 of timeline 2, with ``script`` standing in for ``pg_waldump``."""
    (directory / "pg_wal").mkdir()
    if written is not None:
        header = bytes(8) + (written * SEGMENT).to_bytes(8, "little")
        (directory / "pg_wal/000000020000000000000001").write_bytes(header)
    if script is not None:
        (directory / "pg_waldump").write_text(f"#!/bin/sh\n{script}\n")
        (directory / "pg_waldump").chmod(0o755)
    return SimpleNamespace(data=directory, command=lambda name: [str(directory / name)])


def count_commits_with(
    directory: Path, script: str | None, *, checkpoint: int = 0, written: int | None = 1
) -> int | None:
    """Count the commits from the start of segment 1."""
    cluster = create_cluster(directory, script, written)
    control = ControlData("system", "in production", 2, checkpoint, 0, 0)
    return divergence.count_commits(cluster, control, [WalSpan(2, SEGMENT + 64)], SEGMENT)


END_OF_WAL = "echo 'pg_waldump: error: error in WAL record at 0/100080: invalid record length' >&2; exit 1"


def test_commits_are_counted_up_to_end_of_wal(tmp_path: Path) -> None:
    assert count_commits_with(tmp_path, f"echo '{COMMIT.format(9, 'COMMIT')}'; {END_OF_WAL}") == 1


@pytest.mark.parametrize("script", [None, "exit 127", "kill -9 $$", "echo 'could not read file' >&2; exit 1"])
def test_commit_count_is_unknown_when_pg_waldump_is_missing_or_fails(tmp_path: Path, script: str | None) -> None:
    assert count_commits_with(tmp_path, script) is None


def test_commit_count_is_unknown_when_wal_is_unreadable_before_checkpoint(tmp_path: Path) -> None:
    assert count_commits_with(tmp_path, END_OF_WAL, checkpoint=SEGMENT + 4096) is None


def test_commit_count_is_unknown_when_checkpoint_has_removed_wal(tmp_path: Path) -> None:
    assert count_commits_with(tmp_path, END_OF_WAL, checkpoint=5 * SEGMENT, written=None) is None


def test_recycled_segment_holds_no_commits(tmp_path: Path) -> None:
    assert count_commits_with(tmp_path, None, written=0) == 0


def test_failover_is_not_synchronous_when_site_wrote_on_own_timeline() -> None:
    """Meanwhile the first site failed over locally, from a position just before the other site's fork."""
    spans = diverged_spans(history_spans({1: 1, 2: 9, 3: 60}, 104), history_spans({1: 1, 2: 9, 3: 50}, 4))
    assert not divergence.was_synchronous_failover(spans, ReplicaRecord(), primary(4, {1: 1, 2: 9, 3: 50}))


ONE_COMMIT = f"echo '{COMMIT.format(8, 'COMMIT')}'"
COMMIT_AFTER_CONFIRMED = f'case "$*" in *" -e "*) ;; *) {ONE_COMMIT};; esac'
RECORD_BEFORE_COMMIT = f"echo 'rmgr: Heap len (rec/tot): 59/ 59, tx: 8, desc: INSERT'; {COMMIT_AFTER_CONFIRMED}"


@pytest.mark.parametrize(
    ("script", "timeline", "confirmed", "checkpoint", "expected"),
    [
        pytest.param(ONE_COMMIT, 2, 500, 0, True, id="a confirmed commit"),
        pytest.param(ONE_COMMIT, 2, 64, 0, False, id="confirmed up to the fork"),
        pytest.param(ONE_COMMIT, 1, 500, 0, False, id="confirmed on another timeline"),
        pytest.param(COMMIT_AFTER_CONFIRMED, 2, 500, 200, False, id="only a part of a record was confirmed"),
        pytest.param(RECORD_BEFORE_COMMIT, 2, 500, 0, True, id="a commit after the last note"),
        pytest.param(None, 2, 500, 200, True, id="unreadable WAL with a confirmed checkpoint"),
        pytest.param(None, 2, 500, 0, False, id="unreadable WAL that may be a torn record"),
        pytest.param(None, 2, 500, 900, False, id="unreadable WAL with a later checkpoint"),
    ],
)
def test_only_a_whole_record_before_the_noted_position_proves_a_loss(
    tmp_path: Path, script: str | None, timeline: int, confirmed: int, checkpoint: int, expected: bool
) -> None:
    control = ControlData("system", "in production", 2, SEGMENT + checkpoint, 0, 0)
    marker = ReplicaMarker(ReplicaMarkerKind.PRIMARY, timeline, confirmed=SEGMENT + confirmed)
    cluster, span = create_cluster(tmp_path, script), WalSpan(2, SEGMENT + 64)
    assert divergence.has_confirmed_records(cluster, control, marker, span, SEGMENT) is expected
