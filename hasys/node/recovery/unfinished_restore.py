"""The local record of a ``hasys cluster restore --all-members`` that has stopped this member.

The cluster cannot keep that record, because its stores are stopped. The next store that finds a quorum removes it.
"""

import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.config import NodeConfig
from hasys.config.state import records
from hasys.model.coded_messages import concat, msg, verbatim
from hasys.model.errors import HasysError, Refused
from hasys.model.stored_commands import respell_command_line
from hasys.node.membership.machine_verification import load_local_members
from hasys.util.role_lock import RoleLock
from hasys.v1 import objects_pb2 as pb


@contextmanager
def record_restore(config: NodeConfig, remedy: str) -> Iterator[None]:
    """Save the command line that continues the restore on this member, which the block stops."""
    records.write(config.restore_remedy_file, remedy.encode(errors="replace"))
    try:
        yield
    except Refused:  # After an interruption or a timeout, systemd completes the stop.
        if RoleLock(config.run_dir, "store").is_held():  # A later loss of the quorum must not advise this backup.
            records.remove(config.restore_remedy_file)
        raise


def read_remedy(config: NodeConfig) -> str:
    """Return the command line that continues a restore, or "" if there is none or it cannot be read."""
    with suppress(OSError, records.Damaged):
        return records.read(config.restore_remedy_file, bytes.decode, records.IfRemoved.ACCEPT) or ""
    return ""


def find_restore(context: Path) -> pb.UnfinishedCommand | None:
    """Return the record of this machine's member of the cluster that has these client settings."""
    with suppress(OSError, HasysError):  # There is no record, or only root can read it.
        context = context.expanduser().resolve()
        cluster_dir = context.parent if context.is_dir() else context.parent.parent
        for config in load_local_members(cluster_dir.glob("*/node.yaml")):
            if remedy := read_remedy(config):
                record = pb.UnfinishedCommand(command="hasys cluster restore", host=socket.gethostname(), remedy=remedy)
                record.since.FromSeconds(int(config.restore_remedy_file.stat().st_mtime))
                return record
    return None


def describe_restore(record: pb.UnfinishedCommand) -> str:
    text = msg(
        "unfinished_command.restore",
        "'hasys cluster restore --all-members' stopped this member at {time} and has not finished; if it is no "
        "longer running, run here:",
        time=format_time(record.since),
    )
    return concat(text, "\n  ", verbatim(respell_command_line(record.remedy)))
