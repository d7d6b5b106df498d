"""Start a new cluster generation in this member's log, or give up the log in favor of another site's generation.

Both transitions are performed by the next start of the store, before the log is opened. The pending transition is
recorded in one file, and is repeated from the beginning after a crash. The old log is archived under other names next
to the new one.

A generation starts when an administrator has a site take over (``hasys cluster site recover``). It builds on the whole
log that was replicated to that site, and the members of that site become the voters. Terms, log indexes and epochs jump
ahead as they do after a restore.
"""

import secrets
from collections.abc import Collection, Mapping
from contextlib import suppress
from itertools import chain, count
from pathlib import Path

from hasys.api.schema.protobuf_time_conversion import now
from hasys.config import NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.config.state import records
from hasys.conversion.placement_input import group_of
from hasys.model.cluster_view import Group
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.placement.replicated_data import is_in_sync
from hasys.placement.replicated_data.base import NewGeneration
from hasys.store.backup_restore import advance_generation
from hasys.store.log import file_operations as log_files
from hasys.store.log.file_format import CorruptData, SnapshotFile
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership, MembershipTracker, StartupInfo, pack_snapshot
from hasys.store.raft.journal import JOURNAL_FILE, MARKERS_FILE, PAIR_FILE, SNAPSHOT_FILE, Journal, load_journal
from hasys.store.raft.log import ENTRY_COMMAND, RaftLog
from hasys.store.sites.replica_selection import choose_recovery_node
from hasys.store.sites.site_takeover_check_time_file import TakeoverCheck
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import histories_pb2 as pb
from hasys.v1 import objects_pb2, store_pb2

PENDING_FILE = "history.todo"
KNOWN_MEMBERS_FILE = "history.joins"
"""The members that were known when this member yielded. Some may have joined after its node.yaml was written."""
FALLBACK_FILE = "history.fallback"
"""The suffix of the log that this member has archived for a survivor, until it has that survivor's log."""
START_TIMEOUT_SECONDS = 600
"""Time after a site switchover within which a group that does not start automatically is started on its destination."""


def schedule_takeover(
    directory: LogDirectory, config: NodeConfig, unusable_groups: Collection[str] = (), *, planned: bool = False
) -> None:
    """Arrange for this member's site to take over at the next start of the store.

    ``unusable_groups`` names the groups whose replicas on this node cannot be used. With ``planned``, nothing is
    scheduled unless the local log names this member as the successor. If the entry is missing, the store replicates it
    again. Raises ``Refused`` if the log cannot be used, or ``OSError``.
    """
    machine, journal, members = replay_log(directory, config)
    if machine.cluster() is None:
        raise Refused(
            msg("site_takeover.nothing_replicated", "{node} has not replicated any cluster state yet", node=config.name)
        )
    if planned and machine.next_generation_starter != config.name:
        return
    state = build_next_generation_state(
        machine, config.name, config.me.site, unusable_groups, planned=planned, index=journal.last_index
    )
    steps = max(1, machine.generations_behind)
    previous = members.current
    all_members = tuple(
        member_from_proto(obj.node.metadata.name, obj.node.spec) for obj in state.objects if obj.HasField("node")
    )
    stores = tuple(member for member in all_members if member.has_store)
    learners = frozenset(member.name for member in stores if member.is_voter and member.name != config.name)
    membership = Membership(stores, learners, secrets.randbits(63) | 1, previous.generation + steps)
    data = pack_snapshot(membership, state.SerializeToString(deterministic=True))
    generation = pb.History(index=state.index, term=journal.term + steps * RECOVERY_JUMP, snapshot=data)
    if not planned:  # otherwise the last leader confirmed it, unless this machine has rebooted
        TakeoverCheck(config.takeover_check_file).record()
    schedule_generation(directory, previous, generation)


def schedule_generation(directory: LogDirectory, previous: Membership, generation: pb.History) -> None:
    """Arrange for the next start to archive this member's log and begin ``generation``. Raises ``OSError``."""
    write_transition(directory, pb.Todo(name=_archive_suffix(directory, previous), begin=generation))


def replay_log(directory: LogDirectory, config: NodeConfig) -> tuple[ClusterStateMachine, Journal, MembershipTracker]:
    """Apply this member's whole log to a new state machine.

    Raises ``Refused`` if the log is unusable, or ``OSError``.
    """
    journal = _read_journal(directory)
    members = MembershipTracker(config.name, Membership(config.store_members))
    machine = ClusterStateMachine()
    RaftLog(journal, members, machine)
    snapshot_index = journal.snapshot.index if journal.snapshot is not None else 0
    for command, index, _ in journal.items:
        if index > snapshot_index and command[:1] == ENTRY_COMMAND:
            machine.apply(index, command[1:])
    return machine, journal, members


def schedule_yield(directory: LogDirectory, membership: Membership, *, to_survivor: bool = False) -> None:
    """Arrange for the next start to archive this member's log and replicate another site's. Raises ``OSError``."""
    suffix = _archive_suffix(directory, membership)
    if to_survivor:
        log_files.replace_atomically(directory, FALLBACK_FILE, suffix.encode())
    write_transition(directory, pb.Todo(name=suffix, join=membership.encode()))


class ArchivedLog(LogDirectory):
    """Reads the files of a log that was archived under ``suffix``."""

    def __init__(self, path: Path, suffix: str) -> None:
        super().__init__(path)
        self._suffix = suffix

    def read(self, name: str) -> bytes | None:
        return super().read(f"{name}.{self._suffix}")


def run_pending_transition(directory: LogDirectory) -> StartupInfo:
    """Carry out a scheduled site takeover or yield to another site, if any, and return the engine's startup info.

    Raises ``Refused`` if the transition file cannot be read, or ``OSError``.
    """
    if (transition := _read_transition(directory)) is None:
        return _startup_info(directory)
    archive_log(directory, transition.name)
    if transition.HasField("begin"):
        _write_new_generation_journal(directory, transition.begin)
    else:
        records.write(directory.path / KNOWN_MEMBERS_FILE, transition.join)
    records.remove(directory.path / PENDING_FILE)
    return _startup_info(directory)


def cancel_transition(directory: LogDirectory) -> None:
    """Withdraw the scheduled transition of a stopped store, or complete one that has begun to archive the log."""
    if (transition := _read_transition(directory)) is None:
        return
    suffix = transition.name
    if all(directory.read(f"{file}.{suffix}") is None for file in (SNAPSHOT_FILE, MARKERS_FILE, JOURNAL_FILE)):
        records.remove(directory.path / PENDING_FILE)
    else:
        run_pending_transition(directory)


def _read_transition(directory: LogDirectory) -> pb.Todo | None:
    """A removed file is not restored: an earlier version may have completed the transition, and a second would harm."""
    try:
        return records.read(directory.path / PENDING_FILE, pb.Todo.FromString, records.IfRemoved.ACCEPT)
    except records.Damaged:
        raise Refused(
            msg(
                "site_takeover.pending_file_unreadable",
                "cannot read {path}; remove it and run the command again",
                path=directory.path / PENDING_FILE,
            )
        ) from None


def _startup_info(directory: LogDirectory) -> StartupInfo:
    """Return the members to contact if this member has yielded and has no new log yet."""
    members = None
    if directory.read(JOURNAL_FILE) is None:
        with suppress(records.Damaged):  # The members in node.yaml tell it about the others.
            members = records.read(directory.path / KNOWN_MEMBERS_FILE, Membership.decode)
    if members is None:
        return StartupInfo()
    return StartupInfo(
        members.with_all_non_voting(),
        join_reason=msg("site_takeover.log_given_up", "it gave up its log for that of a later cluster generation"),
    )


def _read_journal(directory: LogDirectory) -> Journal:
    try:
        journal = load_journal(directory)
    except CorruptData as e:
        raise Refused(
            msg("site_takeover.log_corrupt", "the log on this member is corrupt: {error}", error=str(e))
        ) from None
    if journal is None:
        raise Refused(msg("site_takeover.no_log", "this member has no log yet"))
    return journal


def _archive_suffix(directory: LogDirectory, membership: Membership) -> str:
    """Return an unused file name suffix for archiving the log.

    The member may already have replicated and archived the same generation.
    """
    first = f"{membership.generation_id:x}-{membership.generation}"
    names = chain([first], (f"{first}-{number}" for number in count(2)))
    return next(name for name in names if directory.read(f"{JOURNAL_FILE}.{name}") is None)


def write_transition(directory: LogDirectory, transition: pb.Todo) -> None:
    """Schedule a transition for the next start of the store. Raises ``OSError``."""
    records.write(directory.path / PENDING_FILE, transition.SerializeToString())


def archive_log(directory: LogDirectory, suffix: str) -> None:
    """Rename the log's files so that they are kept next to the new log.

    The journal is renamed last. Once it has its new name, any file under an old name belongs to an unfinished attempt
    to write the new log.
    """
    if directory.read(f"{JOURNAL_FILE}.{suffix}") is not None:
        return
    for file in (SNAPSHOT_FILE, MARKERS_FILE, PAIR_FILE):
        if directory.read(file) is not None:
            directory.rename(file, f"{file}.{suffix}")
    directory.sync_directory()
    if directory.read(JOURNAL_FILE) is not None:
        directory.rename(JOURNAL_FILE, f"{JOURNAL_FILE}.{suffix}")
        directory.sync_directory()


def _write_new_generation_journal(directory: LogDirectory, generation: pb.History) -> None:
    journal = Journal(directory, secrets.randbits(64), voting=True)
    journal.set_term_and_vote(generation.term, "")
    journal.install_snapshot(SnapshotFile(generation.index, generation.term, generation.snapshot))
    job = journal.take_disk_job()
    assert job is not None
    job.run()


def build_next_generation_state(
    machine: ClusterStateMachine,
    local: str,
    primary_site: str,
    unusable_groups: Collection[str] = (),
    *,
    planned: bool,
    index: int = 0,
) -> store_pb2.Snapshot:
    """Return the first state of the next cluster generation, in which the site of member ``local`` is the primary site.

    A planned move keeps the records of which replicas are in sync, so that no group can start on any other replica. A
    site that takes its own switchover back keeps them too. After a disaster those records may be out of date, and the
    best replicas at the site become authoritative. ``unusable_groups`` names the groups whose replicas on ``local`` are
    unusable.
    """
    state = store_pb2.Snapshot.FromString(b"".join(machine.snapshot_parts()))
    state.index = max(state.index, index)
    keeps_records = planned or machine.primary_site == primary_site
    site_nodes = {obj.node.metadata.name for obj in machine.list("Node") if obj.node.spec.site == primary_site}
    stored = {obj.group.metadata.name: obj.group for obj in machine.list("Group")}
    groups = {name: group_of(group, machine.members_of(name)) for name, group in stored.items()}
    _resume_groups(state, groups, site_nodes)
    cause = (
        msg("site_takeover.cause_switchover", "site switchover")
        if planned
        else msg("site_takeover.cause_takeover", "site takeover")
    )
    sources = {
        name: choose_recovery_node(group, site_nodes, local, local_is_usable=name not in unusable_groups)
        for name, group in groups.items()
        if not keeps_records
    }
    generation = NewGeneration(keeps_records=keeps_records, behind=machine.generations_behind)
    advance_generation(state, cause, generation, sources)
    for obj in state.objects:
        if obj.HasField("node"):
            _adjust_role_for_new_primary_site(obj.node.spec, primary_site)
        elif obj.HasField("cluster"):
            obj.cluster.status.home, obj.cluster.status.behind = primary_site, 0
    return state


def _resume_groups(state: store_pb2.Snapshot, groups: Mapping[str, Group], site_nodes: Collection[str]) -> None:
    """Let the groups that were stopped for the move start again."""
    for obj in state.objects:
        if not obj.HasField("group"):
            continue
        status = obj.group.status
        status.destination, status.destination_until = "", 0
        if status.starts_at:
            status.starts_at, status.assignment.stopped = 0, False
            if node := _manual_start_node(groups[obj.group.metadata.name], site_nodes):
                status.destination, status.destination_until = node, now().seconds + START_TIMEOUT_SECONDS


def _manual_start_node(group: Group, site_nodes: Collection[str]) -> str:
    """Return the node on which to start a group that placement would leave to an operator, or "" for any other group.

    These are paused groups, and groups without a node at the new site that takes over automatically.
    """
    complete = [node for node in group.nodes_by_priority if node in site_nodes and is_in_sync(group, node)]
    automatic = any(candidate.node in complete and candidate.takeover is not False for candidate in group.candidates)
    if group.farm or group.owner or (automatic and not group.record.paused):
        return ""
    return complete[0] if complete else group.assignment.current_or_last_node


def _adjust_role_for_new_primary_site(node: objects_pb2.NodeSpec, primary_site: str) -> None:
    """Adjust a node's role for the new primary site: its log replicas vote, and the stores at other sites only
    replicate.
    """
    is_primary = node.site == primary_site
    if is_primary and node.copies and node.role == objects_pb2.NodeSpec.Observer:
        node.role = objects_pb2.NodeSpec.Voter
    node.copies = not is_primary and (node.copies or node.role != objects_pb2.NodeSpec.Observer)
