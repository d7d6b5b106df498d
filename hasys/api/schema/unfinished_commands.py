"""The records of multi-step commands that have begun and not finished, which the cluster's status keeps."""

from collections.abc import Callable, Iterable, Iterator

from hasys.model.coded_messages import concat, msg, verbatim
from hasys.model.placement_records import Phase
from hasys.model.stored_commands import respell_command_line
from hasys.v1 import objects_pb2 as pb

NAME_PREFIX = "unfinished-"
"""Distinguishes the name of a record from that of an operation."""
GROUP_CHANGE = "hasys protect --group"
"""The ``command`` of every change of a group's parts. It is stored, so it must not change."""
REPLACEMENT = "hasys node replace"
"""The command whose record keeps a new machine drained until it is prepared."""
NEW_DATA_LABEL = "new-data-on"
"""The label of a group that names the only node known to have the data which an unfinished change adds."""
HEARTBEAT_SECONDS = 2.0
"""The interval at which a running command repeats its record."""
SILENCE_SECONDS = 10.0
"""The time without a heartbeat after which a command counts as interrupted."""


def replacement_subject(node: str) -> str:
    return f"replace.{node}"


def replacement_remedy(node: str, addresses: Iterable[str]) -> str:
    return f"{REPLACEMENT} {node} {node} --address {','.join(addresses)}"


def is_replacement(record: pb.UnfinishedCommand) -> bool:
    return respell_command_line(record.command) == REPLACEMENT


def is_claimed(record: pb.UnfinishedCommand) -> bool:
    """Return whether a running command owns the record. One without an ID was written for a command without quorum."""
    return bool(record.id) and not record.interrupted


def find_changing_groups(cluster: pb.Cluster | None) -> frozenset[str]:
    """Return the groups with a change that is running or was interrupted."""
    records = cluster.status.unfinished_commands if cluster else ()
    return frozenset(record.group for record in records if record.command == GROUP_CHANGE)


def is_obsolete(record: pb.UnfinishedCommand, group: pb.Group | None) -> bool:
    """Return whether the group has returned without the remedy, which could now discard new data."""
    if (
        not record.interrupted
        or group is None
        or group.status.assignment.stopped
        or group.metadata.HasField("deleting")
    ):
        return False
    is_running = group.status.phase in (Phase.RUNNING, Phase.DEGRADED)
    return record.expiry == record.GroupStarted or (record.expiry == record.GroupRunning and is_running)


def has_expired(record: pb.UnfinishedCommand, objects: Iterable[pb.Object]) -> bool:
    """Return whether the record's ``expiry`` has come. ``objects`` are all groups."""
    groups = {obj.group.metadata.name: obj.group for obj in objects}
    if is_replacement(record):  # A member that has left its groups needs no preparation.
        subjects = (replacement_subject(node.name) for group in groups.values() for node in group.spec.nodes)
        return record.interrupted and record.name.removeprefix(NAME_PREFIX) not in subjects
    if record.expiry == record.TimedStopsEnded:
        is_waiting = any(group.status.starts_at and group.status.assignment.stopped for group in groups.values())
        return record.interrupted and not is_waiting
    return is_obsolete(record, groups.get(record.group))


def records_to_show(
    cluster: pb.Cluster, list_objects: Callable[[str], Iterable[pb.Object]]
) -> Iterator[pb.UnfinishedCommand]:
    """Yield the records for ``hasys status``."""
    for record in cluster.status.unfinished_commands:
        # Once a site move has named its successor, no remedy is accepted, and the status has a notice of its own.
        if not (cluster.status.heir or has_expired(record, list_objects("Group"))):
            shown = pb.UnfinishedCommand()
            shown.CopyFrom(record)
            shown.undo, shown.remedy = "", respell_command_line(record.remedy)
            yield shown


def describe_in_progress(record: pb.UnfinishedCommand) -> str:
    return msg(
        "unfinished_command.in_progress",
        "'{command}' is running on {host}",
        command=respell_command_line(record.command),
        host=record.host,
    )


def describe_record(record: pb.UnfinishedCommand, *, has_quorum: bool) -> str:
    """Return the state of a command, and its remedy on a line of its own unless the command is known to run."""
    if not has_quorum:  # Only a leader notices an interruption.
        text = msg(
            "unfinished_command.no_quorum",
            "'{command}' on {host} has not finished; if it is still listed when the cluster has a quorum, run:",
            command=respell_command_line(record.command),
            host=record.host,
        )
    elif record.interrupted:
        text = (
            msg(
                "unfinished_command.interrupted",
                "'{command}' on {host} did not finish. If you have repaired this by hand, run 'hasys cancel {name}'.",
                command=respell_command_line(record.command),
                host=record.host,
                name=record.name,
            )
            + " "
            + (
                msg("unfinished_command.run", "Otherwise run:")
                if record.group
                else msg("unfinished_command.run_on_host", t"Otherwise run on {record.host}:")  # It needs files.
            )
        )
    else:
        return describe_in_progress(record)
    return concat(text, "\n  ", verbatim(respell_command_line(record.remedy)))
