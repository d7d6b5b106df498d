"""The steps of a site takeover that need root on a member: reading its log and restarting its store."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.config import CONFIG_VARIABLE, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.timing import format_seconds
from hasys.node import paths as node_paths
from hasys.node.membership.machine_verification import load_local_members
from hasys.node.shared_witness.registry import refuse_if_shared
from hasys.util import grpc_event_loop
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api
from hasys.workflows.sites.recovery import check_takeover_allowed, wait_for_quorum

if TYPE_CHECKING:
    from hasys.store.state_machine import ClusterStateMachine  # The store is slow to import.


@dataclass(frozen=True, slots=True)
class TakeoverPlan:
    """A plan to continue the cluster at this site after the primary site is lost, which has passed all checks."""

    status: api.StatusResponse
    state: ClusterStateMachine
    """The cluster state according to the local log."""
    unreachable_seconds: float
    others_have_quorum: bool
    """Whether the other sites form a majority without this one."""


def load_recovering_member(path: Path | None) -> NodeConfig:
    """Return the configuration of the local member. Raise :class:`Refused` unless it can start a takeover."""
    if explicit := path or os.environ.get(CONFIG_VARIABLE):
        members = [load(Path(explicit))]
    else:
        members = load_local_members(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml"))
    if len(members) != 1:
        raise Refused(
            msg(
                "site_takeover.member_not_identified",
                "run this command on a member of the site that should take over; found {count} members in "
                "{path} (use --config to specify one)",
                count=len(members),
                path=node_paths.CLUSTERS_DIR,
            )
        )
    refuse_if_shared(members[0])
    if not members[0].me.has_store:
        raise Refused(
            msg(
                "site_takeover.member_has_no_log",
                "{node} has no replica of the log; run this command on a member that has one (see 'hasys node list')",
                node=members[0].name,
            )
        )
    if os.geteuid() != 0:
        raise Refused(msg("site_takeover.needs_root", "only root can start a site takeover"))
    return members[0]


def plan_takeover(context_path: Path, config: NodeConfig, *, others_are_off: bool) -> TakeoverPlan:
    """Plan the takeover without changing anything. Raises :class:`Refused` when something prevents it."""
    from hasys.node.recovery.isolation import require_connection
    from hasys.store.log.file_operations import LogDirectory
    from hasys.store.raft.competing_sites import CHECK_VALID_SECONDS, voting_sites_if_three_or_more
    from hasys.store.sites.generations import replay_log

    require_connection(config)
    status = grpc_event_loop.run(check_takeover_allowed(context_path, config))
    with _refuse_on_os_error(config):
        # Replay the log here, because a restarted store applies nothing by itself.
        state, _, members = replay_log(LogDirectory(config.data_dir), config)
    successor = state.next_generation_starter
    if successor and not others_are_off:
        raise Refused(
            msg(
                "site_takeover.successor_may_serve",
                "{node} is the successor in a site switchover and may already be serving; if you are sure that "
                "it is powered off, add --others-are-off",
                node=successor,
            )
        )
    if state.primary_site == config.me.site and not successor:
        if not config.me.site:
            raise Refused(
                msg(
                    "site_takeover.unnamed_site_is_primary",
                    "this node is already at the primary site, which serves whenever it has quorum; there is nothing "
                    "to take over",
                )
            )
        raise Refused(
            msg(
                "site_takeover.site_is_primary",
                "site {site} is already the primary site and serves whenever it has quorum; there is nothing "
                "to take over",
                site=config.me.site,
            )
        )
    unreachable_seconds = seconds(status.cluster.silent)
    if unreachable_seconds < CHECK_VALID_SECONDS and not others_are_off:
        raise Refused(
            msg(
                "site_takeover.contact_too_recent",
                "the other members were last reachable {elapsed} ago; this site can take over after {required} "
                "without contact; if you are sure that they are powered off, add --others-are-off",
                elapsed=format_seconds(round(unreachable_seconds)),
                required=format_seconds(CHECK_VALID_SECONDS),
            )
        )
    return TakeoverPlan(
        status, state, unreachable_seconds, config.me.site in voting_sites_if_three_or_more(members.current.members)
    )


def execute_takeover(context_path: Path, config: NodeConfig, unusable_groups: set[str], timeout: float) -> None:
    """Schedule the takeover, restart the local store, and wait until the store has a quorum.

    ``unusable_groups`` are the groups that cannot start from the replicas on this node.
    """
    from hasys.store.log.file_operations import LogDirectory
    from hasys.store.sites.generations import schedule_takeover

    with _refuse_on_os_error(config):
        schedule_takeover(LogDirectory(config.data_dir), config, unusable_groups)
    holder = RoleLock(config.run_dir, "store").holder()
    if holder is not None:
        with suppress(ProcessLookupError):  # The store also exits by itself when it notices the takeover.
            os.kill(holder.pid, signal.SIGTERM)  # Its supervisor restarts it, and the new store takes over.
    grpc_event_loop.run(wait_for_quorum(context_path, config, timeout))


@contextmanager
def _refuse_on_os_error(config: NodeConfig) -> Iterator[None]:
    try:
        yield
    except OSError as e:
        raise Refused(f"{e.filename or config.data_dir}: {e.strerror}") from None
