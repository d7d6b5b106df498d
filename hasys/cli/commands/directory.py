"""The ``hasys directory`` group, and the part of ``hasys data status`` and ``verify`` that concerns directories."""

from collections.abc import Iterator, Sequence
from functools import partial

import click

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_duration
from hasys.api.schema.replica_progress import describe_verification
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.lazy_group import PartlyLazyGroup
from hasys.cli.output.printing import (
    TimeFormatter,
    make_time_formatter,
    print_message,
    print_table,
)
from hasys.cli.output_translation import echo
from hasys.model.coded_messages import join_texts, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import NotFound, Refused
from hasys.model.terms import replica_state
from hasys.v1 import api_pb2 as api
from hasys.workflows.node_calls import CallError
from hasys.workflows.replica_progress import compare_replicas, reporting_progress

COLUMNS = ("DIRECTORY", "NODE", "REPLICA", "SINCE", "REMAINING", "RATE", "TIME LEFT", "REASON")


@click.group("directory", cls=PartlyLazyGroup, table={"relabel": ("hasys.cli.commands.directory_relabel", "relabel")})
def directory() -> None:
    """Maintain replicated directories.

    To inspect them, use 'hasys data status' and 'hasys data verify'.
    """


def compare(name: str, timeout: float | None) -> None:
    """Verify that all replicas of the directory ``GROUP/NAME`` have the same content, for ``hasys data verify``."""

    async def run_comparison(cluster: ClusterClient) -> str:
        group, resource_view = _find_directories(await cluster.status(), name)[0]
        if resource_view.state != "Running":
            raise Refused(
                msg(
                    "cli_directory.not_running",
                    "cannot compare {group}/{name}: it is {state}, and its group must be running",
                    group=group.name,
                    name=resource_view.name,
                    state=resource_view.state,
                )
            )
        reason = f"hasys data verify {name}"
        try:
            async with reporting_progress(cluster, group.name, partial(echo, err=True)):
                return await compare_replicas(cluster, group.name, resource_view.node, reason, timeout)
        except CallError as error:
            raise Refused(error.reason) from None

    print_message(run_with_client(run_comparison))


def print_replicas(directories: Sequence[tuple[str, api.ResourceView]]) -> None:
    """Print a table of the replicas of these directories, each of which comes with the name of its group."""
    time_formatter = make_time_formatter()
    print_table(COLUMNS, [row for group, view in directories for row in _replica_rows(group, view, time_formatter)])


def _find_directories(status: api.StatusResponse, name: str) -> Sequence[tuple[api.GroupView, api.ResourceView]]:
    """Return the replicated directories that match ``name``, or all of them if ``name`` is empty.

    Raises :class:`NotFound` if a name matches none, and :class:`Refused` if it matches several.
    """
    group_name, _, directory_name = name.rpartition("/")
    matches = [
        (group, resource_view)
        for group in status.groups
        for resource_view in group.resources
        if resource_view.kind == "ReplicatedDirectory"
        and directory_name in ("", resource_view.name)
        and group_name in ("", group.name)
    ]
    if name and not matches:
        raise NotFound(
            msg("cli_directory.not_found", t"replicated directory {name} not found; list them with 'hasys data status'")
        )
    if name and len(matches) > 1:
        names = ", ".join(f"{group.name}/{resource_view.name}" for group, resource_view in matches)
        raise Refused(msg("cli_directory.ambiguous", t"{name} exists in several groups; choose one of {names}"))
    return matches


def _replica_rows(
    group: str, resource_view: api.ResourceView, time_formatter: TimeFormatter
) -> Iterator[Sequence[str]]:
    for replica in resource_view.copies:
        yield (
            f"{group}/{resource_view.name}",
            replica.node,
            replica_state(replica.state),
            time_formatter(replica.since) if replica.HasField("since") else "-",
            format_bytes(replica.bytes_left) if replica.bytes_left else "-",
            f"{format_bytes(replica.rate)}/s" if replica.rate else "-",
            format_duration(replica.time_left) if replica.HasField("time_left") else "-",
            _format_reason(replica),
        )


def _format_reason(replica: api.CopyView) -> str:
    """Return the reason for a replica's state, preceded by the age of its data if it is a remote replica."""
    age = (
        msg("cli_directory.data_age", "data is {age} old", age=format_duration(replica.age))
        if replica.age.seconds
        else ""
    )
    return join_texts("; ", filter(None, (age, get_prose(replica, "why"), describe_verification(replica)))) or "-"
