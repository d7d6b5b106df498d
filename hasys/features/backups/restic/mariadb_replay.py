"""Bring the MariaDB in a restored snapshot to a later time.

The work is done by :mod:`hasys.features.backups.mariadb`.
"""

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import anyio
from anyio.streams.buffered import BufferedByteReceiveStream

from hasys.features.backups.mariadb.messages import (
    FETCHED_SUBDIR,
    FetchFile,
    ListFiles,
    Note,
    ReplayMessage,
    Reply,
    Request,
)
from hasys.features.backups.restic.repository import Repository
from hasys.features.drills.sandbox.agent_messages import Failure
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.snapshots import Snapshot
from hasys.util import dataclass_json

_MAX_LINE_BYTES = 1 << 20


async def roll_forward(
    trees: Mapping[str, str],
    repository: Repository,
    snapshot: Snapshot,
    time: float | None,
    *,
    live_until: float | None,
    cgroup: Path | None = None,
) -> list[str]:
    """Replay the binary logs up to ``time``, and return messages that tell the user to which time the data returns.

    ``trees`` has the restored copy of each directory. Every copy that will run needs this call, even without a time,
    because its future logs must be told from those of the original. ``live_until`` is the time up to which this node's
    replicas have every change, or None if they must not be read.

    Raises ``Refused`` or ``OSError``. After an error or an interruption, the trees must be discarded.
    """
    snapshots = await repository.snapshots(snapshot.group) if time is not None else []
    later = [other for other in snapshots if other.time > snapshot.time and other.owner == snapshot.owner]
    request = Request(dict(trees), snapshot.time, time, tuple(other.time for other in later), live_until)
    argv = [sys.executable, "-P", "-m", "hasys.features.backups.mariadb", *([str(cgroup)] if cgroup else [])]
    notes, failure = [], ""
    async with await anyio.open_process(argv, stderr=None, cwd="/") as process:  # noqa: TID251  # It asks questions.
        assert process.stdin is not None
        assert process.stdout is not None
        output = BufferedByteReceiveStream(process.stdout)
        reply: Request | Reply | None = request
        with suppress(anyio.IncompleteRead):
            while True:
                if reply is not None:
                    with suppress(anyio.BrokenResourceError, anyio.ClosedResourceError, ConnectionError):
                        await process.stdin.send(dataclass_json.encode(reply) + b"\n")
                reply, line = None, await output.receive_until(b"\n", _MAX_LINE_BYTES)
                match dataclass_json.decode(ReplayMessage, line):
                    case Note(text=text):
                        notes.append(text)
                    case Failure(text=text):
                        failure = failure or text
                    case question:
                        reply = await _answer(question, trees, repository, later)
        status = await process.wait()
    if status or failure:
        raise Refused(
            msg(
                "mariadb_replay.refused",
                "{cause}. To use the backup as it is, give '--backup {id}' without --time",
                cause=failure or msg("mariadb_replay.killed", "the replay of the binary logs was terminated"),
                id=snapshot.short_id,
            )
        )
    return notes


async def _answer(
    question: ListFiles | FetchFile, trees: Mapping[str, str], repository: Repository, later: Sequence[Snapshot]
) -> Reply:
    snapshot = later[question.snapshot].id
    try:
        if isinstance(question, ListFiles):
            entries = await repository.list_files(snapshot, question.directory)
            return Reply(tuple(os.path.basename(entry.path) for entry in entries if entry.type == "file"))
        targets = {question.root: f"{trees[question.root]}/{FETCHED_SUBDIR}"}
        await repository.restore_directories(snapshot, targets, [question.path], uncover=trees)
    except HasysError as e:
        return Reply(error=str(e))
    return Reply()
