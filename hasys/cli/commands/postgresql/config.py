"""The ``hasys postgresql config`` commands."""

from collections.abc import Mapping, Sequence
from typing import Any

import click
from rich.text import Text

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import DATABASE, NODE
from hasys.cli.output.database_config import describe_configuration
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import msg
from hasys.model.postgresql_settings import Setting, SettingSource
from hasys.workflows.postgresql.settings import Servers, change_settings, list_settings, set_sharing

_node_option = click.option("--node", type=NODE, default="", help="Change the value of this server only.")


@click.group(short_help="Show and change the parameters of all servers.")
def config() -> None:
    """Show and change the parameters of all servers of a database (administrators only)."""


@config.command(short_help="Show the parameters, their sources and pending restarts.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--node", type=NODE, default="", help="The server to show. Default: the primary.")
@click.option("--overrides", is_flag=True, help="Show only the parameters that hasys overrides, and why.")
@output_option("table", "json")
@context_option
def show(name: str, node: str, overrides: bool, output: str) -> None:
    """Show the configured parameters and their sources, pending restarts, and unsafe settings.

    Values that may contain a secret, such as archive_command, are hidden.
    """

    async def fetch(cluster: ClusterClient) -> tuple[Servers, str, list[Setting]]:
        servers = await Servers.find(cluster, name)
        target = servers.select(node)[0]
        return servers, target, await list_settings(servers, target)

    servers, shown_node, settings = run_with_client(fetch)
    settings = [setting for setting in settings if not overrides or setting.source is SettingSource.HASYS]
    if output == "json":
        print_json(_to_json(servers, shown_node, settings))
    elif overrides:
        print_table(
            ("NAME", "VALUE", "REASON"), [(Text(s.name), _value_cell(s), Text(translate(s.reason))) for s in settings]
        )
    else:
        shown = [s for s in settings if s.value or s.source is not SettingSource.HASYS]  # Most overrides are empty.
        print_table(("NAME", "SOURCE", "VALUE"), [(Text(s.name), Text(s.source.value), _value_cell(s)) for s in shown])
        for line in describe_configuration(name, servers.view):
            print_message(line)


def _value_cell(setting: Setting) -> Text:
    value = setting.value or "''"
    if setting.running is None:
        return Text(value)
    pending = msg(
        "cli_postgresql.until_restart",
        "{value} ({running} until a restart)",
        value=value,
        running=setting.running or "''",
    )
    return Text(translate(pending), "yellow")


def _to_json(servers: Servers, node: str, settings: Sequence[Setting]) -> dict[str, Any]:
    reports = {replica.node: replica.details.config for replica in servers.view.replicas}
    return {
        "node": node,
        "shared": servers.database.resource.spec.shared_config,
        "settings": [
            {"name": s.name, "value": s.value, "source": s.source.value, "untilRestart": s.running, "reason": s.reason}
            for s in settings
        ],
        "servers": [
            {
                "node": name,
                "revision": report.revision,
                "pendingRestart": list(report.pending_restart),
                "error": report.error,
                "warnings": get_prose(report, "warnings"),
            }
            for name, report in reports.items()
        ],
    }


@config.command("set")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.argument("assignments", nargs=-1, required=True, metavar="NAME=VALUE...")
@_node_option
@context_option
def set_values(name: str, assignments: Sequence[str], node: str) -> None:
    """Set parameters on all servers, and reload them.

    Nothing changes unless PostgreSQL accepts all values. The values appear in the history of the cluster, so set a
    secret with ALTER SYSTEM instead.
    """
    changes: dict[str, str | None] = {}
    for assignment in assignments:
        key, separator, value = assignment.partition("=")
        if not (key.strip() and separator):
            problem = msg("cli_postgresql.not_assignment", "{text!r} is not NAME=VALUE", text=assignment)
            raise click.UsageError(translate(problem, err=True))
        changes[key.strip().lower()] = value
    _change(name, changes, node)


@config.command(short_help="Undo 'config set' or ALTER SYSTEM for parameters.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.argument("parameters", nargs=-1, required=True, metavar="NAME...")
@_node_option
@context_option
def reset(name: str, parameters: Sequence[str], node: str) -> None:
    """Undo 'config set' or ALTER SYSTEM for these parameters, and reload the servers.

    The value in postgresql.conf, or else the default, applies again. Like 'config set', the command also works while
    PostgreSQL is down.
    """
    if assignment := next((parameter for parameter in parameters if "=" in parameter), None):
        problem = msg("postgresql_config.invalid_name", "{name!r} is not the name of a parameter", name=assignment)
        raise click.UsageError(translate(problem, err=True))
    _change(name, dict.fromkeys(parameter.lower() for parameter in parameters), node)


def _change(name: str, changes: Mapping[str, str | None], node: str) -> None:
    async def change(cluster: ClusterClient) -> None:
        await change_settings(await Servers.find(cluster, name), changes, node, echo)

    run_with_client(change)


@config.command(short_help="Make the standbys follow the primary's configuration.")
@click.argument("name", type=DATABASE, metavar="GROUP")
@click.option("--disable", "off", is_flag=True, help="Stop sharing. Each server keeps the files that it has.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@context_option
def share(name: str, off: bool, yes: bool) -> None:
    """Make the standbys follow the primary's postgresql.conf, pg_hba.conf, pg_ident.conf and ALTER SYSTEM.

    A standby's files that differ go to its quarantine. New groups share their configuration from the start.
    """
    servers = run_with_client(lambda cluster: Servers.find(cluster, name))
    if not (off or yes or servers.database.resource.spec.shared_config):
        question = msg(
            "cli_postgresql.confirm_share",
            "Replace the configuration of each standby with that of {node}? Files that differ go to the quarantine.",
            node=servers.select("")[0],
        )
        click.confirm(translate(question, err=True), abort=True, err=True)

    async def apply(cluster: ClusterClient) -> None:
        await set_sharing(cluster, name, is_shared=not off)

    run_with_client(apply)
    echo(
        msg("cli_postgresql.unshared", t"each server of {servers.group} now keeps its own configuration")
        if off
        else msg(
            "cli_postgresql.shared", t"the standbys of {servers.group} now follow the configuration of the primary"
        )
    )
