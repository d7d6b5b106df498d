"""Rules of the design, taken out: the simulation has to find a history in which that costs something.

A rule is named after what it says. What is put in its place is what one would do without it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

from hasys.config import ALONE_ALLOWED, ARBITER
from hasys.model import copyset
from hasys.model.copyset import CopySet, Notes
from hasys.replication import session
from hasys.replication.agreement import Agreement
from hasys.replication.changes import Id, Written
from hasys.replication.company import Company
from hasys.replication.messages import Checkpoint
from hasys.replication.outside import Answer, Done, Mark
from hasys.replication.peer import Peer, State
from hasys.replication.pieces import Pieces
from hasys.replication.port import Cannot
from hasys.replication.session import Session
from hasys.replication.writer import Writer
from tests.sim.directories.keeping import Kept
from tests.sim.directories.store import Agent, Record
from tests.sim.directories.world import Node

Broken = Callable[[], Any]


def _instead(owner: Any, name: str, value: Any) -> Broken:
    return partial(patch.object, owner, name, value)


def _whole_whatever_its_life(self: CopySet, lives: dict[str, str]) -> frozenset[str]:
    return frozenset(set(self.members) & set(lives))


_begun = copyset._begun


def _begun_by_anybody(record: CopySet, *asked: Any) -> CopySet:
    return _begun(replace(record, kept=False), *asked)


def _needed_members(self: Agreement) -> set[str]:
    return {*self.copies.members} - {self._copy.node}


_answered = Agreement._answered


def _answered_by_reading(self: Agreement, change: Any, answer: Answer) -> None:
    if answer.copies is None:
        self._asked.clear()
    _answered(self, change, answer)


_differ = Company._differ


def _same_as_before(self: Company, peer: Peer) -> Any:
    """Who was in the set when it left is taken as it is."""
    common, records = _differ(self, peer)
    return common, [] if self._agreement.copies.members.get(peer.node) == peer.life else records


def _own_lists(self: Company, peer: Peer) -> Any:
    peer.records = []
    return _differ(self, peer)


def _add_late(self: Kept, records: Any, then: Done) -> None:
    self._later(1.0, lambda: self._write(lambda: None, "add", tuple(records)))
    then()


class _OpenLate:
    """The list is opened only when everything was written back."""

    @staticmethod
    def open(self: Kept, mark: Mark) -> None:
        self.__dict__.setdefault("marks_to_open", {})[mark.name] = mark

    @staticmethod
    def good(self: Kept, name: bytes, then: Done) -> None:
        self.folder.do("open", self.__dict__["marks_to_open"].pop(name))
        self._write(then, "good", name)


@contextmanager
def _lists_opened_late() -> Iterator[None]:
    with patch.object(Kept, "open", _OpenLate.open), patch.object(Kept, "good", _OpenLate.good):
        yield


def _good_from_the_beginning(self: Kept) -> list[Mark]:
    return [one.mark for one in self.folder.now.lists]


def _joined_without_sync(self: Session, message: Checkpoint) -> None:
    if message.joined < 0:
        return _checkpoint(self, message)
    if message.joined == self._unable and self._mixture is not None:
        self._mixture.finish("")
        self._mixture = None
        self._copy.lists.open(message.mark)
        self._synced(message, "")
    return None


_checkpoint = Session._checkpoint
_cannot = Session._cannot


def _go_on_without(self: Session, number: int, records: Any, why: Cannot) -> None:
    if self._mixture is not None:
        _cannot(self, number, records, why)


def _send_read_before(self: Pieces, id: Id, offset: int, fresh: bool = False) -> int:
    """The bytes are read now, and sent with the next ones."""
    late = self.__dict__.setdefault("late", [])
    data = self._objects.read(id, offset, 8)
    late.append(Written(id, offset, data, self._objects.present(id).attributes.mtime or 0))
    if len(late) > 1:
        self._send(late.pop(0))
    return 1


def _unsure(self: Writer, id: Id, offset: int, length: int, answer: Done) -> None:
    self.changed((), answer)


def _flushed_here(self: Writer, number: int, error: str) -> None:
    self.pending.failed(number, error)


def _drop_first(self: Agreement, change: Any) -> None:
    if not self.busy and type(change).__name__ == "Drop":
        members = {name: life for name, life in self.copies.members.items() if name not in change.nodes}
        self.copies = replace(self.copies, members=members)
    _ask(self, change)


_ask = Agreement.ask


def _old_process_lives(self: Node) -> None:
    """Nobody holds a lock."""


def _mark_nothing(self: Record, node: str) -> bool:
    return self.taken in ("", node)


def _settle_nothing(self: Agent, copies: CopySet) -> Answer:
    return Answer(copies)


def _begun_on_the_same_line(record: CopySet, begin: copyset.Begin, *asked: Any) -> CopySet:
    return replace(_begun(record, begin, *asked), line=record.line or begin.line)


_reported = copyset._reported


def _reported_by_anybody(record: CopySet, report: copyset.Report, node: str, _assigned: str) -> CopySet:
    return _reported(record, report, node, None)


def _newest_for_ever(self: Notes, record: CopySet) -> CopySet:
    return self.copies if self.copies.generation > record.generation else record


@contextmanager
def _mixtures_begin() -> Iterator[None]:
    """Whatever the notes say, the store's record counts."""

    def fit(_self: Notes, node: str, life: str, record: CopySet) -> bool:
        return node in record.whole({node: life})

    with patch.object(Notes, "is_fit", fit), patch.object(Agreement, "_newest", lambda _self, known: known):
        yield


APART: dict[str, tuple[str, int, Broken]] = {
    "who goes on alone says so on the disk first": (ARBITER, 23, _instead(Record, "mark", _mark_nothing)),
    "who is left behind hears of it first": (ALONE_ALLOWED, 20, _instead(Agent, "settle", _settle_nothing)),
    "who takes over draws a new line": (ALONE_ALLOWED, 11, _instead(copyset, "_begun", _begun_on_the_same_line)),
    "the word of who has the group counts": (ALONE_ALLOWED, 0, _instead(copyset, "_reported", _reported_by_anybody)),
    "what was decided alone is over once the store went on": (
        ALONE_ALLOWED, 20, _instead(Notes, "newest", _newest_for_ever),
    ),
    "a mixture never begins": (ALONE_ALLOWED, 5, _mixtures_begin),
    "only who has everything overwrites": (ALONE_ALLOWED, 11, _instead(session, "_has_all", lambda *_: True)),
}  # fmt: skip
"""Rules for two nodes of which each may go on without the other: with the policy and a history that shows it."""
RULES: dict[str, Broken] = {
    "a reboot ends a copy's life": _instead(CopySet, "whole", _whole_whatever_its_life),
    "a joiner is needed from its last checkpoint on": _instead(
        Peer, "followed", property(lambda peer: peer.state > State.LAST)
    ),
    "who may have been added is needed": _instead(Agreement, "needed", _needed_members),
    "an unknown outcome is settled by a write": _instead(Agreement, "_answered", _answered_by_reading),
    "a member that comes back has to be equal": _instead(Company, "_differ", _same_as_before),
    "the lists of both sides count": _instead(Company, "_differ", _own_lists),
    "an entry is on the disk before the change": _instead(Kept, "add", _add_late),
    "a new list is opened before the sync": _lists_opened_late,
    "a list is good only after the sync": _instead(Kept, "marks", _good_from_the_beginning),
    "a join ends with a sync": _instead(Session, "_checkpoint", _joined_without_sync),
    "a copy that cannot follow leaves": _instead(Session, "_cannot", _go_on_without),
    "a piece is read and sent in one turn": _instead(Pieces, "_send_piece", _send_read_before),
    "after a failure the present state is sent": _instead(Writer, "unsure", _unsure),
    "fsync is everywhere": _instead(Writer, "flushed", _flushed_here),
    "nothing is confirmed before the store's answer": _instead(Agreement, "ask", _drop_first),
    "one process touches a copy": _instead(Node, "end_process", _old_process_lives),
    "two nodes: nobody begins before the last writer gave the set back": _instead(copyset, "_begun", _begun_by_anybody),
    "two nodes: what was decided alone is told before the next begin": _instead(
        Agreement, "_decided_more", lambda self, known: False
    ),
}
TOLD = {
    "a new list is opened before the sync",
    "two nodes: what was decided alone is told before the next begin",
}
"""Random histories show them rarely: they are told in ``test_directories_holes.py``."""
SEEDS = {
    "who may have been added is needed": 24,
    "an unknown outcome is settled by a write": 18,
    "a member that comes back has to be equal": 10,
    "the lists of both sides count": 2,
    "a list is good only after the sync": 20,
    "a join ends with a sync": 2,
    "a copy that cannot follow leaves": 9,
    "nothing is confirmed before the store's answer": 4,
    "one process touches a copy": 9,
    "two nodes: nobody begins before the last writer gave the set back": 498,
}
"""Where to look first: a history that shows it when this was written."""
