"""The steps with which a node without a majority becomes the only voter. They need root on that node.

This module does not judge whether the other members are really off. The caller must obtain the operator's confirmation.
"""

import asyncio
import os
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any

from hasys.api.client import Client, from_node_config
from hasys.api.client.impersonation import REQUESTER_VARIABLE
from hasys.api.schema.protobuf_time_conversion import now
from hasys.config import Member, NodeConfig
from hasys.guard.client import GuardUnavailable, connect
from hasys.model import key_generation
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.model.placement_records import RECOVERY_JUMP, NodeState
from hasys.store.backup_restore import find_running_member
from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import Journal
from hasys.store.sites import generations
from hasys.store.sites.site_takeover_check_time_file import TakeoverCheck
from hasys.store.survivor import Prospect, Survivor
from hasys.util import group_state_files, grpc_event_loop
from hasys.util.role_lock import RoleLock
from hasys.util.waiting import wait_until
from hasys.v1 import api_pb2 as api

_POLL_SECONDS = 0.1
_STATUS_TIMEOUT_SECONDS = 4.0


class OthersRespond(Refused):
    """Enough members respond to form a majority, so this node must not serve alone by any means."""


@dataclass(frozen=True, slots=True)
class ContinuationPlan:
    """What the operator must know and confirm before this node continues alone."""

    config: NodeConfig
    absent: tuple[str, ...]
    """The members that must be off, and must not start again out of this node's reach."""
    may_lack_changes: bool
    """Whether the last changes of the configuration may be missing."""
    groups: Mapping[str, Prospect]
    informants: tuple[str, ...] = ()
    """The responding witnesses that have followed another survivor since, so that the data here is outdated."""
    frozen: Mapping[str, int] = field(default_factory=dict)
    """The groups whose frozen programs will be killed, each with the Unix time since which it has run."""


def plan_continuation(config: NodeConfig) -> ContinuationPlan:
    """Check that this node can continue alone, without changing anything. Raises ``HasysError``."""
    _check_member(config)
    with _open_log(config) as directory:
        survivor, _, informants = _inspect(config, directory)
    absent = tuple(sorted(survivor.absent))
    prospects, frozen = survivor.list_prospects(), _list_frozen_groups(config)
    return ContinuationPlan(config, absent, survivor.may_lack_changes, prospects, informants, frozen)


def _list_frozen_groups(config: NodeConfig) -> dict[str, int]:
    since = _read_start_times(config)
    frozen = (entry["group"] for entry in _query_guard(config)["groups"] if entry.get("frozen"))
    return {group: since.get(group) or _to_unix_time(0.0) for group in frozen}


def _read_start_times(config: NodeConfig) -> dict[str, int]:
    """Return the serving groups, each with the Unix time since which it has served."""
    since = group_state_files.read(config.run_dir, group_state_files.GroupState.SERVING)
    return {group: _to_unix_time(began) for group, began in since.items()}


def _to_unix_time(monotonic: float) -> int:
    return int(now().ToNanoseconds() / 1e9 - time.monotonic() + monotonic)


def continue_alone(plan: ContinuationPlan, timeout: float = 60.0) -> None:
    """Make this node the only voter, and wait until its store leads. Raises ``HasysError``.

    One atomic write decides. If the caller is interrupted after it, the store completes the change by itself.
    """
    config = plan.config
    actor = os.environ.get(REQUESTER_VARIABLE) or os.environ.get("SUDO_USER") or "root"
    with _open_log(config) as directory:
        survivor, journal, _ = _inspect(config, directory)
        uncertain = (name for name, prospect in survivor.list_prospects().items() if prospect is Prospect.UNCERTAIN)
        if survivor.absent - {*plan.absent} or any(plan.groups.get(n) is not Prospect.UNCERTAIN for n in uncertain):
            raise Refused(
                msg("survivor.plan_outdated", "the situation has changed, so nothing was done; run the command again")
            )
        generation = survivor.build_generation(journal.term, journal.last_index, actor)
        if survivor.held:  # Otherwise another site may have taken over, and the leader must ask it first.
            TakeoverCheck(config.takeover_check_file).record()
        generations.schedule_generation(directory, survivor.membership, generation)
    _restart_store(config)
    if not wait_until(lambda: _has_lease(config, generation.term), timeout, _POLL_SECONDS):
        raise TimedOut(msg("site_recovery.no_quorum_yet", "the store of {node} has no quorum yet", node=config.name))


def _check_member(config: NodeConfig) -> None:
    if config.etcd is not None:
        raise Refused(msg("survivor.etcd", "the cluster state is in etcd; restore the quorum of etcd"))
    if not (config.me.runs_groups and config.me.has_store):
        raise _not_a_voting_server(config)
    if config.replaced_marker.exists():
        raise Refused(key_generation.describe_replaced(config.name))


def _not_a_voting_server(config: NodeConfig) -> Refused:
    return Refused(
        msg(
            "survivor.not_a_voting_server",
            "{node} cannot continue alone; run this command on a voting server of the primary site",
            node=config.name,
        )
    )


def _find_fallback(config: NodeConfig, directory: LogDirectory) -> LogDirectory | None:
    """Return the log that this node gave up for a survivor, if that one failed before it could send its own."""
    if not (suffix := directory.read(generations.FALLBACK_FILE)):
        return None
    with suppress(Refused):
        if generations.replay_log(directory, config)[0].cluster() is not None:
            return None
    return generations.ArchivedLog(config.data_dir, suffix.decode(errors="replace"))


def _inspect(config: NodeConfig, directory: LogDirectory) -> tuple[Survivor, Journal, tuple[str, ...]]:
    fallback = _find_fallback(config, directory)
    machine, journal, members = generations.replay_log(fallback or directory, config)
    if machine.cluster() is None or not (journal.voting or config.name in members.current.left_behind):
        raise Refused(
            msg(
                "peer_replacement.no_state",
                "{node} does not have the complete cluster state; restore a backup, as 'hasys help --manual backup' "
                "describes",
                node=config.name,
            )
        )
    me = members.current.get(config.name)
    if me is None or not me.is_voter or me.site != machine.primary_site or machine.next_generation_starter:
        raise _not_a_voting_server(config)
    others = [member for member in members.current.members if member.is_voter and member != me]
    responding = {member.name for member in others if find_running_member([member], config.name)}
    guard = _query_guard(config)
    if guard["lease"]["valid"] or (members.voters == (config.name,) and not fallback):
        raise OthersRespond(
            msg("survivor.has_quorum", "the cluster has quorum, so {node} need not continue alone", node=me.name)
        )
    responding |= grpc_event_loop.run(_fetch_heard_members(config)) & {member.name for member in others}
    if guard["peer_active"]:
        responding |= {member.name for member in others if member.runs_groups}
    informants = _find_informants(config, [member for member in others if member.name in responding], journal.term)
    voters = responding.difference(informants)
    if voters and len({config.name, *voters} & {*members.voters}) >= members.majority:
        raise OthersRespond(
            msg(
                "peer_replacement.peer_answers",
                "{node} still responds, so nothing was changed; power it off, wait a few seconds, and run the command "
                "again",
                node=", ".join(sorted(voters)),
            )
        )
    held = {entry["group"]: entry["planned"][0] for entry in guard["groups"] if entry["permitted"]}
    since = _read_start_times(config)
    absent = frozenset(member.name for member in others) - responding
    outdated = frozenset((guard.get("arbiter") or guard.get("gateway") or {}).get("peer_standalone", ()))
    if fallback or informants:
        outdated = frozenset(obj.group.metadata.name for obj in machine.list("Group"))
    survivor = Survivor(config, machine, members.current, absent, held, frozenset(since), outdated, serving_since=since)
    return survivor, journal, informants


def _find_informants(config: NodeConfig, responding: Sequence[Member], term: int) -> tuple[str, ...]:
    """Return the witnesses of a later cluster generation, which never vote in this one.

    Raises ``Refused`` if that generation has a running server, whose data is newer.
    """
    views = {member: grpc_event_loop.run(_fetch_status(config, member)).cluster for member in responding}
    later = [member for member, view in views.items() if view.term // RECOVERY_JUMP > term // RECOVERY_JUMP]
    for member in later:
        if member.runs_groups or views[member].quorum:
            raise Refused(
                msg(
                    "survivor.newer_server_runs",
                    "{server} is running and has continued without {node}, so nothing was changed; restore the "
                    "connection between them, or run this command on {server}",
                    server=member.name if member.runs_groups else views[member].leader,
                    node=config.name,
                )
            )
    return tuple(member.name for member in later)


async def _fetch_heard_members(config: NodeConfig) -> set[str]:
    """Return the members that the local store hears. A node whose store has failed can still be serving."""
    return {node.name for node in (await _fetch_status(config, config.me)).nodes if node.state != NodeState.LOST}


async def _fetch_status(config: NodeConfig, member: Member) -> api.StatusResponse:
    """Return a member's own view, or an empty one if its store does not answer."""
    context = replace(from_node_config(config), servers=member.api_endpoints, follow_leader=False)
    with suppress(HasysError):
        async with Client(context) as client:
            return await client.status(timeout=_STATUS_TIMEOUT_SECONDS)
    return api.StatusResponse()


@contextmanager
def _open_log(config: NodeConfig) -> Iterator[LogDirectory]:
    try:
        with closing(LogDirectory(config.data_dir)) as directory:
            yield directory
    except OSError as e:
        raise Refused(f"{e.filename or config.data_dir}: {e.strerror}") from None


def _restart_store(config: NodeConfig) -> None:
    if (holder := RoleLock(config.run_dir, "store").holder()) is not None:
        with suppress(ProcessLookupError):  # The store also exits by itself when it notices the new generation.
            os.kill(holder.pid, signal.SIGTERM)  # Its supervisor restarts it.


def _has_lease(config: NodeConfig, term: int) -> bool:
    try:
        lease = _query_guard(config)["lease"]
    except GuardUnavailable:
        return False
    return bool(lease["valid"] and lease["epoch"] >= term)


def _query_guard(config: NodeConfig) -> Mapping[str, Any]:
    async def query() -> Mapping[str, Any]:
        async with connect(config.guard_socket) as guard:
            return await guard.status()

    return asyncio.run(query())
