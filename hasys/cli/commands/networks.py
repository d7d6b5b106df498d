"""The ``hasys doctor networks`` command, which shows the heartbeat state of each network between each pair of nodes."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import combinations
from typing import Any

import click
from google.protobuf.timestamp_pb2 import Timestamp
from rich.text import Text

from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.output.printing import exact_times_option, make_time_formatter, output_option, print_json, print_table
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api

VOTING_ROLES = ("Voter", "Witness")
"""The roles that answer heartbeats. A witness answers them but sends none."""
_STATE_DESCRIPTIONS = {
    "Well": msg("cli_networks.healthy", "healthy"),
    "Small": msg("cli_networks.small_packets_only", "only small packets pass: MTU mismatch on the path"),
    "Silent": msg("cli_networks.no_response", "no response to heartbeats"),
    "Unknown": msg("cli_networks.unknown", "unknown: neither node reports on this path"),
}


@dataclass(frozen=True, slots=True)
class HeartbeatPath:
    """The path between two nodes over one network."""

    nodes: tuple[str, str]
    addresses: tuple[str, str]
    state: str
    """One of ``Well`` (healthy), ``Small`` (only small packets pass), ``Silent`` (no response) and ``Unknown``."""
    since: Timestamp | None = None


@click.command()
@output_option("table", "json")
@exact_times_option
@context_option
def networks(output: str, exact: bool) -> None:
    """Show which networks carry heartbeats.

    Lists each network between each pair of nodes, and since when a faulty one has been failing.
    """
    status = run_with_client(lambda cluster: cluster.status())
    if not status.cluster.quorum:
        raise Refused(
            msg(
                "cli_networks.no_leader",
                "cannot show the networks: the cluster has no leader; 'hasys status' shows which members this "
                "server can reach",
            )
        )
    paths = list(heartbeat_paths(status))
    if output == "json":
        print_json([_path_json(path) for path in paths])
        return
    time_formatter = make_time_formatter(exact=exact)
    print_table(
        ("NODES", "ADDRESSES", "HEARTBEATS", "SINCE"),
        [
            [
                " - ".join(path.nodes), " - ".join(path.addresses), _state_cell(path.state),
                time_formatter(path.since) if path.since is not None else "-",
            ]
            for path in paths
        ],
    )  # fmt: skip


def heartbeat_paths(status: api.StatusResponse) -> Iterator[HeartbeatPath]:
    """Yield the paths between each pair of nodes that exchanges heartbeats, sorted by node name.

    web/src/state/networks.ts implements the same logic.
    """
    for pair in combinations(sorted(status.nodes, key=lambda node: node.name), 2):
        if all(node.role not in VOTING_ROLES for node in pair) or all(node.role == "Witness" for node in pair):
            continue
        first, second = pair
        is_observed = any(_reports_peer_heartbeats(node, peer) for node, peer in (pair, (second, first)))
        lost = [*((path, second.name) for path in first.lost), *((path, first.name) for path in second.lost)]
        for network, addresses in enumerate(zip(first.addresses, second.addresses, strict=False)):
            failures = [path for path, peer in lost if path.node == peer and path.network == network]
            state = "Well" if is_observed else "Unknown"
            if failures:
                state = "Small" if all(path.large for path in failures) else "Silent"
            since = min((path.since for path in failures), key=lambda time: time.seconds, default=None)
            yield HeartbeatPath((first.name, second.name), addresses, state, since)


def _reports_peer_heartbeats(node: api.NodeView, peer: api.NodeView) -> bool:
    """Return whether the guard of ``node`` reports if ``peer`` answers its heartbeats."""
    return node.role != "Witness" and node.state != "Lost" and peer.role in VOTING_ROLES


def _state_cell(state: str) -> Text:
    return Text(translate(_STATE_DESCRIPTIONS[state]), style={"Well": "green", "Unknown": "dim"}.get(state, "red"))


def _path_json(path: HeartbeatPath) -> dict[str, Any]:
    """Return the JSON representation of a path, as documented in docs/reference/json.md."""
    since = format_time(path.since) if path.since is not None else ""
    return {"nodes": list(path.nodes), "addresses": list(path.addresses), "state": path.state, "since": since}
