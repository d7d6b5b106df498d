"""Run an operation when a command file appears in a directory.

The file names are those of HA_SYS. The feature serves operators who have a shell on a node but no certificate, and
scripts written for HA_SYS. Any user who can write to the directory can move groups, so the directory must not be
world-writable.
"""

import os
import stat
import time
from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from hasys.model.coded_messages import concat, join_texts, msg, restore_codes
from hasys.model.errors import HasysError, Refused, Unknown
from hasys.model.log_format import escape_to_one_line
from hasys.model.operation_requests import COMMAND_FILE_REASON
from hasys.model.text_file_decoding import decode
from hasys.util.commands import IdleTimeout
from hasys.util.files import replace_file
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import describe_operation, run_operation
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client


POLL_SECONDS = 1.0
"""Interval between two scans of the directory."""
MAX_FILE_BYTES = 4096
"""Only this many bytes of a command file are read."""
OPERATION_TIMEOUT_SECONDS = IdleTimeout(90.0)
"""Time to wait for one operation to finish."""
type ClientTask = Callable[[Client], Coroutine[Any, Any, None]]
_OperationType = pb.OperationSpec.Type


@dataclass(frozen=True, slots=True)
class FileCommand:
    """The operation that a command file requests.

    It applies to the groups that the file names. If the file names none, it applies to every group in which this node
    does not yet have the requested role.
    """

    type: pb.OperationSpec.Type.ValueType
    make_active: bool | None
    """True makes this node Active, False makes it Standby, and None swaps Active and Standby."""
    force: bool = False


COMMANDS = {
    "HA_MANUAL_FAILOVER.DAT": FileCommand(_OperationType.Switchover, None),
    "HA_FORCE_FAILOVER_BACKUP.DAT": FileCommand(_OperationType.Resolve, False),
    "HA_FORCE_FAILOVER_ONLINE.DAT": FileCommand(_OperationType.Resolve, True),
    "HA_STRONG_FAILOVER_BACKUP.DAT": FileCommand(_OperationType.Failover, False, force=True),
    "HA_STRONG_FAILOVER_ONLINE.DAT": FileCommand(_OperationType.Failover, True, force=True),
}
"""The command for each file name: a switchover, the resolution of a partition, or an unconditional failover."""


def watch_directory(
    directory: Path, node: str, run_task: Callable[[ClientTask], None], on_result: ProgressCallback, *, once: bool
) -> None:
    """Execute the command files that appear in ``directory``. With ``once``, return after the first scan.

    ``run_task`` runs a task with a new client.
    """
    check_directory(directory)
    while True:
        for candidate in COMMANDS:  # One file at a time, so that an unreadable one cannot lose a consumed command.
            for name, groups in consume_command_files(directory, [candidate]):
                results = execute_command(name, groups, node, run_task)
                write_result(directory, name, results)
                on_result(concat(name, ": ", join_texts("; ", results)))
        if once:
            return
        time.sleep(POLL_SECONDS)


def check_directory(directory: Path) -> None:
    """Raise ``Refused`` unless ``directory`` is an existing directory that is not world-writable."""
    try:
        info = directory.lstat()
    except OSError as e:
        raise Refused(
            msg(
                "command_file.directory_unavailable",
                "{path}: {output}; create it, writable only by users who may move groups",
                path=directory,
                output=e.strerror,
            )
        ) from None
    if not stat.S_ISDIR(info.st_mode):
        raise Refused(msg("command_file.not_a_directory", "{path} is not a directory", path=directory))
    if info.st_mode & stat.S_IWOTH:
        raise Refused(
            msg("command_file.world_writable", "{path} is world-writable; run 'chmod o-w' on it", path=directory)
        )


def consume_command_files(directory: Path, names: Iterable[str] = COMMANDS) -> list[tuple[str, tuple[str, ...]]]:
    """Read and remove the command files, and return the name of each with the groups that it lists."""
    commands = []
    for name in names:
        path = directory / name
        try:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
            with os.fdopen(fd, "rb") as file:
                data = file.read(MAX_FILE_BYTES) if stat.S_ISREG(os.fstat(fd).st_mode) else b""
            path.unlink()
        except FileNotFoundError:
            continue
        except OSError as e:
            raise Refused(
                msg("command_file.unreadable", "{path}: {output}; remove it", path=path, output=e.strerror)
            ) from None
        commands.append((name, tuple(_decode_content(name, data).split())))
    return commands


def _decode_content(name: str, data: bytes) -> str:
    """Decode a command file without dropping any of its content.

    Undecodable content becomes the name of an unknown group. Returning an empty text would select every group.
    """
    try:
        return decode(name, data)
    except Refused:
        return data.decode("utf-8", "replace")


def execute_command(name: str, groups: Sequence[str], node: str, run_task: Callable[[ClientTask], None]) -> list[str]:
    """Run the operations of one command file and return a result line for each group.

    Errors become result lines as well, so that the watcher keeps running.
    """
    lines: list[str] = []

    async def run_operations(cluster: Client) -> None:
        status = await cluster.status()
        specs = build_operations(name, groups, node, status)
        if not specs:
            lines.append(msg("command_file.no_matching_group", t"the command applies to no group on {node}"))
        for spec in specs:
            try:
                operation = await run_operation(cluster, spec, OPERATION_TIMEOUT_SECONDS)
                lines.append(_describe_result(spec, operation.status))
            except Unknown as e:  # It may still be running; the message names the operation.
                lines.append(
                    msg(
                        "command_file.operation_unknown",
                        "{operation} unknown: {error}",
                        operation=describe_operation(spec),
                        error=e,
                    )
                )
            except HasysError as e:
                lines.append(_describe_failure(spec, str(e)))

    try:
        run_task(run_operations)
    except HasysError as e:
        lines.append(msg("command_file.failed", "failed: {error}", error=e))
    return [escape_to_one_line(line) for line in lines]


def _describe_result(spec: pb.OperationSpec, status: pb.OperationStatus) -> str:
    message = restore_codes(status.message, status.codes)
    if status.state != "Succeeded":
        return _describe_failure(spec, message)
    return msg(
        "command_file.operation_done",
        "{operation} done: {message}",
        operation=describe_operation(spec),
        message=message,
    )


def _describe_failure(spec: pb.OperationSpec, error: str) -> str:
    return msg(
        "command_file.operation_failed", "{operation} failed: {error}", operation=describe_operation(spec), error=error
    )


def build_operations(name: str, groups: Sequence[str], node: str, status: api.StatusResponse) -> list[pb.OperationSpec]:
    """Return the operations that a command file stands for in the current cluster state.

    Groups that the file names are not validated here, because the store rejects invalid operations.
    """
    command, specs = COMMANDS[name], []
    views = {view.name: view for view in status.groups}
    for group in groups or [view.name for view in status.groups if node in view.nodes and view.mode == "Mirror"]:
        active = views[group].active if group in views else ""
        make_active = active != node if command.make_active is None else command.make_active
        if not groups and (active == node) == make_active:
            continue  # The node already has this role.
        spec = pb.OperationSpec(type=command.type, group=group, force=command.force, reason=COMMAND_FILE_REASON + name)
        if command.type == _OperationType.Resolve:
            spec.node, spec.role = node, "active" if make_active else "standby"
        elif make_active:
            spec.node = node
        elif command.type == _OperationType.Failover:
            others = sorted(other for other in (views[group].nodes if group in views else ()) if other != node)
            spec.node = next((other for other in others if views[group].nodes[other] == "Standby"), (*others, "")[0])
        specs.append(spec)
    return specs


def write_result(directory: Path, name: str, lines: Sequence[str]) -> None:
    """Write the result to ``NAME.result`` in the command directory, replacing the previous result."""
    replace_file(directory / f"{name}.result", "".join(f"{line}\n" for line in lines).encode(), 0o644)
