"""The context of a node's directory workers, and pure conversions between their messages and the store's objects."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from anyio.abc import TaskGroup
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.kinds.replicated_directory import compare_hours_of
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.config import TAKEOVER_POLICIES
from hasys.conversion.records import in_sync_set_message, replica_metadata_message
from hasys.directories import control_protocol
from hasys.directories.control_protocol import PeerStatus, Role, Settings, State
from hasys.model import cluster_level
from hasys.model.coded_messages import concat, msg
from hasys.model.data_rate_and_size_units import parse_rate
from hasys.model.in_sync_set import Add, Begin, CopySet, Drop, GiveBack, Report, Settle
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import StoreClient, set_reported_prose
from hasys.reconciler.replicas.sites import find_async_nodes
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.postgresql.interfaces import ReplicaState as DatabaseState
from hasys.resources.postgresql.interfaces import ReplicaStatus as DatabaseStatus
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

_STATE_BY_ROLE = {
    Role.RECEIVING: "Receiving",
    Role.BEGINNING: "Beginning",
    Role.WRITING: "Writing",
    Role.ENDING: "Writing",
}
_Request = api_pb2.ChangeCopySetRequest
NFS_RESTART_NOTICE = msg(
    "agent_directory.nfs_restart_needed",
    "until the group is restarted once, NFS clients lose their open files when it moves",
)
"""NFS clients identify files by inode number, and the numbers match on both nodes only after the next start."""


STORE_TIMEOUT_SECONDS = 4.0
"""The timeout for store requests. The worker itself treats a request as unanswered after five seconds."""
METRICS_INTERVAL_SECONDS = 5.0
"""The minimum interval between two reports that differ only in their metrics."""
MIN_PEER_TIMEOUT_SECONDS = 2.0
"""The shortest timeout for another replica, so that a busy machine is not mistaken for a lost one."""
WEEK_SECONDS = 7 * 24 * 3600.0


@dataclass(frozen=True, slots=True)
class LocalNode:
    """The settings of this node that its directory workers need."""

    node: str
    cluster: str
    run_dir: Path
    data_dir: Path
    ca: Path
    certificate: Path
    key: Path
    addresses: tuple[str, ...]
    port: int
    loss_timeout: float
    get_policy: Callable[[], str] = str
    """Returns the present policy of a two-node cluster without a witness, or "" in any other cluster."""
    shutdown_boot_id: str = ""
    """See :mod:`hasys.config.state.shutdown_record`."""

    @property
    def is_two_node(self) -> bool:
        """Whether this is a two-node cluster, whose primary owns the in-sync set.

        See :attr:`hasys.model.in_sync_set.CopySet.kept`.
        """
        return bool(self.get_policy())

    @property
    def can_take_over(self) -> bool:
        """Whether each of the two nodes may continue without the other."""
        return self.get_policy() in TAKEOVER_POLICIES


@dataclass(frozen=True, slots=True)
class DirectoryContext:
    """The parts of the agent on which the directory workers depend."""

    local: LocalNode
    cache: ObjectCache
    store: StoreClient
    reporter: Reporter
    tasks: TaskGroup
    base_cgroup: Cgroup
    outputs: OutputFiles
    is_overridden: Callable[[str], bool]
    """Returns whether this node holds a group without quorum, under a quorum override."""
    has_won_takeover: Callable[[str], bool]
    """Returns whether that override is an automatic takeover under the policy ``gateway`` or ``arbiter``."""
    leader_uptime: Callable[[], float]
    """Returns the number of seconds for which there has been a leader, or 0 if there is none."""
    set_standalone: Callable[[str, bool], Awaitable[bool]]
    """Declares whether this node continues without the other replica.

    See :class:`hasys.guard.protocol.SetStandalone`.
    """
    on_sync_change: Callable[[], None]
    """Called when a replica on this node becomes able or unable to serve."""
    save_objects: Callable[[], Awaitable[None]]
    """Writes the object cache to disk at once."""
    is_thawed_to_stop: Callable[[str], bool] = lambda group: False

    def has_leader(self) -> bool:
        """Return whether the cluster has a leader."""
        return self.leader_uptime() > 0


def build_worker_settings(
    local: LocalNode, cache: ObjectCache, name: str, directories: Sequence[pb.ReplicatedDirectory]
) -> Settings:
    """Return the settings for the worker of the group ``name``."""
    group = cache.groups.get(name)
    names = [item.name for item in group.spec.nodes if item.name != local.node] if group is not None else []
    nodes = {node: cache.nodes[node].spec for node in names if node in cache.nodes}
    remote = find_async_nodes(local.node, cache, name)
    intervals = [verify_interval(item.spec) for item in directories]
    limits = [parse_rate(item.spec.join_limit) for item in directories if item.spec.join_limit]
    read_limits = [parse_rate(item.spec.compare_limit) for item in directories if item.spec.compare_limit]
    return Settings(
        identity=f"{local.cluster}/{name}",
        group=name,
        node=local.node,
        directories=tuple(
            control_protocol.Directory(
                item.metadata.name,
                item.spec.path,
                tuple(item.spec.exclude),
                item.spec.standby == pb.ReplicatedDirectorySpec.Hidden,
                _is_exported(item.spec.path, cache.resources(name).values()),
            )
            for item in directories
        ),
        peers={
            node: control_protocol.Peer(
                tuple(spec.addresses), spec.lease_port, node in remote, can_be_primary(node, local.node, cache, name)
            )
            for node, spec in nodes.items()
        },
        ca=str(local.ca),
        certificate=str(local.certificate),
        key=str(local.key),
        data_dir=str(local.data_dir),
        loss_timeout=local.loss_timeout,
        departing=tuple(node for node in find_departing_nodes(cache, local.node) if node not in remote),
        join_limit=min(limits, default=0),
        compare_every=min(filter(None, intervals), default=0.0),
        compare_limit=min(read_limits, default=0),
        compare_hours=tuple(compare_hours_of(item.spec) for item in directories if item.spec.HasField("compare_hours")),
        write_back=tuple(
            item.metadata.name for item in directories if _uses_write_back(item.spec, cache.resources(name).values())
        ),
    )


def _uses_write_back(spec: pb.ReplicatedDirectorySpec, resources: Iterable[object]) -> bool:
    """Return whether a directory is mounted in write-back mode.

    An NFS export never is. The protocol promises that a changed name survives a failure of the server, but the kernel's
    NFS server does not ask a FUSE file system to sync it.
    """
    return spec.write_mode == pb.ReplicatedDirectorySpec.WriteBack and not _is_exported(spec.path, resources)


def can_be_primary(node: str, local_node: str, cache: ObjectCache, name: str) -> bool:
    """Return whether the replica on ``local_node`` accepts ``node`` as the primary of a group.

    After a mistaken recovery, each side has a primary of its own. Until an administrator has chosen, neither may
    replace the replicas of the other. A node is therefore accepted only if this node's own cluster has given it the
    group, or counts it as in sync, so that it may take over without a leader. The objects from the disk prove neither,
    because the node may have become a survivor since they were saved.
    """
    if cache.stale:
        return False
    if local_node not in cache.nodes:
        return True
    peer, status = cache.nodes[node], cache.groups[name].status
    if peer.spec.site != cache.nodes[local_node].spec.site:
        return node in (status.assignment.node, status.directories.writer)
    is_assigned = node == status.assignment.node and not status.assignment.stopped
    return is_assigned or (node in status.directories.members and not peer.status.fence_confirmed)


def find_final_batch_target(local_node: str, cache: ObjectCache, name: str) -> str:
    """Return the node at another site that needs the last changes of a stopping primary, or "" if there is none.

    A remote node needs one if the group is moving there, or if the group is stopping and might be started there.
    """
    group, remote = cache.groups.get(name), find_async_nodes(local_node, cache, name)
    if group is None or not remote:
        return ""
    assigned = group.status.assignment.node
    if assigned:
        return assigned if assigned in remote else ""
    if destination := group.status.destination:
        return destination if destination in remote else ""
    return min(
        (candidate for candidate in group.spec.nodes if candidate.name in remote),
        key=lambda candidate: (-candidate.priority, candidate.name),
    ).name


def _is_exported(path: str, resources: Iterable[object]) -> bool:
    """Return whether the group exports ``path``, or anything below it, over NFS."""
    shares = [
        resource.spec
        for resource in resources
        if isinstance(resource, pb.Share) and resource.spec.protocol != pb.ShareSpec.SMB
    ]
    return any(f"{share.path}/".startswith(f"{path.rstrip('/')}/") for share in shares)


def verify_interval(spec: pb.ReplicatedDirectorySpec) -> float:
    """Return the seconds between comparisons of the replicas, or 0 for never.

    A directory stored by an earlier version lacks the field and gets the default.
    """
    return seconds(spec.compare_every) if spec.HasField("compare_every") else WEEK_SECONDS


def to_store_request(
    query: control_protocol.StoreRequest, node: str, group: str, epoch: int
) -> api_pb2.ChangeCopySetRequest:
    """Convert a worker's request to a store request."""
    message = _Request(node=node, group=group, epoch=epoch, generation=query.generation)
    match query.change:
        case Begin(incarnation, timeline, is_overridden, keeps):
            message.begin.CopyFrom(_Request.Begin(life=incarnation, line=timeline, on_oath=is_overridden, keeps=keeps))
        case Add(other, incarnation):
            message.add.CopyFrom(_Request.Add(node=other, life=incarnation))
        case Drop(nodes):
            message.drop.CopyFrom(_Request.Drop(nodes=nodes))
        case Settle(above):
            message.settle.CopyFrom(_Request.Settle(above=above))
        case Report(in_sync_set, since):
            message.report.CopyFrom(_Request.Report(copies=in_sync_set_message(in_sync_set), since=since))
        case GiveBack(in_sync_set):
            message.give_back.CopyFrom(_Request.GiveBack(copies=in_sync_set_message(in_sync_set)))
    return message


def to_replica_status(
    state: State | None,
    error: str,
    has_files: bool,
    owners: Mapping[str, str],
    now: float,
    level: int = cluster_level.BASE_LEVEL,
) -> pb.CopyStatus:
    """Return the status of this node's replica for the store.

    ``has_files`` says whether the directories contain files, ``owners`` holds the names of their owners, and ``now`` is
    a Unix timestamp. The status has no field that needs more than the cluster level ``level``.
    """
    counts = state.counts if state is not None and level >= cluster_level.REPLICA_COMPARISON else {}
    if state is None or not state.life:
        reason = error or msg("agent_directory.worker_not_running", "the directory worker is not running")
        notes = replica_metadata_message(state.notes) if state is not None and state.notes is not None else None
        status = pb.CopyStatus(state="Broken", directory=pb.DirectoryCopy(notes=notes, counts=counts))
        status.directory.path_missing = state is not None and state.is_path_missing
        set_reported_prose(status, message=reason)
        return status
    metadata = state.notes if state.notes is not None and state.notes.copies.generation else None
    replica = pb.DirectoryCopy(
        life=state.life,
        notes=replica_metadata_message(metadata) if metadata is not None else None,
        files=has_files and metadata is None,
        owners=owners,
        others={node: _to_peer_status(peer, now) for node, peer in state.nodes.items()},
        listed=state.listed,
        counts=counts,
        checkpoint=state.checkpoint if level >= cluster_level.REPLICA_COMPARISON else "",
    )
    status = pb.CopyStatus(state=_STATE_BY_ROLE.get(Role(state.role), "Broken"), directory=replica)
    set_reported_prose(status, message=error)
    return status


def describe_pending_change(state: State | None, desired: Settings | None) -> str:
    """Return a notice if a manifest change cannot take effect while the directories are in use, otherwise ""."""
    if state is None or state.role != Role.WRITING or desired is None:
        return ""
    in_use = {directory.name: directory for directory in state.directories}
    if any(
        directory.name in in_use and set(directory.exclude) != set(in_use[directory.name].exclude)
        for directory in desired.directories
    ):
        return msg(
            "agent_directory.exclude_restart_needed",
            t"the change of 'exclude' takes effect at the group's next start; run 'hasys stop {desired.group}', then "
            t"'hasys start {desired.group} --to {desired.node}'",
        )
    is_newly_exported = any(
        directory.exported and directory.name in in_use and not in_use[directory.name].exported
        for directory in desired.directories
    )
    if is_newly_exported:
        return NFS_RESTART_NOTICE
    if set(state.write_back) != set(desired.write_back) & in_use.keys():
        return msg(
            "agent_directory.write_mode_restart_needed",
            "the change of 'writeMode' takes effect at the group's next start; run 'hasys switchover {group}', or "
            "stop and start the group",
            group=desired.group,
        )
    return ""


def describe_unused_write_mode(
    name: str, directories: Iterable[pb.ReplicatedDirectory], desired: Settings | None
) -> str:
    """Return a notice if the directory ``name`` asks for write-back mode but cannot use it, otherwise ""."""
    is_requested = any(
        item.metadata.name == name and item.spec.write_mode == pb.ReplicatedDirectorySpec.WriteBack
        for item in directories
    )
    if (
        is_requested
        and desired is not None
        and any(item.name == name and item.exported for item in desired.directories)
    ):
        return msg(
            "agent_directory.write_back_exported",
            "'writeMode: WriteBack' has no effect, because the directory is exported over NFS; remove the field",
        )
    return ""


def to_monitor_status(state: State | None, error: str, members: Mapping[str, str], node: str) -> DatabaseStatus:
    """Return the replica's status in the form that monitors use for database replicas.

    ``members`` maps each node of the in-sync set to its incarnation.
    """
    if state is None or not state.life:
        return DatabaseStatus(DatabaseState.BROKEN, error)
    if state.role == Role.WRITING:
        return DatabaseStatus(
            DatabaseState.PRIMARY, sync_standby=next((name for name in sorted(members) if name != node), "")
        )
    return DatabaseStatus(DatabaseState.IN_SYNC if members.get(node) == state.life else DatabaseState.COPYING, error)


def _to_peer_status(peer: PeerStatus, now: float) -> pb.OtherCopy:
    message = pb.OtherCopy(
        in_step=peer.in_step,
        bytes_left=peer.bytes_left,
        files_left=peer.files_left,
        rate=float(f"{peer.rate:.3g}"),
        joining=peer.joining,
        seconds_left=float(f"{peer.seconds_left:.2g}"),
        far=peer.far,
        current=peer.current,
    )
    set_reported_prose(message, why=peer.why)
    if (verification := peer.verification) is not None:
        message.verification.CopyFrom(
            pb.Verification(
                bytes_done=verification.bytes_done,
                files_done=verification.files_done,
                bytes_total=verification.bytes_total,
                paused=verification.paused,
                rate=float(f"{verification.rate:.3g}"),
                seconds_left=float(f"{verification.seconds_left:.2g}"),
            )
        )
    if peer.until:
        message.until.CopyFrom(_to_timestamp(peer.until))
    if peer.since:
        message.since.CopyFrom(_to_timestamp(peer.since))
    if peer.still > 10:
        message.still_since.CopyFrom(_to_timestamp(now - peer.still))
    return message


def _to_timestamp(seconds: float) -> Timestamp:
    return Timestamp(seconds=int(seconds))


def is_equal_except_metrics(first: pb.CopyStatus, second: pb.CopyStatus) -> bool:
    """Return whether two statuses differ at most in their progress metrics."""
    return _without_metrics(first) == _without_metrics(second)


def _without_metrics(status: pb.CopyStatus) -> pb.CopyStatus:
    copy = pb.CopyStatus()
    copy.CopyFrom(status)
    copy.directory.ClearField("listed")
    for name in copy.directory.others:
        for field in ("bytes_left", "files_left", "rate", "still_since", "seconds_left", "until", "current"):
            copy.directory.others[name].ClearField(field)
        if copy.directory.others[name].HasField("verification"):
            verification = copy.directory.others[name].verification
            verification.CopyFrom(pb.Verification(paused=verification.paused))
    return copy


def find_lost_nodes(cache: ObjectCache, local_node: str) -> tuple[str, ...]:
    """Return the other nodes that the cluster considers lost."""
    return tuple(name for name, node in cache.nodes.items() if node.status.state == "Lost" and name != local_node)


def find_departing_nodes(cache: ObjectCache, local_node: str) -> tuple[str, ...]:
    """Return the nodes that are shutting down, unless this one is too.

    Nodes that shut down together replicate to the end, because any of them may be the only one that boots again.
    """
    departing = tuple(name for name, node in cache.nodes.items() if node.status.shutdown_boot_id)
    return () if local_node in departing else departing


def in_sync_membership_events(
    before: CopySet | None, answer: control_protocol.StoreReply, nodes: Mapping[str, PeerStatus]
) -> Iterator[tuple[str, int, str]]:
    """Yield the reason, epoch and cause of an event for each replica that joined or left the in-sync set."""
    after = answer.copies
    if before is None or after is None or answer.refused or before.begun != after.begun:
        return
    for node in sorted(after.members.keys() - before.members.keys()):
        yield (
            "PartnerJoined",
            after.epoch,
            msg("agent_directory.replica_in_sync", t"{node} is in sync and can take over"),
        )
    for node in sorted(before.members.keys() - after.members.keys()):
        reason = nodes[node].why if node in nodes else ""
        yield (
            "PartnerDropped",
            after.epoch,
            msg("agent_directory.replica_dropped", t"{node} is no longer in sync")
            + (concat(": ", reason) if reason else ""),
        )
