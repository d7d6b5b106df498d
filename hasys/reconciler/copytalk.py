"""What a worker of replicated directories says, in the words of the store. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.convert import seconds
from hasys.config import TAKING_OVER
from hasys.directories import talk
from hasys.directories.talk import Role, Settings, Standing, State
from hasys.model import level
from hasys.model.copyset import Add, Begin, CopySet, Drop, GiveBack, Report, Settle
from hasys.model.rates import parse_rate
from hasys.postgresql.port import Standing as Copy
from hasys.postgresql.port import State as Copied
from hasys.reconciler.cache import Cache
from hasys.store.records import copyset_to, notes_to
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

_STATES = {
    Role.RECEIVING: "Receiving",
    Role.BEGINNING: "Beginning",
    Role.WRITING: "Writing",
    Role.ENDING: "Writing",
}
_AsksFor = api_pb2.ChangeCopySetRequest
NEXT_TIME = "clients of NFS lose their open files when the group moves, until it has stopped and started once"
"""They know files by numbers, which are the same on both nodes from a start on."""


ANSWER = 4.0
"""Seconds for the store: after five the worker counts a question as not answered."""
FIGURES = 5.0
"""Seconds between two reports that differ in figures alone."""
SILENT = 2.0
"""Seconds that another copy may be silent at least: a busy machine is no lost one."""
WEEK = 7 * 24 * 3600.0


@dataclass(frozen=True, slots=True)
class Here:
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
    def keeps(self) -> bool:
        """See :attr:`hasys.model.copyset.CopySet.kept`."""
        return bool(self.policy)

    @property
    def takes_over(self) -> bool:
        """Each of the two may go on without the other."""
        return self.policy in TAKING_OVER


def settings(here: Here, cache: Cache, name: str, directories: Sequence[pb.ReplicatedDirectory]) -> Settings:
    """For the worker of the group of that name."""
    group = cache.groups.get(name)
    names = [one.name for one in group.spec.nodes if one.name != here.node] if group is not None else []
    nodes = {node: cache.nodes[node].spec for node in names if node in cache.nodes}
    far = far_nodes(here.node, cache, name)
    compared = [compare_every(one.spec) for one in directories]
    limits = [parse_rate(one.spec.join_limit) for one in directories if one.spec.join_limit]
    return Settings(
        identity=f"{here.cluster}/{name}",
        group=name,
        node=here.node,
        directories=tuple(
            talk.Directory(
                one.metadata.name,
                one.spec.path,
                tuple(one.spec.exclude),
                one.spec.standby == pb.ReplicatedDirectorySpec.Hidden,
                _is_exported(one.spec.path, cache.resources(name).values()),
            )
            for one in directories
        ),
        peers={
            node: talk.Peer(
                tuple(spec.addresses), spec.lease_port, node in far, may_write(node, here.node, cache, name)
            )
            for node, spec in nodes.items()
        },
        ca=str(here.ca),
        certificate=str(here.certificate),
        key=str(here.key),
        data_dir=str(here.data_dir),
        loss_timeout=here.loss_timeout,
        join_limit=min(limits, default=0),
        compare_every=min(filter(None, compared), default=0.0),
    )


def may_write(node: str, here: str, cache: Cache, name: str) -> bool:
    """Return whether the replica on ``here`` accepts ``node`` as the writer of a group.

    After a mistaken ``hasys site recover``, each site has a writer of its own. Until an administrator has decided which
    site yields, neither writer may replace the replicas of the other. A node at another site is therefore accepted only
    if this node's own cluster has given it the group.
    """
    if here not in cache.nodes or cache.nodes[node].spec.site == cache.nodes[here].spec.site:
        return True
    status = cache.groups[name].status
    return node in (status.assignment.node, status.directories.writer)


def far_nodes(here: str, cache: Cache, name: str) -> frozenset[str]:
    """Nodes of a group at another site than ``here``: no write waits for their copies, unless the group may go there by
    itself."""
    group = cache.groups.get(name)
    if group is None or cache.level < level.ROUNDS or here not in cache.nodes:
        return frozenset()
    site, able = cache.nodes[here].spec.site, pb.GroupNode.Auto
    by_itself = {one.name for one in group.spec.nodes if one.HasField("takeover") and one.takeover == able}
    there = {one.name for one in group.spec.nodes if one.name in cache.nodes and one.name not in by_itself}
    return frozenset(node for node in there if cache.nodes[node].spec.site != site)


def goes_to(here: str, cache: Cache, name: str) -> str:
    """The node at another site whose copy needs a last round, since the group goes there, or stops and may go on there;
    empty: none."""
    group, far = cache.groups.get(name), far_nodes(here, cache, name)
    if group is None or not far:
        return ""
    assigned = group.status.assignment.node
    if assigned:
        return assigned if assigned in far else ""
    if destination := group.status.destination:
        return destination if destination in far else ""
    return min((one for one in group.spec.nodes if one.name in far), key=lambda one: (-one.priority, one.name)).name


def _is_exported(path: str, resources: Iterable[object]) -> bool:
    """Does the group offer it, or something in it, by NFS?"""
    shares = [r.spec for r in resources if isinstance(r, pb.Share) and r.spec.protocol != pb.ShareSpec.SMB]
    return any(f"{share.path}/".startswith(f"{path.rstrip('/')}/") for share in shares)


def compare_every(spec: pb.ReplicatedDirectorySpec) -> float:
    """Seconds; 0: never. A directory that an earlier version stored does not say it."""
    return seconds(spec.compare_every) if spec.HasField("compare_every") else WEEK


def request(question: talk.Ask, node: str, group: str, epoch: int) -> api_pb2.ChangeCopySetRequest:
    """What the worker asks, for the store."""
    asked = _AsksFor(node=node, group=group, epoch=epoch, generation=question.generation)
    match question.change:
        case Begin(life, line, on_oath, keeps):
            asked.begin.CopyFrom(_AsksFor.Begin(life=life, line=line, on_oath=on_oath, keeps=keeps))
        case Add(other, life):
            asked.add.CopyFrom(_AsksFor.Add(node=other, life=life))
        case Drop(nodes):
            asked.drop.CopyFrom(_AsksFor.Drop(nodes=nodes))
        case Settle(above):
            asked.settle.CopyFrom(_AsksFor.Settle(above=above))
        case Report(copies, since):
            asked.report.CopyFrom(_AsksFor.Report(copies=copyset_to(copies), since=since))
        case GiveBack(copies):
            asked.give_back.CopyFrom(_AsksFor.GiveBack(copies=copyset_to(copies)))
    return asked


def status(state: State | None, trouble: str, files: bool, owners: Mapping[str, str], now: float) -> pb.CopyStatus:
    """How this node's copy is. ``files``: some are there; ``owners``: what they are called; ``now``: since 1970."""
    if state is None or not state.life:
        why = trouble or "its worker does not run"
        return pb.CopyStatus(state="Broken", message=why, directory=pb.DirectoryCopy())
    notes = state.notes if state.notes is not None and state.notes.copies.generation else None
    copy = pb.DirectoryCopy(
        life=state.life,
        notes=notes_to(notes) if notes is not None else None,
        files=files and notes is None,
        owners=owners,
        others={node: _other(standing, now) for node, standing in state.nodes.items()},
        listed=state.listed,
    )
    return pb.CopyStatus(state=_STATES.get(Role(state.role), "Broken"), message=trouble, directory=copy)


def not_yet(state: State | None, wanted: Settings | None) -> str:
    """What the manifest wants of directories that are in use, and they do not have yet."""
    if state is None or state.role != Role.WRITING or wanted is None:
        return ""
    held = {one.name: one for one in state.directories}
    late = any(one.exported and one.name in held and not held[one.name].exported for one in wanted.directories)
    return NEXT_TIME if late else ""


def standing(state: State | None, trouble: str, members: Mapping[str, str], node: str) -> Copy:
    """As monitors of a copied database have it. ``members``: who has everything, with the lives."""
    if state is None or not state.life:
        return Copy(Copied.BROKEN, trouble)
    if state.role == Role.WRITING:
        return Copy(Copied.PRIMARY, partner=next((name for name in sorted(members) if name != node), ""))
    return Copy(Copied.IN_STEP if members.get(node) == state.life else Copied.COPYING, trouble)


def _other(standing: Standing, now: float) -> pb.OtherCopy:
    told = pb.OtherCopy(
        in_step=standing.in_step,
        why=standing.why,
        bytes_left=standing.bytes_left,
        files_left=standing.files_left,
        rate=float(f"{standing.rate:.3g}"),
        joining=standing.joining,
        seconds_left=float(f"{standing.seconds_left:.2g}"),
        far=standing.far,
        current=standing.current,
    )
    if standing.until:
        told.until.CopyFrom(_time(standing.until))
    if standing.since:
        told.since.CopyFrom(_time(standing.since))
    if standing.still > 10:
        told.still_since.CopyFrom(_time(now - standing.still))
    return told


def _time(seconds: float) -> Timestamp:
    return Timestamp(seconds=int(seconds))


def same_but_figures(one: pb.CopyStatus, other: pb.CopyStatus) -> bool:
    """Nothing differs but how much is left, and how fast it goes."""
    return _plain(one) == _plain(other)


def _plain(status: pb.CopyStatus) -> pb.CopyStatus:
    copy = pb.CopyStatus()
    copy.CopyFrom(status)
    copy.directory.ClearField("listed")
    for name in copy.directory.others:
        for field in ("bytes_left", "files_left", "rate", "still_since", "seconds_left", "until", "current"):
            copy.directory.others[name].ClearField(field)
    return copy


def lost(cache: Cache, here: str) -> tuple[str, ...]:
    """Other nodes that the cluster has lost."""
    return tuple(name for name, node in cache.nodes.items() if node.status.state == "Lost" and name != here)


def changes(
    before: CopySet | None, answer: talk.Answer, nodes: Mapping[str, Standing]
) -> Iterator[tuple[str, int, str]]:
    """Reason, epoch and cause of an event for each copy that came into the set or left it."""
    after = answer.copies
    if before is None or after is None or answer.refused or before.begun != after.begun:
        return
    for node in sorted(after.members.keys() - before.members.keys()):
        yield "PartnerJoined", after.epoch, f"{node} has everything, and may take over"
    for node in sorted(before.members.keys() - after.members.keys()):
        why = nodes[node].why if node in nodes else ""
        yield "PartnerDropped", after.epoch, f"{node} is left behind" + (f": {why}" if why else "")
