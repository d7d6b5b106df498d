"""What a worker of replicated directories says, in the words of the store. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.convert import seconds
from hasys.config import TAKEOVER_POLICIES
from hasys.directories import talk
from hasys.directories.talk import Role, Settings, Standing, State
from hasys.model import level
from hasys.model.copyset import Add, Begin, CopySet, Drop, GiveBack, Report, Settle
from hasys.model.rates import parse_rate
from hasys.postgresql.port import ReplicaState as DatabaseState
from hasys.postgresql.port import ReplicaStatus as DatabaseStatus
from hasys.reconciler.cache import ObjectCache
from hasys.store.records import in_sync_set_message, replica_metadata_message
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

_STATE_BY_ROLE = {
    Role.RECEIVING: "Receiving",
    Role.BEGINNING: "Beginning",
    Role.WRITING: "Writing",
    Role.ENDING: "Writing",
}
_Request = api_pb2.ChangeCopySetRequest
NFS_RESTART_NOTICE = "clients of NFS lose their open files when the group moves, until it has stopped and started once"
"""They know files by numbers, which are the same on both nodes from a start on."""


STORE_TIMEOUT_SECONDS = 4.0
"""Seconds for the store: after five the worker counts a question as not answered."""
METRICS_INTERVAL_SECONDS = 5.0
"""Seconds between two reports that differ in figures alone."""
MIN_PEER_TIMEOUT_SECONDS = 2.0
"""Seconds that another copy may be silent at least: a busy machine is no lost one."""
WEEK_SECONDS = 7 * 24 * 3600.0


@dataclass(frozen=True, slots=True)
class LocalNode:
    """This node, for its workers."""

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
    policy: str = ""
    """Of two nodes without a witness."""

    @property
    def is_two_node(self) -> bool:
        """See :attr:`hasys.model.copyset.CopySet.kept`."""
        return bool(self.policy)

    @property
    def can_take_over(self) -> bool:
        """Each of the two may go on without the other."""
        return self.policy in TAKEOVER_POLICIES


def build_settings(
    local: LocalNode, cache: ObjectCache, name: str, directories: Sequence[pb.ReplicatedDirectory]
) -> Settings:
    """For the worker of the group of that name."""
    group = cache.groups.get(name)
    names = [item.name for item in group.spec.nodes if item.name != local.node] if group is not None else []
    nodes = {node: cache.nodes[node].spec for node in names if node in cache.nodes}
    remote = find_async_nodes(local.node, cache, name)
    intervals = [verify_interval(item.spec) for item in directories]
    limits = [parse_rate(item.spec.join_limit) for item in directories if item.spec.join_limit]
    return Settings(
        identity=f"{local.cluster}/{name}",
        group=name,
        node=local.node,
        directories=tuple(
            talk.Directory(
                item.metadata.name,
                item.spec.path,
                tuple(item.spec.exclude),
                item.spec.standby == pb.ReplicatedDirectorySpec.Hidden,
                _is_exported(item.spec.path, cache.resources(name).values()),
            )
            for item in directories
        ),
        peers={
            node: talk.Peer(
                tuple(spec.addresses), spec.lease_port, node in remote, can_be_primary(node, local.node, cache, name)
            )
            for node, spec in nodes.items()
        },
        ca=str(local.ca),
        certificate=str(local.certificate),
        key=str(local.key),
        data_dir=str(local.data_dir),
        loss_timeout=local.loss_timeout,
        join_limit=min(limits, default=0),
        compare_every=min(filter(None, intervals), default=0.0),
    )


def can_be_primary(node: str, local_node: str, cache: ObjectCache, name: str) -> bool:
    """Return whether the replica on ``local_node`` accepts ``node`` as the writer of a group.

    After a mistaken ``hasys site recover``, each site has a writer of its own. Until an administrator has decided which
    site yields, neither writer may replace the replicas of the other. A node at another site is therefore accepted only
    if this node's own cluster has given it the group.
    """
    if local_node not in cache.nodes or cache.nodes[node].spec.site == cache.nodes[local_node].spec.site:
        return True
    status = cache.groups[name].status
    return node in (status.assignment.node, status.directories.writer)


def find_async_nodes(local_node: str, cache: ObjectCache, name: str) -> frozenset[str]:
    """Nodes of a group at another site than ``local_node``: no write waits for their copies, unless the group may go there by
    itself."""
    group = cache.groups.get(name)
    if group is None or cache.level < level.ASYNC_REPLICATION or local_node not in cache.nodes:
        return frozenset()
    site, auto = cache.nodes[local_node].spec.site, pb.GroupNode.Auto
    automatic = {
        candidate.name
        for candidate in group.spec.nodes
        if candidate.HasField("takeover") and candidate.takeover == auto
    }
    manual = {
        candidate.name
        for candidate in group.spec.nodes
        if candidate.name in cache.nodes and candidate.name not in automatic
    }
    return frozenset(node for node in manual if cache.nodes[node].spec.site != site)


def find_final_batch_target(local_node: str, cache: ObjectCache, name: str) -> str:
    """The node at another site whose copy needs a last round, since the group goes there, or stops and may go on there;
    empty: none."""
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
    """Does the group offer it, or something in it, by NFS?"""
    shares = [
        resource.spec
        for resource in resources
        if isinstance(resource, pb.Share) and resource.spec.protocol != pb.ShareSpec.SMB
    ]
    return any(f"{share.path}/".startswith(f"{path.rstrip('/')}/") for share in shares)


def verify_interval(spec: pb.ReplicatedDirectorySpec) -> float:
    """Seconds; 0: never. A directory that an earlier version stored does not say it."""
    return seconds(spec.compare_every) if spec.HasField("compare_every") else WEEK_SECONDS


def to_store_request(query: talk.Ask, node: str, group: str, epoch: int) -> api_pb2.ChangeCopySetRequest:
    """What the worker asks, for the store."""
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
    state: State | None, error: str, has_files: bool, owners: Mapping[str, str], now: float
) -> pb.CopyStatus:
    """How this node's copy is. ``has_files``: some are there; ``owners``: what they are called; ``now``: since 1970."""
    if state is None or not state.life:
        reason = error or "its worker does not run"
        return pb.CopyStatus(state="Broken", message=reason, directory=pb.DirectoryCopy())
    metadata = state.notes if state.notes is not None and state.notes.copies.generation else None
    replica = pb.DirectoryCopy(
        life=state.life,
        notes=replica_metadata_message(metadata) if metadata is not None else None,
        files=has_files and metadata is None,
        owners=owners,
        others={node: _to_peer_status(peer, now) for node, peer in state.nodes.items()},
        listed=state.listed,
    )
    return pb.CopyStatus(state=_STATE_BY_ROLE.get(Role(state.role), "Broken"), message=error, directory=replica)


def describe_pending_change(state: State | None, desired: Settings | None) -> str:
    """What the manifest wants of directories that are in use, and they do not have yet."""
    if state is None or state.role != Role.WRITING or desired is None:
        return ""
    in_use = {directory.name: directory for directory in state.directories}
    is_newly_exported = any(
        directory.exported and directory.name in in_use and not in_use[directory.name].exported
        for directory in desired.directories
    )
    return NFS_RESTART_NOTICE if is_newly_exported else ""


def to_monitor_status(state: State | None, error: str, members: Mapping[str, str], node: str) -> DatabaseStatus:
    """As monitors of a copied database have it. ``members``: who has everything, with the lives."""
    if state is None or not state.life:
        return DatabaseStatus(DatabaseState.BROKEN, error)
    if state.role == Role.WRITING:
        return DatabaseStatus(
            DatabaseState.PRIMARY, partner=next((name for name in sorted(members) if name != node), "")
        )
    return DatabaseStatus(DatabaseState.IN_SYNC if members.get(node) == state.life else DatabaseState.COPYING, error)


def _to_peer_status(peer: Standing, now: float) -> pb.OtherCopy:
    message = pb.OtherCopy(
        in_step=peer.in_step,
        why=peer.why,
        bytes_left=peer.bytes_left,
        files_left=peer.files_left,
        rate=float(f"{peer.rate:.3g}"),
        joining=peer.joining,
        seconds_left=float(f"{peer.seconds_left:.2g}"),
        far=peer.far,
        current=peer.current,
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
    """Nothing differs but how much is left, and how fast it goes."""
    return _without_metrics(first) == _without_metrics(second)


def _without_metrics(status: pb.CopyStatus) -> pb.CopyStatus:
    copy = pb.CopyStatus()
    copy.CopyFrom(status)
    copy.directory.ClearField("listed")
    for name in copy.directory.others:
        for field in ("bytes_left", "files_left", "rate", "still_since", "seconds_left", "until", "current"):
            copy.directory.others[name].ClearField(field)
    return copy


def find_lost_nodes(cache: ObjectCache, local_node: str) -> tuple[str, ...]:
    """Other nodes that the cluster has lost."""
    return tuple(name for name, node in cache.nodes.items() if node.status.state == "Lost" and name != local_node)


def membership_events(
    before: CopySet | None, answer: talk.Answer, nodes: Mapping[str, Standing]
) -> Iterator[tuple[str, int, str]]:
    """Reason, epoch and cause of an event for each copy that came into the set or left it."""
    after = answer.copies
    if before is None or after is None or answer.refused or before.begun != after.begun:
        return
    for node in sorted(after.members.keys() - before.members.keys()):
        yield "PartnerJoined", after.epoch, f"{node} has everything, and may take over"
    for node in sorted(before.members.keys() - after.members.keys()):
        reason = nodes[node].why if node in nodes else ""
        yield "PartnerDropped", after.epoch, f"{node} is left behind" + (f": {reason}" if reason else "")
