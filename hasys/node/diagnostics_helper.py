"""A helper process that the store starts to collect a node's inventory, monitor results and logs.

It runs as ``python -m hasys.node.diagnostics_helper``. Because it is a separate process, a disk or program that hangs
cannot delay the store's heartbeats.
"""

import argparse
import os
import re
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.editable_keys import list_settings
from hasys.config.node_yaml_parser import load, read_yaml
from hasys.util.files import read_text
from hasys.util.role_lock import RoleLock

POLL_SECONDS = 0.25
"""Interval between two checks for new log lines."""
TAIL_BYTES = 4 << 20
"""How much of the end of each log file is read to find the newest lines."""
NICENESS = 10
"""The helper runs at a lower priority than the node's services."""
_ROLES = ("store", "guard", "agent", "telemetry", "health")
_TIMESTAMP = re.compile(rb"\d{4}-\d\d-\d\d[ T][\d:.,]+")


def print_inventory(config: Path, paths: Sequence[str]) -> None:
    """Write this machine's inventory to standard output as a protobuf message."""
    from hasys.monitors.host_inventory import collect_inventory

    os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
    node = load(config)
    response = collect_inventory(node.name, paths)
    response.settings = config.read_text("utf-8", "replace")
    for setting in list_settings(read_yaml(read_text(config)), is_witness=not node.me.runs_groups):
        response.editable_settings[setting.key] = setting.value
    sys.stdout.buffer.write(response.SerializeToString())
    sys.stdout.buffer.flush()
    os._exit(0)  # A thread may be stuck on a hung file system.


def run_monitor_and_print_result(config: Path) -> None:
    """Run a monitor once and write the result to standard output.

    The monitor is the first object on standard input. The other objects are those that it may refer to.
    """
    import anyio

    from hasys.monitors.check_dry_run import try_monitor
    from hasys.v1 import api_pb2 as api

    monitor, *related = api.ListResponse.FromString(sys.stdin.buffer.read()).objects
    response = anyio.run(try_monitor, monitor.monitor, related, load(config))
    sys.stdout.buffer.write(response.SerializeToString())
    sys.stdout.buffer.flush()
    os._exit(0)  # A thread may be stuck on a hung file system.


def print_log_tail(config: Path, lines: int, follow: bool) -> None:
    """Print the newest log lines of hasys's own processes. With --follow, print new lines until killed."""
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
    _print_lines([line for _, line in sorted(entry for file in files for entry in file.read_last(lines))][-lines:])
    while follow:
        time.sleep(POLL_SECONDS)
        _print_lines(line for file in files for line in file.read_new())


def _print_lines(lines: Iterable[bytes]) -> None:
    for line in lines:
        sys.stdout.buffer.write(line)
    sys.stdout.buffer.flush()


class _RoleLog:
    """The log file of one process that runs under ``hasys node run``."""

    def __init__(self, node: NodeConfig, role: str) -> None:
        self._path = node.run_dir / f"{role}.log"
        self._prefix = f"{role:5} | ".encode()
        self._offset = 0

    def read_last(self, count: int) -> list[tuple[bytes, bytes]]:
        """Return the last ``count`` lines, each with its timestamp. The most recent rotated file is included."""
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
        """Yield the complete lines that were appended since the last read."""
        size = _file_size(self._path)
        if size < self._offset:  # The file was rotated.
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
    """Return the end of a file, starting at the beginning of a line."""
    size = _file_size(path)
    if not size:
        return b""
    with path.open("rb") as file:
        file.seek(max(0, size - TAIL_BYTES))
        return file.read() if size <= TAIL_BYTES else file.read().partition(b"\n")[2]


def main() -> None:
    """Run the subcommand in ``sys.argv``."""
    parser = argparse.ArgumentParser(description="Collect diagnostics for this node's store. For internal use only.")
    commands = parser.add_subparsers(dest="command", required=True)
    inventory, monitor, log = (commands.add_parser(name) for name in ("inventory", "monitor", "log"))
    for command in (inventory, monitor, log):
        command.add_argument("config", type=Path)
    inventory.add_argument("paths", nargs=argparse.REMAINDER)
    log.add_argument("lines", type=int)
    log.add_argument("--follow", action="store_true")
    args = parser.parse_args()
    if args.command == "inventory":
        print_inventory(args.config, args.paths)
    elif args.command == "monitor":
        run_monitor_and_print_result(args.config)
    elif args.lines < 1:
        log.error("lines must be at least 1")
    else:
        print_log_tail(args.config, args.lines, args.follow)


if __name__ == "__main__":
    main()
