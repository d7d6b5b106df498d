"""``hasys quarantine``: list, inspect, export and delete the data that this node has quarantined.

The commands read the node's own index and need neither a majority nor a running agent.
"""

from __future__ import annotations

import os
import stat
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from typing import Any

import click
from rich.text import Text

from hasys.cli.context import CommandFunction
from hasys.cli.language import echo
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.directories.storage import standby_view
from hasys.drill import namespaces
from hasys.model.errors import Refused
from hasys.model.rates import format_bytes
from hasys.node.config_discovery import load_local_config
from hasys.util.quarantine import Quarantine, QuarantineEntry, copy_tree, disk_usage, has_space

COMPLETE, INCOMPLETE, MISSING = "Complete", "Incomplete", "Missing"
"""The states of an entry. The data of a missing entry was removed by hand, or its disk is not mounted."""


def _config_option(command: CommandFunction) -> CommandFunction:
    return click.option(
        "--config", "config", type=click.Path(path_type=Path), metavar="FILE",
        help="The member's node.yaml. Default: this machine's, in /etc/hasys.",
    )(command)  # fmt: skip


@click.group("quarantine")
def quarantine() -> None:
    """Manage the data that hasys took out of use on this node.

    hasys quarantines data instead of overwriting it unless it can prove that the data exists elsewhere. Each entry is
    announced by a DataQuarantined event and stays until you delete it.

    \b
    hasys quarantine list
    hasys run n2 -- hasys quarantine list
    """


@quarantine.command("list")
@output_option("table", "json")
@_config_option
def list_entries(output: str, config: Path | None) -> None:
    """List this node's entries, the oldest first."""
    index = _open_index(config)
    described = [_entry_json(entry) for entry in index.entries()]
    for record in index.damaged():
        echo(f"{record} is damaged; the data that it describes is still on the disk", err=True)
    if output == "json":
        print_json(described)
    elif described:
        print_table(
            ("ID", "RESOURCE", "STATE", "SIZE", "WHY"),
            [
                (
                    info["id"],
                    f"{info['group']}/{info['resource']}",
                    info["state"],
                    format_bytes(info["bytes"]),
                    info["reason"],
                )
                for info in described
            ],
        )
    else:
        print_message("this node has no quarantined data")


@quarantine.command()
@click.argument("entry_id", metavar="ID")
@click.option("--limit", type=click.IntRange(0), default=50, show_default=True, help="Maximum number of files to list.")
@output_option("table", "json")
@_config_option
def inspect(entry_id: str, limit: int, output: str, config: Path | None) -> None:
    """Show where an entry came from, why it was quarantined, and its files."""
    entry = _open_index(config).get(entry_id)
    described = _entry_json(entry)
    with _access_data(entry) as data:
        files = list(islice(_walk_files(data), limit + 1)) if os.path.lexists(data) else []
    if output == "json":
        print_json({**described, "files": files[:limit], "moreFiles": len(files) > limit})
        return
    print_message(f"entry {entry.id}: {entry.origin.kind} {entry.origin.group}/{entry.origin.resource}")
    print_message(f"quarantined at {described['time']}: {entry.origin.reason}")
    print_message(f"original path: {entry.origin.path}")
    print_message(f"stored in {entry.location} ({format_bytes(described['bytes'])})")
    if described["state"] == MISSING:
        print_message("the data is missing; it was removed by hand, or its disk is not mounted")
    elif described["state"] == INCOMPLETE:
        print_message("the entry is incomplete; hasys is still writing it, or was interrupted")
    elif entry.covered_by:
        print_message(f"a mount hides this path; to read the files, run 'hasys quarantine export {entry.id} DIRECTORY'")
    if files[:limit]:
        rows = [
            (Text(_escape_unprintable(file["path"])), format_bytes(file["bytes"]), file["modified"])
            for file in files[:limit]
        ]
        print_table(("FILE", "SIZE", "MODIFIED"), rows)
    if len(files) > limit:
        print_message("more files follow; raise --limit to see them")


@quarantine.command()
@click.argument("entry_id", metavar="ID")
@click.argument("target", type=click.Path(path_type=Path), metavar="PATH")
@_config_option
def export(entry_id: str, target: Path, config: Path | None) -> None:
    """Copy an entry to PATH, which must not exist, with owners and modes. The entry stays."""
    entry, target = _open_index(config).get(entry_id), target.absolute()
    for path in (target, target.with_name(f"{target.name}.partial")):
        if os.path.lexists(path):
            raise Refused(f"{path} already exists; choose a path that does not")
    if not target.parent.is_dir():
        raise Refused(f"the directory {target.parent} does not exist; create it first")
    with _access_data(entry) as data:
        if not os.path.lexists(data):
            raise Refused(f"{entry.location} is missing; it was removed by hand, or its disk is not mounted")
        if not has_space(target.parent, disk_usage(data)):
            raise Refused(f"{target.parent} has too little free space for {format_bytes(disk_usage(data))}")
        copy_tree(data, target)
    print_message(f"entry {entry.id} was copied to {target}")


@quarantine.command()
@click.argument("entry_ids", nargs=-1, required=True, metavar="ID...")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@_config_option
def delete(entry_ids: tuple[str, ...], yes: bool, config: Path | None) -> None:
    """Delete entries permanently. Their data may exist nowhere else."""
    index = _open_index(config)
    for entry in [index.get(entry_id) for entry_id in dict.fromkeys(entry_ids)]:
        if not yes:
            size = format_bytes(_entry_json(entry)["bytes"])
            question = f"Permanently delete entry {entry.id} ({size} from {entry.origin.path})"
            click.confirm(question, abort=True, err=True)
        with _access_data(entry) as data:
            index.delete(entry, data)
        print_message(f"entry {entry.id} was deleted")


def _open_index(config: Path | None) -> Quarantine:
    index = load_local_config(config).quarantine_index
    try:
        os.listdir(index)
    except PermissionError:
        raise Refused(f"only root can read {index}; run this command with sudo") from None
    except FileNotFoundError:
        pass  # Nothing was ever quarantined here.
    return Quarantine(index)


def _entry_json(entry: QuarantineEntry) -> dict[str, Any]:
    """Return an entry as ``-o json`` prints it."""
    with _access_data(entry) as data:
        state = MISSING if not os.path.lexists(data) else COMPLETE if entry.complete else INCOMPLETE
        size = disk_usage(data)
    origin = entry.origin
    return {
        "id": entry.id, "time": _format_unix_time(entry.created), "state": state, "bytes": size, "kind": origin.kind,
        "group": origin.group, "resource": origin.resource, "path": origin.path, "reason": origin.reason,
        "location": str(entry.location),
    }  # fmt: skip


def _walk_files(data: Path) -> Iterator[dict[str, Any]]:
    """Yield everything but directories, with paths relative to ``data``."""
    pending = [data]
    while pending:
        path = pending.pop()
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode):
            pending.extend(sorted(path.iterdir(), reverse=True))
        else:
            name = path.name if path == data else str(path.relative_to(data))
            yield {"path": name, "bytes": status.st_size, "modified": _format_unix_time(status.st_mtime)}


@contextmanager
def _access_data(entry: QuarantineEntry) -> Iterator[Path]:
    """Yield a path to the data of an entry that also works while a replicated directory is mounted over it.

    A child process unmounts the directory in a mount namespace of its own, and lives only until its working directory
    is open here. A namespace that lasted longer would keep shared disks mounted and so delay a failover.
    """
    if not entry.covered_by or not os.path.isdir(os.path.dirname(entry.covered_by)):
        yield entry.location
        return

    def uncover() -> None:
        namespaces.unshare_mounts()
        standby_view.unmount_in_namespace(entry.covered_by)
        os.chdir(entry.covered_by if os.path.isdir(entry.covered_by) else "/proc")

    try:
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, preexec_fn=uncover) as child:
            cwd_fd = os.open(f"/proc/{child.pid}/cwd", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except subprocess.SubprocessError:
        raise Refused(f"cannot look below the mount at {entry.covered_by}; run this command as root") from None
    try:
        yield Path(f"/proc/{os.getpid()}/fd/{cwd_fd}") / entry.location.relative_to(entry.covered_by)
    finally:
        os.close(cwd_fd)


def _format_unix_time(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _escape_unprintable(name: str) -> str:
    """Escape control characters and undecodable bytes, which any application can put into a file name."""
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in name)
