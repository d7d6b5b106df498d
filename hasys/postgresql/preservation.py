"""Quarantine whatever a replica would lose by following its primary, unless it is proven to exist there.

:func:`preserve` runs before every rewind and every clone. It blocks, so call it in a thread while the server is down.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.model.copies import Copies
from hasys.postgresql import disk, divergence, localfiles, room
from hasys.postgresql.cluster import Cluster, ask_setting, read_setting
from hasys.postgresql.decisions import was_opened_without_hasys
from hasys.postgresql.disk import FIRST_USER_OID, Control, Note, Remark
from hasys.postgresql.divergence import Keep, Span
from hasys.postgresql.safekeeping import Safekeeper
from hasys.postgresql.source import Source

_SERVER_FILES = re.compile(
    r"pg_[a-z_]+|PG_VERSION|base|global|log|postmaster\.(pid|opts)|(standby|recovery)\.signal|backup_manifest"
    r"|(backup_label|tablespace_map)(\.old)?|current_logfiles|postgresql\.auto\.conf|hasys\.(crt|key)|zz-hasys\.conf"
)
"""The top-level names that PostgreSQL and hasys create in a data directory."""
_WAL_INSTRUCTIONS = """\
These WAL files hold the end of timeline {timeline}, from {start} on, which the new primary never received.
Their commits were waiting for the synchronous standby, so no client saw them succeed, unless its session had set
synchronous_commit to off or local, or had cancelled the wait. If your applications do neither, delete this entry.

To list the records:  pg_waldump -p wal -t {timeline} -s {start}
To read the rows, restore a base backup from before the failover on another server, with these settings:

  restore_command = 'cp THIS_DIRECTORY/wal/%f %p || YOUR_RESTORE_COMMAND'
  recovery_target_timeline = '{head}'
  archive_mode = off
"""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of comparing a replica with its primary."""

    keep: Keep
    reason: str = ""
    spans: Sequence[Span] = ()
    """The WAL that the primary lacks, if it is known."""
    commits: int | None = None
    """The number of user commits in ``spans``, if it is known."""


def preserve(
    keeper: Safekeeper, record: Copies, source: Source, primary: str, *, is_new: bool, rewrites: bool
) -> Verdict:
    """Quarantine what the node ``primary`` may lack. Raises ``Permanent`` if there is no space for it.

    ``is_new`` means that hasys has not managed this data under the present record. ``rewrites`` is false if the replica
    will simply start streaming; even then, PostgreSQL drops diverged WAL that it has received but not replayed.
    """
    cluster = keeper.cluster
    control, note = disk.control(cluster), disk.remark(cluster)
    if note.note in (Note.COPYING, Note.REWINDING):  # this function ran before the note was written
        return Verdict(Keep.NOTHING)
    verdict = _judge_origin(cluster, control, note, source, primary, is_new=is_new)
    if verdict is None:
        assert control is not None
        verdict = _judge_wal(cluster, control, note, record, source, primary, is_new=is_new, rewrites=rewrites)
    strays = _stray_files(cluster, source) if rewrites and verdict.keep is not Keep.EVERYTHING else []
    # A later step can fail and be retried for days. The note prevents another entry for the same data each time.
    key = _key(cluster, verdict, strays)
    if (verdict.keep is Keep.NOTHING and not strays) or note.preserved == key:
        return verdict
    if verdict.keep is Keep.EVERYTHING:
        keeper.keep_cluster(verdict.reason, verdict.spans[-1].timeline if verdict.spans else None)
    elif verdict.keep is Keep.WAL:
        _keep_wal(keeper, verdict, source)
    if strays:
        keeper.keep_files(f"its data directory had files that {primary} does not have", strays)
    disk.write_remark(cluster, replace(note, preserved=key))
    return verdict


def needs_clone(cluster: Cluster, control: Control, note: Remark, source: Source) -> bool:
    """Return whether this replica and the source use one timeline number for different WAL."""
    own = divergence.own_history(cluster, control, note, source)
    wrote_same_timeline = note.note is Note.PRIMARY and note.line == source.line
    return wrote_same_timeline or (
        own is not None and divergence.reuses_timeline(own, divergence.history(source.forks, source.line))
    )


def _judge_origin(
    cluster: Cluster, control: Control | None, note: Remark, source: Source, primary: str, *, is_new: bool
) -> Verdict | None:
    """Judge data whose timelines cannot be compared with those of the source. Return None for all other data."""
    if control is None or not (cluster.data / "pg_wal").is_dir():
        keep = Keep.EVERYTHING if _has_files(cluster) else Keep.NOTHING
        return Verdict(keep, "its control file or its WAL could not be read")
    if control.system != source.system or (control.was_open and is_new):
        is_pristine = control.in_order and int(disk.facts(cluster)["Latest checkpoint's NextOID"]) <= FIRST_USER_OID
        return Verdict(Keep.NOTHING if is_pristine else Keep.EVERYTHING, f"it was not a replica of {primary}")
    if was_opened_without_hasys(control, note):
        return Verdict(Keep.EVERYTHING, "it was opened for writing without hasys")
    if note.note is Note.PRIMARY and note.line == source.line:
        return Verdict(Keep.EVERYTHING, f"its timeline diverged from that of {primary}")
    return None


def _judge_wal(
    cluster: Cluster, control: Control, note: Remark, record: Copies, source: Source, primary: str,
    *, is_new: bool, rewrites: bool,
) -> Verdict:  # fmt: skip
    own = divergence.own_history(cluster, control, note, source)
    if own is None:
        return Verdict(Keep.EVERYTHING, f"its timeline diverged from that of {primary}")
    spans = divergence.diverged(own, divergence.history(source.forks, source.line))
    if not spans or (control.in_order and control.checkpoint < spans[0].start):
        return Verdict(Keep.NOTHING)
    synchronous = (
        not is_new
        and divergence.was_synchronous_failover(spans, record, source)
        and not source.has_asynchronous_commits
        and read_setting(cluster.config.parent, ask_setting(cluster, "synchronous_commit")) not in ("off", "local")
    )
    if synchronous and not rewrites:  # an asynchronous standby; the former primary keeps these records
        return Verdict(Keep.NOTHING)
    commits = divergence.count_commits(cluster, control, spans, source.segment)
    limits = room.needed(cluster)
    sessions = limits.get("max_connections", 0) + limits.get("max_worker_processes", 0)
    keep = divergence.what_to_keep(commits, synchronous=synchronous, max_sessions=sessions)
    if keep is Keep.WAL:
        reason = f"the end of its WAL had not reached {primary} at the failover"
    elif commits is None:
        reason = f"its timeline diverged from that of {primary}"
    else:
        reason = f"it had commits that {primary} lacks and that clients may have seen ({commits})"
    return Verdict(keep, reason, spans, commits)


def _keep_wal(keeper: Safekeeper, verdict: Verdict, source: Source) -> None:
    cluster, first, head = keeper.cluster, verdict.spans[0], verdict.spans[-1].timeline
    names = [found.name for span in verdict.spans for found in divergence.segments_of(cluster, span, source.segment)]
    names += [file.name for timeline, file in disk.lines(cluster).items() if timeline == head]
    text = _WAL_INSTRUCTIONS.format(timeline=first.timeline, start=disk.said(first.start), head=head)
    keeper.keep_wal(verdict.reason, names, text)


def _key(cluster: Cluster, verdict: Verdict, strays: Sequence[Path]) -> str:
    """Identify the data that a verdict is about. Any start of a server changes the time of its data directory."""
    if verdict.spans:
        state = f"timeline {verdict.spans[-1].timeline}"
    else:
        state = str(cluster.data.stat().st_mtime_ns) if cluster.data.exists() else ""
    return " ".join([verdict.keep, state, *(file.name for file in strays)])


def _has_files(cluster: Cluster) -> bool:
    """Return whether the data directory has any file besides the settings of this node."""
    settings = set(localfiles.paths(cluster))
    walk = os.walk(cluster.data)
    return any(Path(directory, name) not in settings for directory, _, names in walk for name in names)


def _stray_files(cluster: Cluster, source: Source) -> list[Path]:
    """Return what a user has left in the data directory of this node alone. A rewind or a clone would remove it."""
    settings = {cluster.data / path.relative_to(cluster.data).parts[0] for path in localfiles.paths(cluster)}
    return [
        path
        for path in sorted(cluster.data.glob("*"))
        if path.name not in source.files
        and not _SERVER_FILES.fullmatch(path.name)
        and path not in settings
        and not (path.is_dir() and not any(path.iterdir()))
    ]
