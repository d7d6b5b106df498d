"""Find the WAL position that corresponds to a time.

With a time as its target, PostgreSQL replays everything up to the first later commit. That includes the changes of that
transaction which no rollback undoes, such as ``DROP DATABASE`` and ``setval``. A restore therefore ends right after the
last earlier commit.
"""

import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from shutil import chown, rmtree

import anyio

from hasys.resources.postgresql.backup.pgbackrest import PgBackRestFailed
from hasys.resources.postgresql.control_data import format_lsn, parse_lsn
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.restore.wal_inventory import segment_start
from hasys.util import commands

BATCH_SEGMENTS = 8
"""The number of segments that are fetched at the same time and then read."""
_RECORD = re.compile(r"lsn: (\S+), prev \S+ desc: (COMMIT|ABORT|PREPARE).*?(\d{4}-\d\d-\d\d [\d:.]{15}) UTC")


@dataclass(slots=True)
class CommitSearch:
    """One pass through the WAL."""

    cluster: PostgresCluster
    start: int
    """The position at which the search begins."""
    segment_size: int
    directory: Path
    """A directory that the search creates for its files, and removes."""
    fetch: Callable[[str, Path], Awaitable[None]]
    """Copies the segment with this name to a file."""
    _end: int = 0
    later_commit: int = 0
    """The position of the first commit after the time, once the search has found one."""

    async def find_end(self, time: datetime, segments: Sequence[str]) -> int | None:
        """Return the position before which a recovery must stop in order to have exactly the commits up to ``time``.

        Return None if the WAL cannot be read up to a later commit. The replay then finds and reports the reason.
        """
        threads, limit = self.cluster.threads, f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S.%f}"
        files: list[Path] = []
        await threads.run(self._create_directory)
        for offset in range(0, len(segments), BATCH_SEGMENTS):
            names = segments[offset : offset + BATCH_SEGMENTS]
            fetched = await self._fetch_batch(names)
            files = [*files[-1:], *fetched]  # A record may begin in the previous batch.
            if not fetched or not await threads.run(self._read, files, limit) or len(fetched) < len(names):
                break
            for file in files[:-1]:
                await threads.run(file.unlink)
        await threads.run(rmtree, self.directory)
        return max(self._end, self.start) if self.later_commit else None

    def _create_directory(self) -> None:
        self.directory.mkdir(mode=0o700)
        chown(self.directory, self.cluster.user)

    async def _fetch_batch(self, names: Sequence[str]) -> list[Path]:
        """Return the files up to the first that the repository cannot deliver, which may lie beyond the target."""
        # pg_waldump reads the files of one timeline.
        files = [self.directory / f"00000001{name[8:]}" for name in names]
        failed: list[int] = []

        async def fetch(index: int) -> None:
            try:
                await self.fetch(names[index], files[index])
            except PgBackRestFailed, OSError:
                failed.append(index)

        async with anyio.create_task_group() as tasks:
            for index in range(len(names)):
                tasks.start_soon(fetch, index)
        return files[: min(failed, default=len(files))]

    def _read(self, files: Sequence[Path], limit: str) -> bool:
        """Read the commits in ``files``, and return whether the search must go on. The call blocks."""
        start = max(self.start, segment_start(files[0].name, self.segment_size))
        argv = [*self.cluster.command("pg_waldump"), "-r", "Transaction", "-s", format_lsn(start), files[0], files[-1]]
        with (
            suppress(FileNotFoundError),  # Red Hat ships pg_waldump in postgresql-contrib.
            commands.Process(
                list(map(str, argv)), timeout=commands.UNTIL_STALLED, environment={"LC_ALL": "C", "TZ": "UTC"}
            ) as process,
        ):
            for record in filter(None, map(_RECORD.search, process.lines())):
                if record[3] <= limit:
                    self._end = parse_lsn(record[1]) + 1
                elif record[2] != "PREPARE":
                    self.later_commit = parse_lsn(record[1])
                    return False
            return process.wait().status == 0
        return False
