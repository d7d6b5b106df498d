"""A copy whose data do not fit the primary's is rewound, or made anew. The server is down for it."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import anyio

from hasys.model.errors import HasysError
from hasys.postgresql import archive, disk, localfiles, logdirectories, places, source
from hasys.postgresql.cluster import Cluster, ask_setting, read_setting
from hasys.postgresql.disk import FIRST_USER_OID, Note, Remark
from hasys.postgresql.here import Here
from hasys.postgresql.port import Peer, State
from hasys.postgresql.server import LONG
from hasys.postgresql.source import Source
from hasys.resources.port import Permanent, Temporary

PROGRESS = 2.0
"""Seconds between two looks at that."""
_WAL_FILES = re.compile(r"\.?[0-9A-F]{8}.*|archive_status|summaries|xlogtemp\..*|RECOVERY(XLOG|HISTORY)")
_CHANGES = re.compile(r"need to copy|kB \(\d+%\) copied")
"""pg_rewind prints the first before it changes files. Only the second is left in the output of a long run."""


async def rewind(here: Here, peer: Peer, found: Source) -> str:
    """Take out of it what the primary does not have. Returns why that failed; "" it did not. If it failed before it
    changed anything, the note says so: the copy is that of an old primary. The caller has preserved the data."""
    here.become(State.REWINDING, f"takes out what {peer.name} does not have")
    await here.server.clear()
    unchanged = await here.cluster.threads.run(_as_former_primary, here.cluster)
    await here.cluster.threads.run(localfiles.save, here.cluster)
    await here.cluster.threads.run(disk.mark, here.cluster, Note.REWINDING)
    await here.cluster.threads.run(_save_logs, here.cluster)
    await here.cluster.threads.run(disk.may_open, here.cluster)
    here.settings.hold(wal_keep_size="100TB")  # its own recovery must not remove the log that the next step reads
    await here.cluster.threads.run(places.make, here.cluster, found.spaces)
    words = [
        "--progress",
        "-D",
        str(here.cluster.data),
        f"--source-server={source.way(here.cluster, peer)} dbname=postgres",
    ]
    if here.cluster.version >= 15:
        words.append(f"--config-file={here.cluster.config}")
    else:  # it would let the server recover with the settings that are among the data, and there are none
        await here.server.alone("select 1;")
    trouble = await here.server.use("pg_rewind", *words, within=LONG, environment=source.access(here.password))
    await here.cluster.threads.run(restore_own_files, here.cluster)
    if not trouble:
        await here.cluster.threads.run(archive.forget_inherited, here.cluster)
    elif not _CHANGES.search(here.server.said):
        await here.cluster.threads.run(disk.stay_standby, here.cluster)
        await here.cluster.threads.run(disk.write_remark, here.cluster, unchanged)
    return trouble


def restore_own_files(cluster: Cluster) -> None:
    """Put this node's settings and server logs back after a rewind or a clone, also after an interrupted one."""
    localfiles.restore(cluster.data)
    logdirectories.restore(cluster.data)


def _save_logs(cluster: Cluster) -> None:
    configured = ""
    with suppress(Permanent, Temporary):  # An empty data directory has neither settings nor logs.
        configured = read_setting(cluster.config.parent, ask_setting(cluster, "log_directory"))
    logdirectories.save(cluster.data, configured)


def _as_former_primary(cluster: Cluster) -> Remark:
    """Return the note for this data after the crash recovery of ``pg_rewind``, which turns a standby into a primary."""
    note, control = disk.remark(cluster), disk.control(cluster)
    timeline = max(note.line, control.line, control.reached_line) if control else note.line
    return replace(note, note=Note.PRIMARY, line=note.line if note.note is Note.PRIMARY else timeline)


async def copy(here: Here, peer: Peer, found: Source, why: str) -> str:
    """Make it anew. Returns why that failed; "" it did not. Raises ``Permanent`` before anything was removed.
    The caller has preserved the data."""
    message = f"is copied from {peer.name}: {why}"
    here.become(State.COPYING, message)
    await here.server.clear()
    needed = await source.bytes_of(here.cluster, peer, here.password)
    spaces = await here.cluster.threads.run(places.free, here.cluster, found.spaces, needed)
    log = await here.cluster.threads.run(_wipe, here.cluster, spaces, found.spaces)
    await here.cluster.threads.run(places.make, here.cluster, found.spaces)
    words = ["-d", source.way(here.cluster, peer), "-D", str(here.cluster.data), "-c", "fast", "-X", "stream"]
    words.append("--no-clean")  # when it fails, the next one must find where the log is
    words += [*(["--waldir", str(log)] if log else [])]
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(_show, here, peer, message)
        trouble = await here.server.use("pg_basebackup", *words, within=LONG, environment=source.access(here.password))
        tasks.cancel_scope.cancel()
    await here.cluster.threads.run(restore_own_files, here.cluster)
    return trouble


async def _show(here: Here, peer: Peer, message: str) -> None:
    """How far it is."""
    before = 0
    while True:
        await anyio.sleep(PROGRESS)
        try:
            found = await source.ask(here.cluster, peer, here.node, here.password)
        except HasysError:
            continue
        rate = (found.arrived - before) / PROGRESS
        before = found.arrived
        here.become(State.COPYING, message, copied=found.arrived, size=found.size, rate=max(0.0, rate))


def of_a_user(cluster: Cluster) -> str:
    """What a user made in it, as far as files tell; empty: nothing, as in a cluster that a package made."""
    for database in _numbers(cluster.data / "base"):
        if database >= FIRST_USER_OID:
            return f"database {database}"
        if any(number >= FIRST_USER_OID for number in _numbers(cluster.data / "base" / str(database))):
            return f"a table in database {database}"
    return "a tablespace" if _numbers(cluster.data / "pg_tblspc") else ""


def _numbers(folder: Path) -> list[int]:
    try:
        return [int(name) for name in os.listdir(folder) if name.isdigit()]
    except OSError:
        return []


def _wipe(cluster: Cluster, spaces: Sequence[str], wanted: Sequence[str]) -> Path | None:
    """Remove the files of this replica, and return its WAL directory if that lies outside the data directory.

    ``spaces`` are all its tablespace directories, and ``wanted`` are those of the primary. The directories themselves
    stay, because they may be mount points. Raises ``Permanent`` before it removes anything.
    """
    link, noted = cluster.data / "pg_wal", disk.remark(cluster).wal
    wal = link.resolve() if link.is_symlink() else Path(noted) if noted else None
    # A tablespace directory can also hold a cluster of another version, and a WAL disk can hold an archive.
    own = re.compile(rf"PG_{cluster.version}_\d+")
    patterns = {**{Path(space): own for space in wanted}, **({wal: _WAL_FILES} if wal else {})}
    for directory, pattern in patterns.items():
        for path in sorted(directory.glob("*")):
            if not pattern.fullmatch(path.name) and not (path.is_dir() and not any(path.iterdir())):
                raise Permanent(f"{path} is not part of this replica, and a clone needs an empty {directory}; move it")
    localfiles.save(cluster)
    disk.write_remark(cluster, Remark(Note.COPYING, spaces=tuple(spaces), wal=str(wal or "")))
    _save_logs(cluster)
    for path in (path for space in spaces for path in Path(space).glob("*") if own.fullmatch(path.name)):
        shutil.rmtree(path)
    for directory in (*patterns, cluster.data):
        _empty(directory)
        places.give(directory, cluster.user)
    return wal


def _empty(folder: Path) -> None:
    for entry in os.scandir(folder) if folder.is_dir() else ():
        if entry.is_dir(follow_symlinks=False):
            shutil.rmtree(entry.path)
        else:
            os.unlink(entry.path)
