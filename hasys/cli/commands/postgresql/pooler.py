"""The ``hasys postgresql pooler`` command."""

from collections.abc import Sequence

import click

from hasys.api.schema.kinds import Ref
from hasys.api.schema.kinds.pooler import port_of
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.cli.cluster_connection import ClusterClient, DurationParam, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import DATABASE
from hasys.cli.output.printing import output_option, print_json
from hasys.cli.output_translation import echo, translate
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import NotFound, Refused
from hasys.workflows.per_site_virtual_ips import parse_virtual_address
from hasys.workflows.postgresql.lookup import find_database
from hasys.workflows.postgresql.pooler import (
    InstalledPooler,
    PoolerOptions,
    configure_pooler,
    find_pooler,
    no_pooler_message,
)
from hasys.workflows.wait import wait_until_gone

REMOVE_TIMEOUT_SECONDS = 120.0
"""The time to wait until a removed pooler has stopped."""


@click.command(short_help="Keep clients connected during a move, with PgBouncer.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--address", metavar="ADDRESS/PREFIX", help="An unused address for the clients of a new pooler.")
@click.option("--port", type=int, metavar="PORT", help="The port for clients. Default: 6432.")
@click.option("--pause-timeout", type=DurationParam(), metavar="DURATION",
              help="How long a planned stop waits for running transactions. Default: 5s.")  # fmt: skip
@click.option("--set", "assignments", multiple=True, metavar="NAME=VALUE", help="Set a parameter of pgbouncer.ini.")
@click.option("--unset", multiple=True, metavar="NAME", help="Return a parameter of pgbouncer.ini to its default.")
@click.option("--remove", is_flag=True, help="Delete the pooler's group and disconnect its clients.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@output_option("table", "json")
@context_option
def pooler(
    name: str, address: str | None, port: int | None, pause_timeout: float | None, assignments: Sequence[str],
    unset: Sequence[str], remove: bool, yes: bool, output: str,
) -> None:  # fmt: skip
    """Run a PgBouncer whose clients stay connected while the database moves or restarts.

    With --address, the command creates the group GROUP-pooler. Without options, it shows the pooler. PostgreSQL is not
    restarted, and clients can still use the address of the database.
    """
    virtual_ip = parse_virtual_address(address) if address else None
    options = PoolerOptions(virtual_ip, port, pause_timeout, dict(map(_parse_assignment, assignments)), unset)
    has_changes = options != PoolerOptions()
    if remove and has_changes:
        raise Refused(msg("cli_pooler.remove_with_changes", "--remove cannot be combined with other changes"))

    async def configure_and_fetch(cluster: ClusterClient) -> InstalledPooler:
        database = await find_database(cluster, name)
        if has_changes:
            await configure_pooler(cluster, database, options)
        if (installed := await find_pooler(cluster, database)) is None:
            raise NotFound(no_pooler_message(name))
        return installed

    installed = run_with_client(configure_and_fetch)
    if remove:
        _remove(installed.group.metadata.name, yes)
    elif output == "json":
        print_json(_to_json(installed))
    else:
        _print_summary(installed)


def _parse_assignment(text: str) -> tuple[str, str]:
    name, separator, value = text.partition("=")
    if not (name.strip() and separator):
        raise Refused(
            msg(
                "cli_pooler.invalid_assignment",
                "--set {value}: expected NAME=VALUE, such as default_pool_size=40",
                value=text,
            )
        )
    return name.strip(), value.strip()


def _remove(group: str, yes: bool) -> None:
    if not yes:
        question = msg("cli_pooler.confirm_remove", t"Delete group {group} and disconnect its clients?")
        click.confirm(translate(question, err=True), abort=True, err=True)

    async def delete(cluster: ClusterClient) -> None:
        await cluster.delete(Ref("Group", "", group))
        await wait_until_gone(cluster, [Ref("Group", "", group)], REMOVE_TIMEOUT_SECONDS)

    run_with_client(delete)
    echo(msg("unprotect.deleted", t"deleted group {group}"))


def _addresses_of(installed: InstalledPooler) -> list[str]:
    return [strip_prefix_length(virtual_ip.spec.address) for virtual_ip in installed.virtual_ips]


def _to_json(installed: InstalledPooler) -> dict[str, object]:
    spec, status = installed.resource.spec, installed.group.status
    return {
        "group": installed.group.metadata.name,
        "phase": status.phase,
        "reason": status.reason,
        "node": status.assignment.node,
        "addresses": _addresses_of(installed),
        "port": port_of(spec),
        "pauseTimeoutSeconds": duration_field_seconds(spec, "pause_timeout"),
        "settings": dict(sorted(spec.settings.items())),
    }


def _print_summary(installed: InstalledPooler) -> None:
    spec, status = installed.resource.spec, installed.group.status
    state = msg(
        "cli_pooler.state",
        "{group} is {phase} on {node}",
        group=installed.group.metadata.name,
        phase=status.phase,
        node=status.assignment.node or "-",
    )
    echo(concat(state, ": ", get_prose(status, "reason")) if status.reason else state)
    for address in _addresses_of(installed):
        echo(
            msg("cli_pooler.address", "  clients connect to {address} port {port}", address=address, port=port_of(spec))
        )
    echo(
        msg(
            "cli_pooler.pause_timeout",
            "  a planned stop of the primary waits up to {seconds:g} s for running transactions",
            seconds=duration_field_seconds(spec, "pause_timeout"),
        )
    )
    echo(
        msg(
            "cli_pooler.admitted_nodes",
            "  the database accepts passwords from the pooler's nodes: {names}",
            names=", ".join(node.name for node in installed.group.spec.nodes),
        )
    )
    for setting, value in sorted(spec.settings.items()):
        echo(f"  {setting} = {value}")
