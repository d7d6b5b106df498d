"""The messages that a member prints after it has joined, including a one-line summary of the cluster."""

import asyncio
import socket
import ssl
from collections.abc import Sequence
from dataclasses import replace

from hasys.api.schema.prose_fields import get_prose
from hasys.config import Member, NodeConfig
from hasys.model.coded_messages import concat, join_texts, msg, restore_codes
from hasys.model.errors import HasysError
from hasys.util import grpc_event_loop
from hasys.util.tls import cluster_protocol
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api

TIMEOUT_SECONDS = 15.0
"""How long a newly started member may take to find the others."""
_POLL_SECONDS = 0.5
_CONNECT_TIMEOUT_SECONDS = 2.0


def wait_for_cluster(config: NodeConfig) -> str:
    """Wait for a leader and for all members, and return a line that describes the cluster's state.

    The wait ends early if a voter that the first election needs is unreachable.
    """
    return grpc_event_loop.run(_poll_cluster(config))


async def _poll_cluster(config: NodeConfig) -> str:
    from hasys.api.client import Client, from_node_config

    unused = ""
    problem = msg("join.local_server_unreachable", "the server on this machine does not respond")
    async with Client(replace(from_node_config(config), patience=_POLL_SECONDS)) as client:
        async for _ in Attempts(TIMEOUT_SECONDS, _POLL_SECONDS):
            try:
                status = await client.status()
            except HasysError:
                pass
            else:
                if status.cluster.quorum and not (unready := _describe_unready_members(status)):
                    return _describe_ready_cluster(config.cluster, status) + _describe_unused(config, status)
                if status.cluster.quorum:
                    problem = msg("join.members_not_ready", "it has quorum, but {reason}", reason=unready)
                    unused = _describe_unused(config, status)
                    if _is_settled(config.name, status):
                        break
                elif unreachable := await asyncio.to_thread(_describe_unreachable_voters, config):
                    return msg(
                        "join.cluster_not_ready",
                        "cluster {cluster} is not ready yet: {reason}",
                        cluster=config.cluster,
                        reason=unreachable,
                    )
                else:
                    problem = msg("join.no_leader_yet", "no leader yet")
    return (
        msg(
            "join.cluster_check_again",
            "cluster {cluster}: {reason}; check again with: hasys status",
            cluster=config.cluster,
            reason=problem,
        )
        + unused
    )


def _describe_ready_cluster(cluster: str, status: api.StatusResponse) -> str:
    """Name the running members and, if the cluster has no group yet, the command that creates one."""
    names = ", ".join(node.name for node in status.nodes)
    ready = msg("join.cluster_ready", t"cluster {cluster} is ready; running members: {names}")
    if status.groups:
        return ready
    next_step = msg(
        "join.next_step",
        "Next, on the server that runs your service: hasys protect UNIT",
    )
    return concat(ready, ". ", next_step)


def _is_settled(name: str, status: api.StatusResponse) -> bool:
    """Return whether the member ``name`` is ready in an established cluster, whose lost members may never return."""
    states = {node.name: node.state for node in status.nodes}
    is_established = bool(status.groups) and not status.cluster.policy_change
    return is_established and states.get(name) == "Ready" and set(states.values()) <= {"Ready", "Drained", "Lost"}


def _describe_unused(config: NodeConfig, status: api.StatusResponse) -> str:
    """Return a further line that names the groups that cannot run on this member, or "" if there are none."""
    groups = [group.name for group in status.groups if config.name not in group.nodes]
    return concat("\n", describe_groups_without_node(config.name, groups)) if groups and config.me.runs_groups else ""


def describe_groups_without_node(node: str, groups: Sequence[str]) -> str:
    """Return a message that names the groups that will not use a new server, and the command that changes this."""
    return msg(
        "join.groups_without_node",
        "these groups will not use {node}: {groups}; unless {node} replaces another server, run 'hasys node include "
        "{node} {groups}'",
        node=node,
        groups=" ".join(groups),
    )


def _describe_unready_members(status: api.StatusResponse) -> str:
    """Describe the members that are not ready, or return "" if all are."""
    unready = [node for node in status.nodes if node.state not in ("Ready", "Drained")]
    return get_prose(status.cluster, "policy_change") or join_texts(
        "; ",
        (
            msg("join.member_state", "{node} is {state}", node=node.name, state=node.state)
            + (node.message and concat(" (", restore_codes(node.message, node.codes), ")"))
            for node in unready
        ),
    )


def _describe_unreachable_voters(config: NodeConfig) -> str:
    """Describe the unreachable voters, or return "" if there are none. The first election needs every voter."""
    problems = [probe_raft_port(member, config.cluster_id) for member in config.voters if member.name != config.name]
    return join_texts("; ", filter(None, problems))


def probe_raft_port(member: Member, cluster_id: str) -> str:
    """Connect to a voter's Raft port, and return the reason for a failure or "" on success."""
    address = member.addresses[0]
    try:
        with socket.create_connection((address, member.raft_port), timeout=_CONNECT_TIMEOUT_SECONDS) as connection:
            is_running = member.runs_groups or _serves_cluster(connection, cluster_id)
    except ConnectionRefusedError:
        is_running = False
    except OSError:
        return msg(
            "join.voter_unreachable",
            "{member} is unreachable; check that it is powered on and that its firewall allows TCP port {port}",
            member=member.name,
            port=member.raft_port,
        )
    return "" if is_running else msg("join.voter_not_running", "{member} is not running yet", member=member.name)


def _serves_cluster(connection: socket.socket, cluster_id: str) -> bool:
    """Return whether a witness presents a certificate of this cluster. Its port may be open for other clusters only."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE  # The result only selects a message.
    tls.set_alpn_protocols([cluster_protocol(cluster_id)])
    try:
        with tls.wrap_socket(connection) as encrypted:
            return cluster_id.encode() in (encrypted.getpeercert(binary_form=True) or b"")
    except ssl.SSLError, ConnectionError:
        return False
    except TimeoutError:  # A server that is busy may be this cluster's.
        return True


def describe_member(config: NodeConfig) -> str:
    """Return the message that tells which member this machine has become."""
    return msg(
        "cli_join.joined",
        "this machine is {node} of cluster {cluster}; its keys are stored only in {directory}",
        node=config.name,
        cluster=config.cluster,
        directory=config.path.parent,
    )
