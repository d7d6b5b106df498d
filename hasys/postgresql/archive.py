"""Archive the WAL that a former primary had not archived when it lost its role.

With ``archive_mode = on``, a standby marks the WAL that it receives as archived, so the new primary never archives it.
Only the former primary knows which files are missing, and it forgets them as soon as it is rewound or follows.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

import anyio

from hasys.postgresql import disk, divergence
from hasys.postgresql.cluster import Cluster, ask_setting, read_setting
from hasys.postgresql.here import Here
from hasys.postgresql.ownfiles import write
from hasys.postgresql.port import State
from hasys.postgresql.source import Source

COMMAND_TIMEOUT = 30.0
"""Seconds that ``archive_command`` may take for one file."""
TOTAL_TIMEOUT = 300.0
"""Seconds for which archiving may delay the return of the replica."""
MAX_FAILURES = 3
"""One failure does not stop the rest, because a command may refuse the file that it was copying at the crash."""
_FIRST_WITH_LIBRARY = 15
_INSTRUCTIONS = """\
These WAL files were not in the archive when this server stopped being the primary, and hasys could not archive them.
Until they are there, a restore from an earlier base backup stops at the first of them.
Run your archive_command for each file in wal/, or take a new base backup. Then delete this entry.
"""


async def catch_up(here: Here, source: Source) -> None:
    """Archive the pending files of a stopped former primary, and quarantine those that cannot be archived.

    Raises ``Permanent`` if they do not fit into the quarantine.
    """
    threads = here.cluster.threads
    names = await threads.run(pending, here.cluster, source)
    command = await threads.run(_command, here.cluster) if names else None
    if command is None:
        return
    here.become(State.STARTING, "archives the WAL that it wrote as the primary")
    left, failures = list(names), 0
    deadline = anyio.current_time() + TOTAL_TIMEOUT
    for name in names if command else ():
        started = anyio.current_time()
        argv = ("-c", 'cd "$1" && exec /bin/sh -c "$2"', "hasys-archive", str(here.cluster.data), expand(command, name))
        if await here.server.use("/bin/sh", *argv, within=COMMAND_TIMEOUT):
            failures += 1
        else:
            await threads.run(_mark_done, here.cluster, [name])
            left.remove(name)
        now = anyio.current_time()
        if failures >= MAX_FAILURES or now >= min(deadline, started + COMMAND_TIMEOUT):
            break
    if left:
        reason = "the WAL archive lacks these files, and a restore stops there until you archive them"
        await threads.run(here.safekeeper.keep_wal, reason, left, _INSTRUCTIONS)
        await threads.run(_mark_done, here.cluster, left)


def pending(cluster: Cluster, source: Source) -> list[str]:
    """Return the unarchived files that belong to the history of the source, the history files first.

    Diverged WAL is left out. In the archive it could lead a restore onto the abandoned timeline. The segment in which
    a timeline ended is not needed either, because the next timeline begins with a copy of it.
    """
    control, note = disk.control(cluster), disk.remark(cluster)
    if control is None or control.system != source.system or not _status(cluster).is_dir():
        return []
    own = divergence.own_history(cluster, control, note, source) or []
    theirs = divergence.history(source.forks, source.line)
    ends = {}
    for mine, other in zip(own, theirs, strict=False):
        if (mine.timeline, mine.start) != (other.timeline, other.start) or other.end is None:
            break
        ends[mine.timeline] = min(other.end, mine.end or other.end)
    ready = {file.stem for file in _status(cluster).glob("*.ready")}
    names = [file.name for timeline, file in sorted(disk.lines(cluster).items()) if timeline in ends]
    for segment in divergence.segments(cluster, source.segment):
        if segment.end <= ends.get(segment.timeline, 0):
            names += [segment.name, *sorted(name for name in ready if re.fullmatch(rf"{segment.name}.+backup", name))]
            # A crash can come between the last write to a segment and the creation of its status file.
            if segment.end > control.checkpoint and not (_status(cluster) / f"{segment.name}.done").exists():
                later = divergence.Span(segment.timeline, segment.end)
                if divergence.segments_of(cluster, later, source.segment):  # Otherwise it is partial or recycled.
                    ready.add(segment.name)
    return [name for name in names if name in ready]


def expand(command: str, name: str) -> str:
    """Fill in the placeholders of ``archive_command`` as PostgreSQL does."""
    values = {"%p": f"pg_wal/{name}", "%f": name, "%%": "%"}
    return re.sub("%[pf%]", lambda match: values[match[0]], command)


def forget_inherited(cluster: Cluster) -> None:
    """Mark the files as archived that ``pg_rewind`` copied from the queue of the primary, which archives them itself.

    After a promotion this replica would archive them again, and a command that refuses to overwrite would fail forever.
    """
    ready = [file.stem for file in _status(cluster).glob("*.ready")]
    if ready and _setting(cluster, "archive_mode") != "always":
        _mark_done(cluster, ready)


def _command(cluster: Cluster) -> str | None:
    """Return ``archive_command``, an empty string if only the server can archive, or None if archiving is off."""
    if _setting(cluster, "archive_mode") == "off":
        return None
    if cluster.version >= _FIRST_WITH_LIBRARY and _setting(cluster, "archive_library"):
        return ""
    return _setting(cluster, "archive_command")


def _setting(cluster: Cluster, name: str) -> str:
    return read_setting(cluster.config.parent, ask_setting(cluster, name))


def _mark_done(cluster: Cluster, names: Sequence[str]) -> None:
    for name in names:
        write(_status(cluster) / f"{name}.done", "", cluster.user)
        (_status(cluster) / f"{name}.ready").unlink(missing_ok=True)


def _status(cluster: Cluster) -> Path:
    return cluster.data / "pg_wal/archive_status"
