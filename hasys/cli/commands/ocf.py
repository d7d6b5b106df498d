"""The ``hasys ocf`` commands, which show the OCF resource agents that the nodes have."""

import asyncio
import json
from collections.abc import Iterator, Sequence
from typing import Any

import click

from hasys.api.schema.json_output import pick_fields
from hasys.api.schema.protobuf_time_conversion import format_duration
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import NODE
from hasys.cli.output.printing import output_option, print_json, print_table, print_wrapped
from hasys.cli.output_translation import echo, translate, warn
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.log_format import escape_to_one_line
from hasys.model.secret_patterns import is_secret_name
from hasys.v1 import api_pb2 as api
from hasys.workflows.node_calls import reachable_servers

DEFAULT_PROVIDER = "heartbeat"
"""The provider of the agents in the package resource-agents."""


@click.group()
def ocf() -> None:
    """Show the OCF resource agents that the nodes have."""


@ocf.command()
@click.option("--node", type=NODE, default="", metavar="NODE", help="Node to query. Default: all that are ready.")
@output_option("table", "json")
@context_option
def agents(node: str, output: str) -> None:
    """List the installed agents, and the nodes that have each one."""
    nodes_by_agent: dict[str, list[str]] = {}
    for response in run_with_client(lambda cluster: _list_agents(cluster, node)):
        for agent in response.agents:
            nodes_by_agent.setdefault(agent, []).append(response.node)
    rows = sorted(nodes_by_agent.items(), key=lambda row: row[0].lower())
    if output == "json":
        print_json([{"agent": agent, "nodes": nodes} for agent, nodes in rows])
    elif rows:
        print_table(("AGENT", "NODES"), [[escape_to_one_line(agent), ", ".join(nodes)] for agent, nodes in rows])
    else:
        warn(msg("cli_ocf.no_agents", "no OCF agent is installed; install the package resource-agents on the nodes"))


@ocf.command()
@click.argument("agent")
@click.option(
    "--node", type=NODE, default="", metavar="NODE", help="Node to query. Default: the first that has the agent."
)
@output_option("text", "json", "yaml")
@context_option
def describe(agent: str, node: str, output: str) -> None:
    """Show the parameters and timeouts of an AGENT.

    AGENT is a name such as ocf:heartbeat:Filesystem. The prefix "ocf:heartbeat:" can be omitted. With -o yaml, prints
    a manifest to complete and apply.
    """
    description = run_with_client(lambda cluster: _describe_agent(cluster, _complete_name(agent), node))
    if output == "json":
        print_json(_description_json(description))
    elif output == "yaml":
        click.echo("\n".join(_manifest_lines(description)))
    else:
        _print_description(description)


def _complete_name(agent: str) -> str:
    prefixes = {0: f"ocf:{DEFAULT_PROVIDER}:", 1: "" if agent.startswith("ocf:") else "ocf:"}
    return prefixes.get(agent.count(":"), "") + agent


async def _select_nodes(cluster: ClusterClient, node: str) -> Sequence[str]:
    """Return the nodes to query. If no node is ready, as in a minority, the server that responds is used."""
    return [node] if node else await reachable_servers(cluster) or [""]


async def _list_agents(cluster: ClusterClient, node: str) -> list[api.ListOcfAgentsResponse]:
    """Return the lists of the nodes that respond, and warn of the others. Raise the error if none responds."""

    async def query(name: str) -> api.ListOcfAgentsResponse | HasysError:
        try:
            return await cluster.list_ocf_agents(name)
        except HasysError as error:
            return error

    results = await asyncio.gather(*map(query, await _select_nodes(cluster, node)))
    errors = [result for result in results if isinstance(result, HasysError)]
    if len(errors) == len(results):
        raise errors[0]
    for error in errors:
        warn(concat(error))
    return [result for result in results if not isinstance(result, HasysError)]


async def _describe_agent(cluster: ClusterClient, agent: str, node: str) -> api.DescribeOcfAgentResponse:
    errors: list[HasysError] = []
    for name in await _select_nodes(cluster, node):
        try:
            return await cluster.describe_ocf_agent(name, agent)
        except Refused as error:
            errors.append(error)
    if len({str(error) for error in errors}) == 1:
        raise errors[0]
    error_type = NotFound if all(isinstance(error, NotFound) for error in errors) else Refused
    raise error_type(join_texts("\n", map(concat, errors)))


def _print_description(description: api.DescribeOcfAgentResponse) -> None:
    print_wrapped(escape_to_one_line(f"{description.agent} ({description.node}): {description.summary}"))
    click.echo()
    _print_agent_text(description.description, "")
    for parameter in sorted(description.parameters, key=lambda parameter: not parameter.required):
        click.echo()
        click.echo(escape_to_one_line(f"{parameter.name} ({', '.join(map(translate, _list_facts(parameter)))})"))
        _print_agent_text(parameter.description or parameter.summary, "    ")
    click.echo()
    print_table(
        ("ACTION", "TIMEOUT", "INTERVAL", "ROLE", "DEPTH"),
        [
            [escape_to_one_line(str(value or "-")) for value in _action_json(action).values()]
            for action in description.actions
        ],
    )
    click.echo()
    echo(msg("cli_ocf.manifest_hint", t"For a manifest, run 'hasys ocf describe {description.agent} -o yaml'."))


def _print_agent_text(text: str, margin: str) -> None:
    for line in text.expandtabs().splitlines():
        print_wrapped(margin + escape_to_one_line(line) or " ", 0)


def _list_facts(parameter: api.OcfAgentParameter) -> Iterator[str]:
    yield " | ".join(parameter.choices) or parameter.type
    if parameter.required:
        yield msg("cli_ocf.required", "required")
    if parameter.default_value:
        yield msg("cli_ocf.default", "default {value}", value=parameter.default_value)
    if parameter.deprecated:
        yield msg("cli_ocf.deprecated", "deprecated")


def _description_json(description: api.DescribeOcfAgentResponse) -> dict[str, Any]:
    """Return the JSON representation of an agent, as documented in docs/reference/json.md."""
    parameters = [
        {
            **pick_fields(parameter, "name", "type", "required", "deprecated", "summary", "description"),
            "default": parameter.default_value,
            "choices": list(parameter.choices),
        }
        for parameter in description.parameters
    ]
    return {
        **pick_fields(description, "agent", "node", "summary", "description"),
        "parameters": parameters,
        "actions": [_action_json(action) for action in description.actions],
    }


def _action_json(action: api.OcfAgentAction) -> dict[str, Any]:
    times = {
        name: format_duration(getattr(action, name)) if action.HasField(name) else None
        for name in ("timeout", "interval")
    }
    return {"name": action.name, **times, "role": action.role, "depth": action.depth}


def _manifest_lines(description: api.DescribeOcfAgentResponse) -> Iterator[str]:
    """Yield a manifest in which the required parameters are empty, and the others are comments with their defaults."""
    parameters = [parameter for parameter in description.parameters if not parameter.deprecated]
    secret_names = [parameter.name for parameter in parameters if is_secret_name(parameter.name)]
    yield from ("apiVersion: hasys/v1", "kind: OcfResource", "metadata:", "  name: NAME", "  group: GROUP", "spec:")
    yield f"  agent: {description.agent}"
    if {"promote", "demote"} <= {action.name for action in description.actions}:
        yield "  # promotable: true"
    if secret_names:
        yield escape_to_one_line(f"  # secretFile: /etc/hasys/NAME.secret  # {'=..., '.join(secret_names)}=...")
    if parameters:
        yield "  parameters:"
    for parameter in sorted(parameters, key=lambda parameter: not parameter.required):
        assignment = f"{parameter.name}: {json.dumps(parameter.default_value)}"
        comment = f"  # {parameter.summary}" if parameter.summary else ""
        yield escape_to_one_line(f"    {'' if parameter.required else '# '}{assignment}{comment}")
