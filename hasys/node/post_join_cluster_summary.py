"""A one-line summary of the cluster's state, as seen by a member that has just joined."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import replace

from hasys.config import Member, NodeConfig
from hasys.model.errors import HasysError
from hasys.v1 import api_pb2 as api

TIMEOUT_SECONDS = 15.0
"""How long a newly started member may take to find the others."""
_POLL_SECONDS = 0.5
_CONNECT_TIMEOUT_SECONDS = 2.0


def wait_for_cluster(config: NodeConfig) -> str:
    """Wait for a leader and for all members, and return a line that describes the cluster's state.

    The wait ends early if a voter that the first election needs is unreachable.
    """
    return asyncio.run(_poll_cluster(config))


async def _poll_cluster(config: NodeConfig) -> str:
    from hasys.api.client import Client, from_node_config

    subject, problem = f"cluster {config.cluster}", "its own server does not answer"
    deadline = asyncio.get_running_loop().time() + TIMEOUT_SECONDS
    async with Client(replace(from_node_config(config), patience=_POLL_SECONDS)) as client:
        while asyncio.get_running_loop().time() < deadline:
            try:
                status = await client.status()
            except HasysError:
                pass
            else:
                if status.cluster.quorum and not (unready := _describe_unready_members(status)):
                    running = ", ".join(node.name for node in status.nodes)
                    return f"{subject} serves: {running} run. Next, on any server: hasys apply -f FILE"
                if status.cluster.quorum:
                    problem = f"it serves, but {unready}"
                elif unreachable := await asyncio.to_thread(_describe_unreachable_voters, config):
                    return f"{subject} does not serve yet: {unreachable}"
                else:
                    problem = "no leader yet"
            await asyncio.sleep(_POLL_SECONDS)
    return f"{subject}: {problem}; look again with: hasys status"


def _describe_unready_members(status: api.StatusResponse) -> str:
    """Describe the members that are not ready, or return "" if all are."""
    unready = [node for node in status.nodes if node.state not in ("Ready", "Drained")]
    return "; ".join(f"{node.name} is {node.state}" + (node.message and f" ({node.message})") for node in unready)


def _describe_unreachable_voters(config: NodeConfig) -> str:
    """Describe the unreachable voters, or return "" if there are none. The first election needs every voter."""
    problems = [probe_raft_port(member) for member in config.voters if member.name != config.name]
    return "; ".join(filter(None, problems))


def probe_raft_port(member: Member) -> str:
    """Connect to a voter's Raft port, and return the reason for a failure or "" on success."""
    address = member.addresses[0]
    try:
        socket.create_connection((address, member.raft_port), timeout=_CONNECT_TIMEOUT_SECONDS).close()
    except ConnectionRefusedError:
        return f"{member.name} does not run yet"
    except OSError:
        return f"{member.name} does not answer: is it on, and does its firewall let TCP port {member.raft_port} in?"
    return ""
