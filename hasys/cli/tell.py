"""``python -m hasys.cli.tell``: what the store of this node has said about its machine, in a process of its own.

A disk or a program that hangs here keeps no heartbeat waiting.
"""

from __future__ import annotations

import os
import re
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

import click

from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.processes import RoleLock

POLL_SECONDS = 0.25
"""Seconds between two looks for new lines."""
TAIL_BYTES = 4 << 20
"""Bytes of each file that are read for the newest lines."""
NICENESS = 10
"""What is running counts more."""
_ROLES = ("store", "guard", "agent", "telemetry", "health")
_TIMESTAMP = re.compile(rb"\d{4}-\d\d-\d\d[ T][\d:.,]+")


@click.group()
def tell() -> None:
    """For the store of this node alone."""


@tell.command("inventory")
@click.argument("config", type=click.Path(path_type=Path))
@click.argument("paths", nargs=-1)
def tell_inventory(config: Path, paths: Sequence[str]) -> None:
    """What this machine has, as a message of the API."""
    from hasys.monitors.inventory import collect_inventory

    os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
    response = collect_inventory(load(config).name, paths)
    response.settings = config.read_text("utf-8", "replace")
    sys.stdout.buffer.write(response.SerializeToString())
    sys.stdout.buffer.flush()
    os._exit(0)  # a thread may still wait for a file system that hangs


@tell.command("monitor")
@click.argument("config", type=click.Path(path_type=Path))
def tell_monitor(config: Path) -> None:
    """What a monitor sees now: the first object of standard input; the others are what it may ask about."""
    import anyio

    from hasys.monitors.trying import try_monitor
    from hasys.v1 import api_pb2 as api

    monitor, *related = api.ListResponse.FromString(sys.stdin.buffer.read()).objects
    response = anyio.run(try_monitor, monitor.monitor, related, load(config))
    sys.stdout.buffer.write(response.SerializeToString())
    sys.stdout.buffer.flush()
    os._exit(0)  # a thread may still wait for a file system that hangs


@tell.command("log")
@click.argument("config", type=click.Path(path_type=Path))
@click.argument("lines", type=click.IntRange(1))
@click.option("--follow", is_flag=True)
def tell_log(config: Path, lines: int, follow: bool) -> None:
    """The newest lines of hasys's own processes here; with --follow every new one, until killed."""
    os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
    node = load(config)
    if RoleLock(node.run_dir, "supervisor").recorded_holder() is None:
        argv = [
            "journalctl",
            "--no-pager",
            "--quiet",
            "-o",
            "short-iso",
            f"--unit=hasys-{node.instance}*",
            f"-n{lines}",
        ]
        os.execvp(argv[0], [*argv, *(["--follow"] if follow else [])])  # noqa: S606
    files = [_RoleLog(node, role) for role in _ROLES]
    _write_lines([line for _, line in sorted(entry for file in files for entry in file.read_last(lines))][-lines:])
    while follow:
        time.sleep(POLL_SECONDS)
        _write_lines(line for file in files for line in file.read_new())


def _write_lines(lines: Iterable[bytes]) -> None:
    for line in lines:
        sys.stdout.buffer.write(line)
    sys.stdout.buffer.flush()


class _RoleLog:
    """The log of one process under ``hasys node run``."""

    def __init__(self, node: NodeConfig, role: str) -> None:
        self._path = node.run_dir / f"{role}.log"
        self._prefix = f"{role:5} | ".encode()
        self._offset = 0

    def read_last(self, count: int) -> list[tuple[bytes, bytes]]:
        """The last lines, each with its time, also of the file before this one."""
        rotated = self._path.with_name(f"{self._path.name}.1")
        text = _read_tail(rotated) if _file_size(self._path) < TAIL_BYTES else b""
        text += _read_tail(self._path)
        self._offset = _file_size(self._path)
        entries, timestamp = [], b""
        for line in text.splitlines(keepends=True)[-count:]:
            if matched := _TIMESTAMP.search(line, 0, 60):
                timestamp = matched[0]
            entries.append((timestamp, self._prefix + line))
        return entries

    def read_new(self) -> Iterable[bytes]:
        """Whole lines that came since the last look."""
        size = _file_size(self._path)
        if size < self._offset:  # it was full, and is another one now
            self._offset = 0
        if size == self._offset:
            return
        with self._path.open("rb") as file:
            file.seek(self._offset)
            for line in file:
                if not line.endswith(b"\n"):
                    break
                self._offset += len(line)
                yield self._prefix + line


def _file_size(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0


def _read_tail(path: Path) -> bytes:
    """The end of a file, from the beginning of a line on."""
    size = _file_size(path)
    if not size:
        return b""
    with path.open("rb") as file:
        file.seek(max(0, size - TAIL_BYTES))
        return file.read() if size <= TAIL_BYTES else file.read().partition(b"\n")[2]


if __name__ == "__main__":
    tell()
