"""The log of this member begins a new history, or makes room for that of another site.

Both are done by the next start of its store, before the log is opened. What is to be done stands in one file, and is
done again from its beginning after a crash. The old log stays beside the new one, under names of its own.

A new history begins when an administrator lets a site take over (``hasys site recover``): from the whole log that was
copied there, with the members of that site as voters. Terms, entries and epochs jump ahead as after a restore.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Mapping
from dataclasses import replace
from itertools import chain, count

from google.protobuf.message import DecodeError

from hasys.api.schema.convert import now
from hasys.config import NodeConfig
from hasys.config.members import member_from
from hasys.model import level
from hasys.model.copyset import SITE
from hasys.model.errors import Refused
from hasys.model.records import JUMP
from hasys.model.view import Group
from hasys.placement.choice import ranked
from hasys.store.alone import Alone
from hasys.store.machine import Machine
from hasys.store.raft import disk
from hasys.store.raft.disk import Folder
from hasys.store.raft.frames import Corrupt, SnapshotFile
from hasys.store.raft.journal import JOURNAL, MARKS, SNAPSHOT, Journal, read_back
from hasys.store.raft.log import REGULAR, Log
from hasys.store.raft.membership import Members, Membership, Start, pack_snapshot
from hasys.store.records import group_record, to_object
from hasys.store.recovery import is_in_sync, recovery_node
from hasys.store.restore import advance
from hasys.store.values import group_of
from hasys.v1 import histories_pb2 as pb
from hasys.v1 import objects_pb2, store_pb2

TODO = "history.todo"
JOINS = "history.joins"
"""Whom a member knew when it made room: it may have come to the cluster after its node.yaml was written."""
START_TIMEOUT = 600
"""Seconds after a planned move in which a group that does not start automatically is started on its destination."""


def order_takeover(folder: Folder, config: NodeConfig, without: Collection[str] = (), *, planned: bool = False) -> None:
    """Let the site of this member take over. ``without``: groups whose copies here cannot be taken; ``planned``: if the
    log here has the entry that says so; else its store copies it again. Raises ``Refused`` when its log cannot be used,
    OSError."""
    machine, journal, members = replayed(folder, config)
    if machine.cluster() is None:
        raise Refused(f"{config.name} has not copied anything of the cluster yet")
    if machine.level < level.HISTORIES:
        raise Refused(level.refusal("a takeover by another site", level.HISTORIES))
    if planned and machine.heir != config.name:
        return
    state = next_state(machine, config.name, config.me.site, without, planned=planned, index=journal.last)
    steps = max(1, machine.behind)
    before = members.current
    found = tuple(member_from(o.node.metadata.name, o.node.spec) for o in state.objects if o.HasField("node"))
    stores = tuple(member for member in found if member.keeps_log)
    learners = frozenset(member.name for member in stores if member.votes and member.name != config.name)
    membership = Membership(stores, learners, secrets.randbits(63) | 1, before.number + steps)
    data = pack_snapshot(membership, state.SerializeToString(deterministic=True))
    new = pb.History(index=state.index, term=journal.term + steps * JUMP, snapshot=data)
    if not planned:  # else the last leader has said so, if this machine has been on since
        Alone(config.alone).note()
    _order(folder, pb.Todo(name=_free_name(folder, before), begin=new))


def replayed(folder: Folder, config: NodeConfig) -> tuple[Machine, Journal, Members]:
    """All that the log of this member has. Raises ``Refused`` when it cannot be used, OSError."""
    journal = _read(folder)
    members = Members(config.name, Membership(config.stores))
    machine = Machine()
    Log(journal, members, machine)
    after = journal.snapshot.index if journal.snapshot is not None else 0
    for command, index, _ in journal.items:
        if index > after and command[:1] == REGULAR:
            machine.apply(index, command[1:])
    return machine, journal, members


def order_room(folder: Folder, known: Membership) -> None:
    """Make room for the log of another site. Raises OSError."""
    _order(folder, pb.Todo(name=_free_name(folder, known), join=known.encode()))


def carry_out(folder: Folder) -> Start:
    """Do what was ordered, if anything was. Raises ``Refused`` for an order that cannot be read, OSError."""
    raw = folder.read(TODO)
    if raw is None:
        return _joining(folder)
    try:
        todo = pb.Todo.FromString(raw)
    except DecodeError:
        raise Refused(f"{TODO} cannot be read: remove it, and give the command again") from None
    set_aside(folder, todo.name)
    if todo.HasField("begin"):
        _begin(folder, todo.begin)
    else:
        disk.replace(folder, JOINS, todo.join)
    folder.remove(TODO)
    return _joining(folder)


def _joining(folder: Folder) -> Start:
    known = folder.read(JOINS) if folder.read(JOURNAL) is None else None
    if known is None:
        return Start()
    return Start(Membership.decode(known).copied(), joins="its site made room for another one")


def _read(folder: Folder) -> Journal:
    try:
        journal = read_back(folder)
    except Corrupt as e:
        raise Refused(f"the log on this member is damaged: {e}") from None
    if journal is None:
        raise Refused("this member has no log yet")
    return journal


def _free_name(folder: Folder, of: Membership) -> str:
    """For a log that is set aside. A member may have copied the same history before, and set that aside."""
    first = f"{of.history:x}-{of.number}"
    names = chain([first], (f"{first}-{number}" for number in count(2)))
    return next(name for name in names if folder.read(f"{JOURNAL}.{name}") is None)


def _order(folder: Folder, todo: pb.Todo) -> None:
    disk.replace(folder, TODO, todo.SerializeToString())


def set_aside(folder: Folder, name: str) -> None:
    """Keep the log beside the next one. The journal last: once that has its new name, whatever has the old ones is an
    unfinished attempt of the next."""
    if folder.read(f"{JOURNAL}.{name}") is not None:
        return
    for file in (SNAPSHOT, MARKS):
        if folder.read(file) is not None:
            folder.rename(file, f"{file}.{name}")
    folder.sync_names()
    if folder.read(JOURNAL) is not None:
        folder.rename(JOURNAL, f"{JOURNAL}.{name}")
        folder.sync_names()


def _begin(folder: Folder, new: pb.History) -> None:
    journal = Journal(folder, secrets.randbits(64), voting=True)
    journal.ballot(new.term, "")
    journal.install(SnapshotFile(new.index, new.term, new.snapshot))
    job = journal.take_job()
    assert job is not None
    job.run()


def next_state(
    machine: Machine, local: str, home: str, without: Collection[str] = (), *, planned: bool, index: int = 0
) -> store_pb2.Snapshot:
    """Return the first state of the next cluster generation, in which the site ``home`` of member ``local`` leads.

    A planned move keeps the records of which replicas are complete, so no group can start on any other. So does a site
    that takes its own handover back. After a disaster those records may be out of date, and the best replicas at the
    site become authoritative; ``without`` names the groups whose replicas on ``local`` are unusable.
    """
    state = store_pb2.Snapshot.FromString(b"".join(machine.snapshot_parts()))
    state.index = max(state.index, index)
    keeps_records = planned or machine.home == home
    here = {obj.node.metadata.name for obj in machine.list("Node") if obj.node.spec.site == home}
    stored = {obj.group.metadata.name: obj.group for obj in machine.list("Group")}
    groups = {name: group_of(group, machine.members_of(name)) for name, group in stored.items()}
    _resume_groups(state, groups, here)
    cause = "all goes on at this site" if planned else "another site has taken over"
    for _ in range(max(1, machine.behind)):
        advance(state, cause, old=False, same=keeps_records)
    for obj in state.objects:
        if obj.HasField("node"):
            _place(obj.node.spec, home)
        elif obj.HasField("cluster"):
            obj.cluster.status.home, obj.cluster.status.behind = home, 0
        elif obj.HasField("group"):
            name = obj.group.metadata.name
            node = recovery_node(groups[name], here, local, local_is_usable=name not in without)
            if node and not keeps_records:
                _make_authoritative(obj, node)
            if obj.group.status.directories.generation:  # a copy takes nothing from a lower one than it has seen
                obj.group.status.directories.generation += machine.behind * SITE
    return state


def _resume_groups(state: store_pb2.Snapshot, groups: Mapping[str, Group], here: Collection[str]) -> None:
    """Let the groups that were stopped for the move start again."""
    for obj in state.objects:
        if not obj.HasField("group"):
            continue
        status = obj.group.status
        status.destination, status.destination_until = "", 0
        if status.starts_at:
            status.starts_at, status.assignment.stopped = 0, False
            if node := _manual_start_node(groups[obj.group.metadata.name], here):
                status.destination, status.destination_until = node, now().seconds + START_TIMEOUT


def _manual_start_node(group: Group, here: Collection[str]) -> str:
    """Return the node on which to start a group that placement would leave to an operator, or "" for any other group.

    These are paused groups, and groups without a node at the new site that takes over automatically.
    """
    complete = [node for node in ranked(group) if node in here and is_in_sync(group, node)]
    automatic = any(c.node in complete and c.takeover is not False for c in group.candidates)
    if group.farm or group.owner or (automatic and not group.record.paused):
        return ""
    return complete[0] if complete else group.assignment.last


def _place(node: objects_pb2.NodeSpec, home: str) -> None:
    here = node.site == home
    if here and node.copies and node.role == objects_pb2.NodeSpec.Observer:
        node.role = objects_pb2.NodeSpec.Voter
    node.copies = not here and (node.copies or node.role != objects_pb2.NodeSpec.Observer)


def _make_authoritative(obj: objects_pb2.Object, node: str) -> None:
    """Let the group start from the replicas on this node, whatever they lack."""
    record = group_record(obj.group.status)
    copies = {name: known.giving_up(node) for name, known in record.copies.items()}
    directories = record.directories.forcing(node, ahead=SITE) if record.directories.generation else record.directories
    to_object(replace(record, copies=copies, directories=directories), obj, now())
