"""``hasys data quarantine``: list, inspect, export and delete quarantined data, and choose between two sides.

Except for ``resolve``, the commands read the node's own index and need neither a majority nor a running agent.
"""

import os
import stat
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from typing import Any

import click
from rich.text import Text

from hasys.api.schema.diverged_writes import describe_writes, list_unresolved
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.feature_table import KEEP_QUARANTINED
from hasys.cli.name_completion import GROUP
from hasys.cli.output.printing import make_time_formatter, output_option, print_json, print_message, print_table
from hasys.cli.output_translation import echo, translate
from hasys.config.state.quarantine import QuarantineEntry, disk_usage
from hasys.model.coded_messages import concat, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.model.log_format import escape_unprintable
from hasys.node.recovery.quarantine_access import export_entry, expose_entry_data_path, open_quarantine_index
lazy from hasys.cli.commands.volume import divergence as volume_divergence

COMPLETE, INCOMPLETE, MISSING = "Complete", "Incomplete", "Missing"
"""The states of an entry. The data of a missing entry was removed by hand, or its disk is not mounted."""


def _config_option[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    return click.option(
        "--config", "config", type=click.Path(path_type=Path), metavar="FILE",
        help="The member's node.yaml. Default: this machine's, in /etc/hasys.",
    )(command)  # fmt: skip


@click.group("quarantine")
def quarantine() -> None:
    """Manage the data that hasys took out of use on this node.

    hasys quarantines data instead of overwriting it unless it can prove that the data exists elsewhere. Each entry is
    announced by a DataQuarantined event and stays until you delete it.
    """


@quarantine.command("list")
@output_option("table", "json")
@_config_option
def list_entries(output: str, config: Path | None) -> None:
    """List this node's entries, the oldest first."""
    index = open_quarantine_index(config)
    described = [_entry_json(entry) for entry in index.entries()]
    for record, cause in index.damaged().items():
        echo(
            msg(
                "cli_quarantine.record_damaged", t"{record} is damaged; the data that it describes is still on the disk"
            )
            + concat(" (", cause, ")"),
            err=True,
        )
    if output == "json":
        print_json(described)
    elif described:
        print_table(
            ("ID", "RESOURCE", "STATE", "SIZE", "REASON"),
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
        echo(_advise_put_back("GROUP", "ID"), err=True)
    else:
        print_message(msg("cli_quarantine.empty", "this node has no quarantined data"))


@quarantine.command()
@click.argument("entry_id", metavar="ID")
@click.option("--limit", type=click.IntRange(0), default=50, show_default=True, help="Maximum number of files to list.")
@output_option("table", "json")
@_config_option
def inspect(entry_id: str, limit: int, output: str, config: Path | None) -> None:
    """Show where an entry came from, why it was quarantined, and its files."""
    entry = open_quarantine_index(config).get(entry_id)
    described = _entry_json(entry)
    with expose_entry_data_path(entry) as data:
        files = list(islice(_walk_files(data), limit + 1)) if os.path.lexists(data) else []
    if output == "json":
        print_json({**described, "files": files[:limit], "moreFiles": len(files) > limit})
        return
    print_message(
        msg(
            "cli_quarantine.entry",
            t"entry {entry.id}: {entry.origin.kind} {entry.origin.group}/{entry.origin.resource}",
        )
    )
    print_message(
        msg(
            "cli_quarantine.quarantined_at",
            "quarantined at {time}: {reason}",
            time=described["time"],
            reason=entry.origin.reason,
        )
    )
    print_message(msg("cli_quarantine.original_path", t"original path: {entry.origin.path}"))
    print_message(
        msg(
            "cli_quarantine.location",
            "stored in {path} ({size})",
            path=entry.location,
            size=format_bytes(described["bytes"]),
        )
    )
    if described["state"] == MISSING:
        print_message(
            msg(
                "cli_quarantine.data_missing", "the data is missing; it was removed by hand, or its disk is not mounted"
            )
        )
    elif described["state"] == INCOMPLETE:
        print_message(
            msg("cli_quarantine.incomplete", "the entry is incomplete; hasys is still writing it, or was interrupted")
        )
    elif entry.covered_by:
        print_message(
            msg(
                "cli_quarantine.hidden_by_mount",
                t"a mount hides this path; to read the files, run 'hasys data quarantine export {entry.id} DIRECTORY'",
            )
        )
    if files[:limit]:
        rows = [
            (Text(escape_unprintable(file["path"])), format_bytes(file["bytes"]), file["modified"])
            for file in files[:limit]
        ]
        print_table(("FILE", "SIZE", "MODIFIED"), rows)
    if len(files) > limit:
        print_message(msg("cli_quarantine.more_files", "more files follow; raise --limit to see them"))
    if described["state"] == COMPLETE:
        echo(_advise_put_back(entry.origin.group, entry.id), err=True)


@quarantine.command()
@click.argument("entry_id", metavar="ID")
@click.argument("target", type=click.Path(path_type=Path), metavar="PATH")
@click.option("--archive", is_flag=True, help="Write PATH as a compressed tar file.")
@_config_option
def export(entry_id: str, target: Path, archive: bool, config: Path | None) -> None:
    """Copy an entry to PATH, which must not exist, with owners and modes. The entry stays."""
    entry, target = open_quarantine_index(config).get(entry_id), target.absolute()
    export_entry(entry, target, as_archive=archive)
    print_message(msg("cli_quarantine.exported", t"entry {entry.id} was copied to {target}"))


@quarantine.command()
@click.argument("entry_ids", nargs=-1, required=True, metavar="ID...")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@_config_option
def delete(entry_ids: tuple[str, ...], yes: bool, config: Path | None) -> None:
    """Delete entries permanently. Their data may exist nowhere else."""
    index = open_quarantine_index(config)
    for entry in [index.get(entry_id) for entry_id in dict.fromkeys(entry_ids)]:
        if not yes:
            size = format_bytes(_entry_json(entry)["bytes"])
            question = msg(
                "cli_quarantine.confirm_delete",
                t"Permanently delete entry {entry.id} ({size} from {entry.origin.path})",
            )
            click.confirm(translate(question, err=True), abort=True, err=True)
        with expose_entry_data_path(entry) as data:
            index.delete(entry, data)
        print_message(msg("cli_quarantine.deleted", t"entry {entry.id} was deleted"))


@quarantine.command()
@click.argument("group", type=GROUP)
@click.option(
    "--keep", type=click.Choice(("current", "quarantined")),
    help="The side to keep: the data that serves now, or that in the quarantine. Without it, nothing changes.",
)  # fmt: skip
@click.option(
    "--accept-loss", is_flag=True,
    help="With --keep quarantined, accept that only a part of the group's data returns, such as its database.",
)  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@context_option
def resolve(group: str, keep: str | None, accept_loss: bool, yes: bool) -> None:
    """Choose between two sides of GROUP that have both acknowledged writes.

    After a split brain, GROUP serves with the data of one side, and is not redundant until you have chosen. Nothing is
    merged or deleted: the side that you do not keep is in the quarantine afterward. Run this on any node.
    """
    if accept_loss and keep != "quarantined":
        raise click.UsageError(msg("cli_quarantine.accept_loss_usage", "--accept-loss requires --keep quarantined"))
    diverged = list_unresolved(run_with_client(lambda cluster: cluster.get("Group", group)).group.status)
    if not diverged:
        text = msg("cli_quarantine.nothing_to_resolve", t"no writes of {group} wait for a choice")
        if keep == "quarantined":  # The user expects other data to serve afterward.
            raise Refused(concat(text, "; ", _advise_put_back(group, "ID")))
        echo(text)
        return
    echo(
        msg(
            "cli_quarantine.out_of_service",
            "These acknowledged writes of {group} are out of service: {what}.",
            group=group,
            what=describe_writes(diverged, make_time_formatter()),
        )
    )
    nodes = ", ".join(sorted({writes.node for writes in diverged}))
    volumes = volume_divergence.select(diverged)
    if volumes and keep != "current":
        choices = volume_divergence.describe_choices(group, volumes[0])
        if keep is not None:
            raise Refused(choices)
        echo(choices)
    elif keep is None:
        echo(_describe_choices(group, nodes))
    elif keep == "quarantined":
        KEEP_QUARANTINED.require()(group, diverged, accept_loss, yes)
    else:
        if not yes:
            question = msg("cli_quarantine.confirm_current", "Keep the current data, without these writes")
            click.confirm(translate(question, err=True), abort=True, err=True)
        for writes in volumes:
            volume_divergence.keep_current(group, writes)
        run_with_client(lambda cluster: cluster.resolve_divergence(group, [writes.id for writes in diverged]))
        echo(
            msg(
                "cli_quarantine.kept_current",
                "{group} keeps its current data. For the other writes, run 'hasys data quarantine list' on {names}.",
                group=group,
                names=nodes,
            )
        )


def _describe_choices(group: str, nodes: str) -> str:
    return msg(
        "cli_quarantine.choices",
        "They are in the quarantine of {names}, and cannot be merged automatically. Choose a side.\n"
        "To keep the data that serves now, without an interruption:\n"
        "  hasys data quarantine resolve {group} --keep current\n"
        "To restart with the other side's data, and to quarantine the current data instead:\n"
        "  hasys data quarantine resolve {group} --keep quarantined",
        group=group,
        names=nodes,
    )


def _advise_put_back(group: str, entry_id: str) -> str:
    return msg(
        "cli_quarantine.put_back",
        "to put a whole directory or database back into service, run 'hasys data restore {group} --quarantine {id}'",
        group=group,
        id=entry_id,
    )


def _entry_json(entry: QuarantineEntry) -> dict[str, Any]:
    """Return an entry as ``-o json`` prints it."""
    with expose_entry_data_path(entry) as data:
        state = MISSING if not os.path.lexists(data) else COMPLETE if entry.complete else INCOMPLETE
        size = disk_usage(data)
    origin = entry.origin
    return {
        "id": entry.id, "time": _format_unix_time(entry.created), "state": state, "bytes": size, "kind": origin.kind,
        "group": origin.group, "resource": origin.resource, "path": origin.path, "reason": origin.reason,
        "localizedReason": translate(origin.reason), "location": str(entry.location),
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


def _format_unix_time(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"
