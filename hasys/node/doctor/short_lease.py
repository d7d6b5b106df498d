"""The check of ``hasys doctor`` that a cluster fits a lease as short as that of the profile ``fastest``."""

from collections.abc import Iterator
from dataclasses import replace

from hasys.api.client import Client, from_node_config
from hasys.api.schema.protobuf_time_conversion import seconds, timing_of
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.timing import PROFILES, Timing, format_seconds
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.util import grpc_event_loop
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api

MAX_NODES, MAX_GROUPS, MAX_RESOURCES = 5, 20, 200
"""The largest cluster that fits. The leader's work for one change grows with it, and delays the heartbeats."""
_STALL_FRACTION = 1 / 3
"""The fraction of the TTL above which a stall is reported. A stall of twice that length stops the groups."""
_MIN_COMMITS = 20
"""The number of writes below which their 90th percentile means little."""
_CHECK = "short lease"
_TIMEOUT_SECONDS = 2.0


def check_short_lease(config: NodeConfig) -> Iterator[Finding]:
    """Yield findings if the running cluster has a shorter lease than the profile ``fast``."""
    if RoleLock(config.run_dir, "store").is_held() and (state := grpc_event_loop.run(_fetch_state(config))):
        yield from assess_short_lease(*state)


async def _fetch_state(config: NodeConfig) -> tuple[Timing, api.StatusResponse] | None:
    try:
        async with Client(replace(from_node_config(config), patience=_TIMEOUT_SECONDS)) as client:
            cluster = await client.get("Cluster", config.cluster, stale=True, timeout=_TIMEOUT_SECONDS)
            timing = timing_of(cluster.cluster.spec)
            return (timing, await client.status()) if _is_short(timing) else None
    except HasysError:
        return None


def _is_short(timing: Timing) -> bool:
    return timing.ttl < PROFILES["fast"].ttl


def assess_short_lease(timing: Timing, status: api.StatusResponse) -> list[Finding]:
    """Return a warning for each reason why the cluster does not fit its lease, or one good finding."""
    fix = msg("doctor.use_longer_lease", "groups can move needlessly; use the profile 'fast' or 'default'")
    fits = msg("doctor.short_lease_fits", "the cluster fits a lease of {ttl}", ttl=format_seconds(timing.ttl))
    warnings = [Finding(WARN, _CHECK, problem, fix) for problem in _find_problems(timing, status)]
    return warnings or [Finding(GOOD, _CHECK, fits)]


def _find_problems(timing: Timing, status: api.StatusResponse) -> Iterator[str]:
    if status.cluster.policy:
        yield msg(
            "doctor.short_lease_two_nodes",
            "two nodes without a witness lose their majority whenever one of them stalls for {duration}",
            duration=format_seconds(timing.leader_fallback),
        )
    if len({node.site for node in status.nodes}) > 1:
        yield msg(
            "doctor.short_lease_sites",
            "the cluster has a remote site, but the timing assumes a round trip of at most {rtt}",
            rtt=format_seconds(timing.rtt),
        )
    resources = sum(len(group.resources) + len(group.monitors) for group in status.groups)
    if len(status.nodes) > MAX_NODES or len(status.groups) > MAX_GROUPS or resources > MAX_RESOURCES:
        yield msg(
            "doctor.short_lease_size",
            "the cluster has more than {nodes} members, {groups} groups, or {resources} resources and monitors",
            nodes=MAX_NODES,
            groups=MAX_GROUPS,
            resources=MAX_RESOURCES,
        )
    commits, commit_limit = status.cluster.commits, 2 * (timing.rtt + timing.fsync)
    if commits.count >= _MIN_COMMITS and seconds(commits.p90) > commit_limit:
        yield msg(
            "doctor.short_lease_commits",
            "the disks or the network are slow: one write in ten took {duration} or more, and the timing assumes "
            "{limit}",
            duration=format_seconds(round(seconds(commits.p90), 3)),
            limit=format_seconds(commit_limit),
        )
    for node in status.nodes:
        if seconds(node.guard.lag) > _STALL_FRACTION * timing.ttl:
            yield msg(
                "doctor.short_lease_stall",
                "{node} stalled for {duration} within the last minute",
                node=node.name,
                duration=format_seconds(round(seconds(node.guard.lag), 3)),
            )
