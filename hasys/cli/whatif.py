"""``hasys what-if``, and ``--dry-run`` of the commands that ask for an operation."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

import click
from rich.text import Text

from hasys.api.schema.convert import show_duration
from hasys.cli.context import context_option
from hasys.cli.language import told
from hasys.cli.names import NODE
from hasys.cli.output import output_option, picked, print_json, print_table, say, taken
from hasys.cli.session import Cluster, talk
from hasys.cli.sitemove import FIRST
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_COLUMNS = ("GROUP", "NOW", "THEN", "EXPECTED", "AT MOST", "REASON")
"""EXPECTED and AT MOST: how long nobody is served."""


@click.command("what-if")
@click.argument("node", type=NODE, required=False, default="")
@click.option("--interface", default="", metavar="NAME", help="Of NODE only this interface loses its link.")
@click.option("--site", is_flag=True, help="Everybody at the site of NODE.")
@output_option("table", "json")
@context_option
def what_if(node: str, interface: str, site: bool, output: str) -> None:
    """What would happen if NODE died now; without NODE: each one in turn. Changes nothing.

    EXPECTED is how long nobody would be served, as the last time; AT MOST the same by the settings.
    What an operation would do says its --dry-run: hasys switchover GROUP --dry-run.
    """
    if interface and not node:
        raise click.UsageError("--interface needs the NODE that has it")
    if site and (interface or not node):
        raise click.UsageError("--site needs a NODE that stands there, and no --interface")
    answers = talk(lambda cluster: _lost(cluster, node, interface, site=site))
    if output == "json":
        told = [(name, [_json(group) for group in answer.groups]) for name, answer in answers]
        print_json([{"lost": name, "interface": interface, "groups": groups} for name, groups in told])
        return
    rows = [row for name, answer in answers for row in _rows_of(f"{name} {interface}".rstrip(), answer)]
    print_table(("LOST", *_COLUMNS), rows)


def rehearse(spec: pb.OperationSpec, title: str) -> None:
    """Say what an operation would do. Raises ``Refused`` when it would be refused."""
    answer = talk(lambda cluster: cluster.what_if(api.WhatIfRequest(operation=spec)))
    if answer.refused:
        raise Refused(f"{title} is refused: {answer.message}")
    say(f"dry run, nothing was changed: {title}" + (f": {answer.message}" if answer.message else ""))
    if answer.groups:
        print_table(_COLUMNS, [_row(group) for group in answer.groups])
        moving = {group.name for group in answer.groups if group.target and group.target != group.node}
        for note in talk(lambda cluster: _database_notes(cluster, moving)) if moving else ():
            say(note)


async def _database_notes(cluster: Cluster, groups: Collection[str]) -> list[str]:
    """Return the status messages of the groups' databases, which name what a move loses, such as replication slots."""
    return [
        f"{resource.name}: {resource.message}"
        for group in (await cluster.status()).groups
        for resource in group.resources
        if group.name in groups and resource.kind == "PostgreSQL" and resource.message
    ]


async def _lost(cluster: Cluster, node: str, interface: str, *, site: bool) -> list[tuple[str, api.WhatIfResponse]]:
    if site:
        known = {one.name: one.site or FIRST for one in (await cluster.status()).nodes}
        return [(known.get(node, node), await cluster.what_if(api.WhatIfRequest(site_of=node)))]
    if interface:
        place = api.NodeInterface(node=node, interface=interface)
        return [(node, await cluster.what_if(api.WhatIfRequest(unplugged=place)))]
    names = [node] if node else [one.name for one in (await cluster.status()).nodes]
    return [(name, await cluster.what_if(api.WhatIfRequest(lost=name))) for name in names]


def _rows_of(node: str, answer: api.WhatIfResponse) -> Iterator[list[str | Text]]:
    if not answer.groups:
        yield [Text(node), *["-"] * (len(_COLUMNS) - 1), Text(told("nothing would change"))]
    for group in answer.groups:
        yield [Text(node), *_row(group)]


def _row(group: api.GroupForecast) -> list[str | Text]:
    obstacles = [f"{node}: {why}" for node, why in sorted(group.obstacles.items())]
    words = [group.reason] if group.reason else obstacles
    if group.alone:
        words.append(f"not redundant then: {group.alone}")
    return [
        Text(group.name), Text(group.node or "-"), Text(group.target or "-"), taken(group.expected) or "-",
        taken(group.longest) or "-", Text(told("; ".join(words))),
    ]  # fmt: skip


def _json(group: api.GroupForecast) -> dict[str, Any]:
    """For scripts: docs/reference/json.md."""
    return {
        **picked(group, "name", "node", "target", "reason", "alone"),
        "obstacles": dict(sorted(group.obstacles.items())),
        "gates": dict(sorted(group.gates.items())),
        "expected": show_duration(group.expected) if group.HasField("expected") else "",
        "longest": show_duration(group.longest) if group.HasField("longest") else "",
    }
