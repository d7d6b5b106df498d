"""The in-sync set of a group's replicated directories, and the rules for changing it.

The *in-sync set* names the replicas that have every acknowledged change. Each group has one such record, stored in its
status next to the assignment. A replica's *incarnation* (``life``) ends with a reboot, an unmount or a write-back
error. A replica is *in sync* as long as its incarnation is the one that the set names.

Every change increments the generation, and a request based on an older generation is refused. A delayed request is
therefore harmless. A caller that does not know the outcome of a request settles it by requesting another change, never
by reading the record.

The names of the dataclasses and their fields are written to disk, sent to the directory worker and matched to protobuf
fields. They must not change.
"""

from collections.abc import Iterable, Mapping
from dataclasses import field, replace

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.value_class import value_class

NO_TIMELINE = "own"
"""The timeline in the name of a backup directory whose files were never part of a replica."""
OFFLINE_GENERATION_STEP = 64
"""The generation increment of a change made without the store.

It outruns earlier requests that the store may still apply.
"""
SITE_GENERATION_STEP = 1 << 20
"""The generation increment of a site takeover. The previous site may have kept running for days."""
SURVIVOR_GENERATION_STEP = 1 << 16
"""The generation increment when a survivor continues alone. It outruns what the other nodes changed without it."""
SUPERSEDE_GENERATION_STEP = 16
"""The generation increment when one of two replicas was left behind.

It voids the changes that replica made on its own.
"""
RESYNCING = "it is brought up to date"
"""The value of ``OtherCopy.why`` during a resync that has no errors. It is stored and compared, so it never changes."""
_NONE = msg("in_sync_set.no_node", "none")


@value_class
class CopySet:
    """The in-sync set of one group's directories."""

    members: Mapping[str, str] = field(default_factory=dict)
    """The incarnation of each replica that has every acknowledged change, by node. Empty if this is not known yet."""
    writer: str = ""
    """The primary, which is the node that most recently began to write."""
    epoch: int = 0
    """The group's epoch when the primary began to write."""
    begun: int = 0
    """The generation at which the primary began. A primary that sees a value other than its own has been superseded."""
    generation: int = 0
    line: str = ""
    """The timeline. It changes whenever a new primary may lack data that other replicas have.

    Those replicas then quarantine their data before they resync.
    """
    permitted: str = ""
    """A node that may become primary although its replica is not in sync.

    This happens if no in-sync replica was reachable, or if an operator forced it.
    """
    lossy: bool = False
    """Whether an in-sync replica may exist that was unreachable when ``permitted`` was set."""
    kept: bool = False
    """Whether the primary owns the set, as it does in a two-node cluster without a witness.

    The primary may then change the set in its own metadata alone, even while the store is unreachable. No other node
    may become primary until the owner has returned the set with :class:`GiveBack`.
    """

    def in_sync_nodes(self, incarnations: Mapping[str, str]) -> frozenset[str]:
        """Return the nodes whose replicas are in sync, which are the nodes where the group can start.

        ``incarnations`` maps each reachable node to the current incarnation of its replica.
        """
        return frozenset(
            node for node, incarnation in self.members.items() if incarnation and incarnations.get(node) == incarnation
        )

    def can_serve(self, node: str, incarnation: str) -> bool:
        """Return whether the group may start on ``node``, whose replica has this incarnation."""
        return node in self.members and node in (*self.in_sync_nodes({node: incarnation}), self.permitted)

    def is_forced_by_user(self, node: str) -> bool:
        """Return whether a user has declared that the replica on this node counts, whatever its state."""
        return self.permitted == node and self.members == {node: ""}

    def permit_out_of_sync_primary(self, node: str, incarnations: Mapping[str, str]) -> CopySet:
        """Return a record that allows a member to become primary although it is not in sync.

        Call this only after no in-sync replica has been reachable for one failover bound.
        """
        if node not in self.members:
            raise Refused(
                msg(
                    "in_sync_set.replica_lacks_writes",
                    "the replica on {node} lacks acknowledged writes (in sync: {names})",
                    node=node,
                    names=_join_names(self.members),
                )
            )
        any_unreachable = any(other not in incarnations for other in self.members if other != node)
        return replace(self, permitted=node, lossy=any_unreachable, generation=self.generation + 1)

    def build_give_back_request(self, metadata: ReplicaMetadata | None) -> GiveBack:
        """Return the request with which a primary that has stopped writing gives up ownership of the in-sync set.

        ``metadata`` belongs to the primary's replica. If it is older than this record, the primary has not acknowledged
        anything since it began.
        """
        stored = metadata.copies if metadata is not None else self
        return GiveBack(stored if stored.writer == self.writer and stored.begun >= self.begun else self)

    def force_primary(self, node: str, generation_step: int = 1) -> CopySet:
        """Return a record in which, by an operator's decision, the replica on ``node`` is authoritative.

        The replica may lack changes. Pass a large ``generation_step`` if other nodes may have advanced the generation
        without this cluster's knowledge.
        """
        generation = self.generation + generation_step
        return replace(self, members={node: ""}, permitted=node, lossy=True, kept=False, generation=generation)


@value_class
class ReplicaMetadata:
    """The metadata of a replica, stored on the replica's own file system. Without metadata there is no replica."""

    WIRE_NAME = "Notes"

    identity: str = ""
    """The identity of the directories that are replicated."""
    copies: CopySet = field(default_factory=CopySet)
    """The in-sync set as this replica last saw it."""
    line: str = ""
    """The timeline of this replica's data. It equals the timeline of the in-sync set, except during a resync."""
    floor: int = 0
    """The minimum generation. The replica refuses a primary with an older generation."""
    joining: bool = False
    """Whether a resync is incomplete. The replica is inconsistent and unusable until the resync finishes."""
    since: int = 0
    """The generation of the store's record from which ``copies`` was derived without the store. 0 if the store decided
    it.
    """
    until: int = 0
    """For an asynchronous replica, the time at which the primary had the same data.

    It is in nanoseconds since 1970, or 0 if the primary never had the same data.
    """
    clock: str = ""
    """The node whose clock ``until`` refers to."""
    modified: bool = False
    """Whether another program changed files while hasys did not protect them.

    Only a user can then let the replica serve.
    """
    released: bool = False
    """Whether the group was deleted or the node left it, so that the directories have been ordinary ones since."""
    former_line: str = ""
    """The timeline that the replica left because of changes by other programs, if its log has records for them all."""
    added_empty: tuple[str, ...] = ()
    """The directories that were empty here when they were added, until a resync has filled them."""
    dropped: Mapping[str, int] = field(default_factory=dict, metadata={"omit_empty": True})
    """For a primary, the Unix time since which it has acknowledged writes without each former member.

    0 stands for a member that lacks only final writes, which no client has seen.
    """

    def list_drops(self, new: CopySet, time: int) -> dict[str, int]:
        """Return ``dropped`` for a primary that stores the set ``new`` at this time."""
        earlier = self.dropped if self.copies.writer == new.writer else {}
        return {node: earlier.get(node) or time for node in (*self.copies.members, *earlier) if node not in new.members}

    def newest_in_sync_set(self, record: CopySet) -> CopySet:
        """Return the newer of this replica's in-sync set and the store's ``record``.

        A set decided without the store is void once the store's record has superseded it. If two nodes diverged, the
        node that reported first wins.
        """
        superseded = self.since and record.generation >= self.since + SUPERSEDE_GENERATION_STEP
        return self.copies if self.copies.generation > record.generation and not superseded else record

    def has_unreported_primary_role(self, node: str, record: CopySet) -> bool:
        """Return whether this replica, on ``node``, has been the primary since the store's ``record`` was written."""
        is_unreported = bool(self.since) and self.newest_in_sync_set(record) is self.copies
        return is_unreported and self.copies.writer == node and not self.joining

    def has_continued_without(self, node: str, other: str) -> bool:
        """Return whether this replica, on ``node``, was last the primary of a two-node cluster without ``other``."""
        copies = self.copies
        return copies.kept and copies.writer == node and other not in copies.members and not self.joining

    def has_served_without(self, node: str, primary: CopySet) -> bool:
        """Return whether this replica, on ``node``, has been the primary without the writer of the set ``primary``."""
        copies = self.copies
        was_alone = copies.writer == node and primary.writer not in copies.members and not self.joining
        # Otherwise, the primary has got all writes from another member.
        had_only_replica = len(copies.members) == 1 and bool(self.dropped.get(primary.writer))
        return was_alone and (copies.kept or had_only_replica or self.line != primary.line)

    def has_final_writes(self, record: CopySet) -> bool:
        """Return whether this replica of the primary in ``record`` was stopped without a right, and then flushed.

        It then has everything that this primary has written, also after a reboot, and more than the other members.
        """
        copies = self.copies
        is_same_primary = (copies.writer, copies.begun, self.line) == (record.writer, record.begun, record.line)
        is_noted = copies.members.keys() == {copies.writer} and copies.permitted == copies.writer
        return is_same_primary and is_noted and not (self.joining or self.modified)

    def is_in_sync(self, node: str, incarnation: str, record: CopySet) -> bool:
        """Return whether the group may start from this replica without consulting another node."""
        return node in self.newest_in_sync_set(record).in_sync_nodes({node: incarnation}) and not self.joining


@value_class
class Begin:
    """A request to become the primary, made once the group is assigned to the node and its guard permits the start.

    The store accepts this request only from the assigned node. It accepts the other changes even after the group has
    been reassigned, so that a primary can still drop a replica during a graceful stop.
    """

    life: str
    line: str
    """A random timeline identifier, used if this replica may lack changes."""
    on_oath: bool = False
    """Whether the node runs under a quorum override, with which an operator declared the other nodes dead."""
    keeps: bool = False
    """Whether the new primary owns the set. See :attr:`CopySet.kept`."""
    won: bool = False
    """Whether this node took over under ``gateway`` or ``arbiter``, so that the other acknowledged nothing alone."""


@value_class
class Add:
    """A request to add a replica that has all changes to the in-sync set."""

    node: str
    life: str


@value_class
class Drop:
    """A request to remove replicas from the in-sync set, so that writes stop waiting for them.

    Non-members are ignored.
    """

    nodes: tuple[str, ...]


@value_class
class Settle:
    """A request that only increments the in-sync set's generation, to invalidate all earlier unanswered requests."""

    above: int = 0
    """The new generation must also exceed this value."""


@value_class
class Report:
    """A report of an in-sync set that the primary decided without the store and saved on its own disk.

    Only a node that had the right to continue without quorum sends this report.
    """

    copies: CopySet
    since: int
    """The ``begun`` value of the record that the node started from.

    If another node has begun since, the replicas diverged.
    """


@value_class
class GiveBack:
    """A request to give up ownership of the in-sync set, so that another node may become primary.

    The node has stopped writing and no longer continues without quorum. See :attr:`CopySet.kept`.
    """

    copies: CopySet
    """The last in-sync set that the node decided or learned of."""


type Change = Begin | Add | Drop | Settle | Report | GiveBack


def apply_change(
    record: CopySet, change: Change, node: str, epoch: int, generation: int, assigned: str | None = None
) -> CopySet:
    """Return the in-sync set after a change requested by ``node``, which has held the group since ``epoch``.

    Pass the node that currently has the group as ``assigned`` if each of two nodes may have continued without the
    other. Only that node's report is then accepted. Raise ``Refused`` if the change is not allowed.
    """
    if isinstance(change, Report):
        return _apply_reported_set(record, change, node, assigned)
    if isinstance(change, GiveBack):
        return _apply_give_back(record, change, node)
    if isinstance(change, Begin) and record.permitted and not record.can_serve(node, change.life):
        raise Refused(  # That choice has also changed the generation, which would explain nothing.
            msg(
                "in_sync_set.other_replica_chosen",
                "the replica on {node} may be older than the one on {chosen}, which starts instead",
                node=node,
                chosen=record.permitted,
            )
        )
    if generation != record.generation:
        raise Refused(
            msg(
                "in_sync_set.changed",
                "the in-sync set has changed: its generation is {generation}, not {expected}",
                generation=record.generation,
                expected=generation,
            )
        )
    if isinstance(change, Begin):
        updated = _apply_become_primary(record, change, node, epoch)
    elif (record.writer, record.epoch) != (node, epoch):
        raise Refused(
            msg(
                "in_sync_set.not_primary",
                "{node} is not the primary as of epoch {epoch} (primary: {primary})",
                node=node,
                epoch=epoch,
                primary=record.writer or _NONE,
            )
        )
    else:
        updated = replace(record, members=_members_after_change(record, change, node))
    above = change.above if isinstance(change, Settle) else 0
    return replace(updated, generation=max(record.generation, above) + 1)


def apply_change_without_store(record: CopySet, change: Change, node: str, epoch: int) -> CopySet:
    """Apply a change on behalf of ``node``, which has the right to continue without the store.

    The caller saves the result in its replica metadata before it acknowledges any write under it, and reports the
    result once the store is reachable again. Raise ``Refused`` if the change is not allowed.
    """
    if isinstance(change, Add | Report | GiveBack):
        raise Refused(msg("in_sync_set.add_needs_store", "only the store can add a replica to the in-sync set"))
    if isinstance(change, Begin):
        if not (change.on_oath or change.won) and not (record.kept and record.writer == node):
            raise Refused(
                msg(
                    "in_sync_set.not_last_primary",
                    t"{node} was not the last primary; start or reconnect the other node, or make sure that it is "
                    t"powered off and run 'hasys recover' on {node}",
                )
            )
        # rebooted, and no other replica is reachable
        if node in record.members and not record.in_sync_nodes({node: change.life}):
            record = replace(record, permitted=node, lossy=len(record.members) > 1)
    updated = apply_change(record, change, node, epoch, record.generation)
    generation = record.generation + OFFLINE_GENERATION_STEP
    return replace(updated, generation=generation, begun=generation if isinstance(change, Begin) else updated.begun)


def initial_set(metadata: Mapping[str, ReplicaMetadata | None], first: str = "") -> CopySet:
    """Derive the in-sync set of a group for which the store has no record.

    ``metadata`` must cover *all* nodes of the group, with None for a node that has no replica yet. ``first`` names the
    replica to begin with (``spec.initialPrimary``). It applies if no replica has metadata, or if that belongs to a
    group that was deleted.
    """
    recorded = {node: meta for node, meta in metadata.items() if meta is not None and meta.copies.generation}
    if not recorded:
        if first not in metadata:
            raise Refused(msg("in_sync_set.no_first_copy", "no initial replica is specified; set spec.initialPrimary"))
        return CopySet({first: ""}, generation=1, permitted=first)
    newest_generation = max(meta.copies.generation for meta in recorded.values())
    newest_sets = [meta.copies for meta in recorded.values() if meta.copies.generation == newest_generation]
    highest_generation = max(newest_generation, *(meta.floor for meta in recorded.values()))
    deleted = any(meta.released and node in newest_sets[0].members for node, meta in recorded.items())
    if deleted and (chosen := _choose_replica_after_recreation(metadata, newest_sets[0], first)):
        return CopySet({chosen: ""}, generation=highest_generation + 1, permitted=chosen)
    offline_since = max(meta.since for meta in recorded.values() if meta.copies.generation == newest_generation)
    other_sets = [meta.copies for meta in recorded.values() if meta.copies.begun != newest_sets[0].begun]
    diverged = offline_since and any(
        copies.generation >= offline_since + SUPERSEDE_GENERATION_STEP for copies in other_sets
    )
    if diverged or len({(copies.line, copies.begun) for copies in newest_sets}) > 1:
        raise Refused(
            msg(
                "in_sync_set.diverged",
                "the replicas on {names} have diverged; choose which one to keep",
                names=_join_names(recorded),
            )
        )
    return replace(newest_sets[0], generation=highest_generation + 1, permitted="", lossy=False, kept=False)


def _choose_replica_after_recreation(metadata: Mapping[str, ReplicaMetadata | None], last: CopySet, first: str) -> str:
    """Choose the authoritative replica for a recreated group, or return "" if its last in-sync set is still valid."""
    modified = {node: meta for node, meta in metadata.items() if meta is not None and meta.modified}
    if not first:
        if modified.keys() - {last.writer}:
            raise Refused(
                msg(
                    "in_sync_set.modified_after_deletion",
                    "the files on {names} changed after the group was deleted; choose which to keep, for "
                    "example with spec.initialPrimary: {node}",
                    names=_join_names(modified),
                    node=min(modified),
                )
            )
        return last.writer if modified else ""
    if first not in metadata:
        raise Refused(
            msg(
                "in_sync_set.first_copy_unreported",
                "spec.initialPrimary names {node}, which has not reported a replica",
                node=first,
            )
        )
    if metadata[first] is not None and first not in last.members and first not in modified:
        # The field is probably left over from when the group was first created.
        raise Refused(
            msg(
                "in_sync_set.first_copy_outdated",
                "spec.initialPrimary names {node}, but only {names} had all changes when the group was deleted; "
                "change or remove that field",
                node=first,
                names=_join_names(last.members),
            )
        )
    if modified and first not in modified:
        raise Refused(
            msg(
                "in_sync_set.first_copy_unmodified",
                "spec.initialPrimary names {node}, but only the files on {names} changed after the group was "
                "deleted; change that field, or use the older files with 'hasys failover --force --accept-loss'",
                node=first,
                names=_join_names(modified),
            )
        )
    return first


def resolve_divergence(record: CopySet, metadata: Iterable[ReplicaMetadata]) -> CopySet:
    """Return the current in-sync set for two nodes of which each may continue without the other.

    This is the counterpart of :func:`merge_offline_changes`. Call it only while no node writes and the metadata of all
    replicas is available. If both nodes continued, the set of the primary in ``record`` wins, and the other node's
    files are quarantined. A permit that the leader issued without that metadata is withdrawn, but not a user's choice.
    """
    newer = [meta.copies for meta in metadata if meta.since and meta.newest_in_sync_set(record) is meta.copies]
    if not newer or not record.members or record.is_forced_by_user(record.permitted):
        return record
    chosen = max(newer, key=lambda copies: (_is_same_primary(record, copies), copies.generation))
    return replace(chosen, generation=max(copies.generation for copies in newer) + 1 + OFFLINE_GENERATION_STEP)


def merge_offline_changes(record: CopySet, metadata: Iterable[ReplicaMetadata]) -> CopySet:
    """Return the store's in-sync set, or a newer one found in the metadata of a replica.

    A newer set exists if a primary continued without the store and died before it could report. Call this before a
    group starts on any node. While a node may still have the right to continue without quorum, no other node may start
    until that node's metadata is available. Raise ``Refused`` if the replicas have diverged.
    """
    newest = max((meta.copies for meta in metadata), key=lambda copies: copies.generation, default=record)
    if newest.generation <= record.generation or not record.members or record.permitted:
        return record  # permitted: a decision was already made without this metadata
    if not _is_same_primary(record, newest) and record.begun > newest.begun - OFFLINE_GENERATION_STEP:
        raise Refused(
            msg(
                "in_sync_set.two_primaries",
                "{primary} became primary while {node} continued without quorum; choose which replica to keep",
                primary=record.writer,
                node=newest.writer,
            )
        )
    return replace(newest, generation=newest.generation + 1)


def _is_same_primary(record: CopySet, decided: CopySet) -> bool:
    """Return whether both sets have the same primary and epoch.

    If so, the store can at most have applied delayed requests that the primary sent before it lost contact.
    """
    return (record.writer, record.epoch) == (decided.writer, decided.epoch)


def _apply_become_primary(record: CopySet, begin: Begin, node: str, epoch: int) -> CopySet:
    if not record.members:
        raise Refused(msg("in_sync_set.unknown", "it is not known yet which replicas are in sync"))
    if record.kept and record.writer != node and not (begin.on_oath or begin.won):
        raise Refused(
            msg(
                "in_sync_set.primary_may_have_continued",
                "{node} may have continued without quorum; no other node can become primary until it is reachable",
                node=record.writer,
            )
        )
    if not record.can_serve(node, begin.life):
        raise Refused(
            msg(
                "in_sync_set.replica_may_lack_writes",
                "the replica on {node} may lack acknowledged writes (last in sync: {names})",
                node=node,
                names=_join_names(record.members),
            )
        )
    may_lack_changes = begin.on_oath or (record.lossy and not record.in_sync_nodes({node: begin.life}))
    return replace(
        record,
        members={**record.members, node: begin.life},
        writer=node,
        epoch=epoch,
        begun=record.generation + 1,
        line=begin.line if may_lack_changes or not record.line else record.line,
        permitted="",
        lossy=False,
        kept=begin.keeps,
    )


def _members_after_change(record: CopySet, change: Add | Drop | Settle, node: str) -> Mapping[str, str]:
    match change:
        case Add(other, incarnation):
            return {**record.members, other: incarnation}
        case Drop(nodes):
            if node in nodes:
                raise Refused(
                    msg(
                        "in_sync_set.cannot_drop_primary",
                        t"cannot remove {node} from the in-sync set: it is the primary",
                    )
                )
            return {name: incarnation for name, incarnation in record.members.items() if name not in nodes}
        case Settle():
            return record.members


def _apply_reported_set(record: CopySet, report: Report, node: str, assigned: str | None) -> CopySet:
    decided = report.copies
    if decided.writer != node:
        raise Refused(
            msg(
                "in_sync_set.report_of_other_node",
                "the reported in-sync set was decided by {primary}, not by {node}",
                primary=decided.writer,
                node=node,
            )
        )
    if assigned not in (None, node):
        raise Refused(
            msg(
                "in_sync_set.group_reassigned",
                "the group is no longer assigned to {node} (now: {assigned}); its writes without quorum are "
                "quarantined",
                node=node,
                assigned=assigned or _NONE,
            )
        )
    if not _is_same_primary(record, decided) and record.begun != report.since:
        raise Refused(
            msg(
                "in_sync_set.two_primaries",
                "{primary} became primary while {node} continued without quorum; choose which replica to keep",
                primary=record.writer,
                node=node,
            )
        )
    if _is_same_primary(record, decided) and decided.generation <= record.generation:
        raise Refused(
            msg(
                "in_sync_set.report_outdated",
                "the stored in-sync set is newer: its generation is {generation}, not {reported}",
                generation=record.generation,
                reported=decided.generation,
            )
        )
    return replace(decided, generation=max(decided.generation, record.generation) + 1)


def _apply_give_back(record: CopySet, change: GiveBack, node: str) -> CopySet:
    last = change.copies
    if not record.kept or {record.writer, last.writer} != {node} or last.begun < record.begun:
        raise Refused(
            msg("in_sync_set.nothing_to_return", t"{node} holds no in-sync set to return to the store")
        )  # or it began again after sending the request
    newest = last if last.generation > record.generation else record
    return replace(newest, generation=newest.generation + 1, kept=False)


def _join_names(nodes: Mapping[str, object]) -> str:
    return ", ".join(sorted(nodes)) or _NONE
