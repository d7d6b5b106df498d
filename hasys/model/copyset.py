"""Which copies of a group's directories have every confirmed change, and who may change that.

One record for each group, kept in its status beside the assignment: *the set*. A copy's *life* ends with a reboot, an
unmount or a write-back error; a copy is *whole* while its life is the one that the set names. Every change raises the
generation, and is refused to who knew an older one: so a late request does no harm, and an unknown outcome is settled
by asking for another change, never by reading.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import TypeAlias

from hasys.model.errors import Refused

OFFLINE_GENERATION_STEP = 64
"""By this much a decision without the store outruns what the store may still carry out from before."""
SITE_GENERATION_STEP = 1 << 20
"""The same when another site takes over: the first one may have gone on for days."""
SUPERSEDE_GENERATION_STEP = 16
"""By this much the generation grows when one of two copies was left behind: what that one decided alone is over."""


@dataclass(frozen=True, slots=True)
class CopySet:
    """What is recorded of one group's directories."""

    members: Mapping[str, str] = field(default_factory=dict)
    """The nodes whose copies have every confirmed change, with their lives. Empty: nobody knows yet."""
    writer: str = ""
    """The node that began last."""
    epoch: int = 0
    """Of the group when it did."""
    begun: int = 0
    """The generation that this made: another one than a writer's own means that its time is over."""
    generation: int = 0
    line: str = ""
    """New whenever the one who begins may lack what others have: their copies are then set aside before they join."""
    permitted: str = ""
    """A node that may begin although its copy is not whole: no whole one was heard, or an operator wants it so."""
    lossy: bool = False
    """A whole copy may exist that was not heard when that was permitted."""
    kept: bool = False
    """Two nodes without a witness: the writer may change the set in its own notes alone, also when the store cannot be
    reached. So nobody else begins before it gave the set back."""

    def in_sync_nodes(self, incarnations: Mapping[str, str]) -> frozenset[str]:
        """Of the nodes that are heard, with the lives of their copies: who has everything. The group starts there."""
        return frozenset(
            node for node, incarnation in self.members.items() if incarnation and incarnations.get(node) == incarnation
        )

    def can_serve(self, node: str, incarnation: str) -> bool:
        """May the group start there?"""
        return node in self.members and node in (*self.in_sync_nodes({node: incarnation}), self.permitted)

    def is_chosen(self, node: str) -> bool:
        """Return whether a user has declared that the replica on this node counts, whatever its state."""
        return self.permitted == node and self.members == {node: ""}

    def permit_primary(self, node: str, incarnations: Mapping[str, str]) -> CopySet:
        """Let a member begin that is not whole. Only when no whole copy was heard for one failover bound."""
        if node not in self.members:
            raise Refused(f"the copy on {node} lacks confirmed changes: {_join_names(self.members)} have them")
        any_unreachable = any(other not in incarnations for other in self.members if other != node)
        return replace(self, permitted=node, lossy=any_unreachable, generation=self.generation + 1)

    def give_back(self, metadata: Notes | None) -> GiveBack:
        """What its writer says when it writes no more. ``metadata``: of its copy; older ones say that it never confirmed
        anything since it began."""
        stored = metadata.copies if metadata is not None else self
        return GiveBack(stored if stored.writer == self.writer and stored.begun >= self.begun else self)

    def force_primary(self, node: str, generation_step: int = 1) -> CopySet:
        """An operator's word: the copy on ``node`` counts from now on, whatever it lacks. ``generation_step``: others may have
        gone on, of which nobody here has heard."""
        generation = self.generation + generation_step
        return replace(self, members={node: ""}, permitted=node, lossy=True, kept=False, generation=generation)


@dataclass(frozen=True, slots=True)
class Notes:
    """What a copy knows of itself; it stands on the copy's own file system. Without notes there is no copy."""

    identity: str = ""
    """Of the directories that this is a copy of."""
    copies: CopySet = field(default_factory=CopySet)
    """The set as this copy last heard it."""
    line: str = ""
    """Of the history that this copy is a part of: that of the set, except during a join."""
    floor: int = 0
    """It serves no writer that knows an older generation."""
    joining: bool = False
    """It is a mixture of old and new: good for nobody until the join is over."""
    since: int = 0
    """The generation of the store's record from which ``copies`` was decided without the store; 0: the store did."""
    until: int = 0
    """A copy that is behind is as the writer's was at this time, in nanoseconds since 1970; 0: it never was."""
    clock: str = ""
    """The node whose time that is."""
    modified: bool = False
    """Another program changed files while hasys did not protect them. The replica serves only if a user says so."""
    released: bool = False
    """The group was deleted or the node left it, so the directories have been ordinary ones since."""

    def newest_set(self, record: CopySet) -> CopySet:
        """The set as this copy or the store knows it. What was decided without the store is over once that went on: of
        two nodes that went on apart from each other, the one whose report came first counts."""
        superseded = self.since and record.generation >= self.since + SUPERSEDE_GENERATION_STEP
        return self.copies if self.copies.generation > record.generation and not superseded else record

    def is_in_sync(self, node: str, incarnation: str, record: CopySet) -> bool:
        """May the group start from this copy without asking anybody?"""
        return node in self.newest_set(record).in_sync_nodes({node: incarnation}) and not self.joining


@dataclass(frozen=True, slots=True)
class Begin:
    """The group was assigned to the node, and its guard permits the start: it writes from now on.

    The store accepts this only from who has the assignment; all other changes also after it went elsewhere, so that an
    orderly stop can still lose a copy.
    """

    life: str
    line: str
    """Drawn at random, and used when this copy may lack something."""
    on_oath: bool = False
    """An operator swore that the others are dead."""
    keeps: bool = False
    """See :attr:`CopySet.kept`."""
    won: bool = False
    """The disk that decides between two nodes gave the group to this one: the other one confirmed nothing alone."""


@dataclass(frozen=True, slots=True)
class Add:
    """The copy there has everything."""

    node: str
    life: str


@dataclass(frozen=True, slots=True)
class Drop:
    """Nothing will be waited for from these copies. Who is not in the set does not matter."""

    nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Settle:
    """Only the generation grows: whatever was asked before and not answered can do nothing any more."""

    above: int = 0
    """It is to be greater than this one, too."""


@dataclass(frozen=True, slots=True)
class Report:
    """What was decided without the store, by who had the right to go on alone, and noted on its disk."""

    copies: CopySet
    since: int
    """``begun`` of the record that it went on from: if somebody else began since then, two histories met."""


@dataclass(frozen=True, slots=True)
class GiveBack:
    """The node writes no more, and goes on alone no more: another one may begin. See :attr:`CopySet.kept`."""

    copies: CopySet
    """The last that it decided, or that it knows of."""


Change: TypeAlias = Begin | Add | Drop | Settle | Report | GiveBack


def apply_change(
    record: CopySet, change: Change, node: str, epoch: int, generation: int, assigned: str | None = None
) -> CopySet:
    """The record after a change that ``node``, with the group since ``epoch``, asks for. Raises ``Refused``.

    ``assigned``: where the group is, if each of two nodes may have gone on without the other: that one's word counts.
    """
    if isinstance(change, Report):
        return _apply_report(record, change, node, assigned)
    if isinstance(change, GiveBack):
        return _apply_give_back(record, change, node)
    if generation != record.generation:
        raise Refused(f"the set of copies has changed: generation {record.generation}, not {generation}")
    if isinstance(change, Begin):
        updated = _apply_begin(record, change, node, epoch)
    elif (record.writer, record.epoch) != (node, epoch):
        raise Refused(f"{node} does not write since epoch {epoch}: {record.writer or 'nobody'} does")
    else:
        updated = replace(record, members=_members_after(record, change, node))
    above = change.above if isinstance(change, Settle) else 0
    return replace(updated, generation=max(record.generation, above) + 1)


def apply_offline(record: CopySet, change: Change, node: str, epoch: int) -> CopySet:
    """The same, decided by ``node`` itself, which has the right to go on without the store. Raises ``Refused``.

    It stands in the node's own notes before anything is confirmed under it, and is reported once the store is back.
    """
    if isinstance(change, Add | Report | GiveBack):
        raise Refused("only the store adds a copy")
    if isinstance(change, Begin):
        if not (change.on_oath or change.won) and not (record.kept and record.writer == node):
            raise Refused(f"{node} did not write last: it may begin when both nodes see each other")
        if node in record.members and not record.in_sync_nodes(
            {node: change.life}
        ):  # it was rebooted: no other copy is heard
            record = replace(record, permitted=node, lossy=len(record.members) > 1)
    updated = apply_change(record, change, node, epoch, record.generation)
    generation = record.generation + OFFLINE_GENERATION_STEP
    return replace(updated, generation=generation, begun=generation if isinstance(change, Begin) else updated.begun)


def initial_set(metadata: Mapping[str, Notes | None], first: str = "") -> CopySet:
    """The set of a group whose store knows none, from the notes of *all* its nodes; None: there is no copy yet.

    ``first`` names the replica to begin with (spec.firstCopy). It counts where no replica has notes, and where the
    notes are those of a group that was deleted.
    """
    recorded = {node: meta for node, meta in metadata.items() if meta is not None and meta.copies.generation}
    if not recorded:
        if first not in metadata:
            raise Refused("nobody said which copy is the first: name it (spec.firstCopy)")
        return CopySet({first: ""}, generation=1, permitted=first)
    newest_generation = max(meta.copies.generation for meta in recorded.values())
    newest_sets = [meta.copies for meta in recorded.values() if meta.copies.generation == newest_generation]
    highest_generation = max(newest_generation, *(meta.floor for meta in recorded.values()))
    deleted = any(meta.released and node in newest_sets[0].members for node, meta in recorded.items())
    if deleted and (chosen := _first_after_deletion(metadata, newest_sets[0], first)):
        return CopySet({chosen: ""}, generation=highest_generation + 1, permitted=chosen)
    offline_since = max(meta.since for meta in recorded.values() if meta.copies.generation == newest_generation)
    other_sets = [meta.copies for meta in recorded.values() if meta.copies.begun != newest_sets[0].begun]
    diverged = offline_since and any(
        copies.generation >= offline_since + SUPERSEDE_GENERATION_STEP for copies in other_sets
    )
    if diverged or len({(copies.line, copies.begun) for copies in newest_sets}) > 1:
        raise Refused(f"{_join_names(recorded)} went on apart from each other: say whose copy counts")
    return replace(newest_sets[0], generation=highest_generation + 1, permitted="", lossy=False, kept=False)


def _first_after_deletion(metadata: Mapping[str, Notes | None], last: CopySet, first: str) -> str:
    """Choose the replica for a group that is created again, or return "" if its last set is still valid."""
    modified = {node: meta for node, meta in metadata.items() if meta is not None and meta.modified}
    if not first:
        if modified.keys() - {last.writer}:
            raise Refused(
                f"the files on {_join_names(modified)} changed after the group was deleted: "
                f"say whose count, as in spec.firstCopy: {min(modified)}"
            )
        return last.writer if modified else ""
    if first not in metadata:
        raise Refused(f"spec.firstCopy names {first}, which has not reported a replica")
    if metadata[first] is not None and first not in last.members and first not in modified:
        # The field is probably left over from the day when the group was first created.
        raise Refused(
            f"spec.firstCopy names {first}, but only {_join_names(last.members)} had all changes when the group was "
            "deleted: change or remove that field"
        )
    if modified and first not in modified:
        raise Refused(
            f"spec.firstCopy names {first}, but only the files on {_join_names(modified)} changed after the group was "
            f"deleted: change that field, or use the older files with 'hasys failover --force --accept-loss'"
        )
    return first


def resolve_divergence(record: CopySet, metadata: Iterable[Notes]) -> CopySet:
    """The same for two nodes of which each may go on without the other. To be asked while nobody writes, and only when
    all notes were heard: if both went on, that of the last writer counts, and the other one's files are set aside."""
    newer = [meta.copies for meta in metadata if meta.since and meta.newest_set(record) is meta.copies]
    if not newer or not record.members or record.permitted:
        return record
    chosen = max(newer, key=lambda copies: (_is_same_primary(record, copies), copies.generation))
    return replace(chosen, generation=max(copies.generation for copies in newer) + 1 + OFFLINE_GENERATION_STEP)


def merge_offline_changes(record: CopySet, metadata: Iterable[Notes]) -> CopySet:
    """The record, or a newer one from the notes of a copy: its writer went on alone, and died before it could report.

    To be asked before a group starts anywhere. While the right to go on alone may still be with a node, nobody else
    starts before that node's notes were heard. Raises ``Refused`` when two histories met.
    """
    newest = max((meta.copies for meta in metadata), key=lambda copies: copies.generation, default=record)
    if newest.generation <= record.generation or not record.members or record.permitted:
        return record  # permitted: somebody has decided already without those notes
    if not _is_same_primary(record, newest) and record.begun > newest.begun - OFFLINE_GENERATION_STEP:
        raise Refused(f"{record.writer} began to write while {newest.writer} went on alone: say whose copy counts")
    return replace(newest, generation=newest.generation + 1)


def _is_same_primary(record: CopySet, decided: CopySet) -> bool:
    """Is it the same writer? Then the store at most carried out late what that asked for before it was alone."""
    return (record.writer, record.epoch) == (decided.writer, decided.epoch)


def _apply_begin(record: CopySet, begin: Begin, node: str, epoch: int) -> CopySet:
    if not record.members:
        raise Refused("it is not known yet which copies have everything")
    if record.kept and record.writer != node and not (begin.on_oath or begin.won):
        raise Refused(f"{record.writer} may have gone on alone: nobody else writes before it is heard")
    if not record.can_serve(node, begin.life):
        raise Refused(f"the copy on {node} may lack confirmed changes: {_join_names(record.members)} had all of them")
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


def _members_after(record: CopySet, change: Add | Drop | Settle, node: str) -> Mapping[str, str]:
    match change:
        case Add(other, incarnation):
            return {**record.members, other: incarnation}
        case Drop(nodes):
            if node in nodes:
                raise Refused(f"{node} writes: it cannot leave the set")
            return {name: incarnation for name, incarnation in record.members.items() if name not in nodes}
        case Settle():
            return record.members


def _apply_report(record: CopySet, report: Report, node: str, assigned: str | None) -> CopySet:
    decided = report.copies
    if decided.writer != node:
        raise Refused(f"{decided.writer} decided this, not {node}")
    if assigned not in (None, node):
        raise Refused(f"{assigned or 'nobody'} has the group now: what {node} wrote alone is set aside")
    if not _is_same_primary(record, decided) and record.begun != report.since:
        raise Refused(f"{record.writer} began to write while {node} went on alone: say whose copy counts")
    if _is_same_primary(record, decided) and decided.generation <= record.generation:
        raise Refused(f"the set of copies is newer: generation {record.generation}, not {decided.generation}")
    return replace(decided, generation=max(decided.generation, record.generation) + 1)


def _apply_give_back(record: CopySet, change: GiveBack, node: str) -> CopySet:
    last = change.copies
    if not record.kept or {record.writer, last.writer} != {node} or last.begun < record.begun:
        raise Refused(f"{node} has nothing to give back")  # or it has begun again since it asked
    newest = last if last.generation > record.generation else record
    return replace(newest, generation=newest.generation + 1, kept=False)


def _join_names(nodes: Mapping[str, object]) -> str:
    return ", ".join(sorted(nodes)) or "nobody"
