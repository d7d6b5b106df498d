"""What one writer does with a copy that follows: everything in the order in which it comes.

A whole copy that cannot do something stops there, since what comes later must not be done without it; during a join the
writer is told, and sends what is missing.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Protocol, cast, get_args

from hasys.model.copyset import CopySet, Notes
from hasys.replication import disputes
from hasys.replication.behind import Behind
from hasys.replication.changes import Allocated, Change, Changed, Made, Written
from hasys.replication.messages import (
    Agreed,
    Alive,
    Applied,
    Checkpoint,
    Collected,
    Compare,
    Every,
    Flush,
    Flushed,
    Forgotten,
    Gone,
    Good,
    Hello,
    Here,
    Join,
    Known,
    Listed,
    Listing,
    Located,
    Merge,
    Noted,
    Opened,
    Over,
    Ping,
    Round,
    Same,
    Step,
    Still,
    Taken,
    TooOld,
    ToReceiver,
    ToWriter,
    Unable,
    Wanted,
    Whole,
    listed,
)
from hasys.replication.mixture import Found, Mixture
from hasys.replication.outside import Copy, Done, Link, Record
from hasys.replication.port import PIECE, Cannot, Mismatch, NoRoom
from hasys.replication.touching import extents, touched
from hasys.replication.wire import pack
from hasys.replication.work import ALL

_CHANGES = frozenset(get_args(Change))
_TOLD = frozenset((Located, Whole, Written, Changed, Allocated, Every, Gone, Taken))
"""Of what a round consists."""
NO_ROOM = "there is no room for the next round"


class Follower(Protocol):
    """The copy, whichever writer it listens to."""

    copy: Copy
    behind: Behind | None
    kept: Callable[[Sequence[str]], None]

    def counts(self, session: Session) -> bool:
        """Is it the one whose messages are carried out?"""

    def take_over(self, session: Session) -> None:
        """This session is the one that counts."""

    def failed(self, why: str) -> None:
        """The disk failed: what was not written back may be gone."""


class Session:
    """What one writer does with this copy."""

    def __init__(self, receiver: Follower, link: Link) -> None:
        self.link = link
        self._receiver = receiver
        self._behind = receiver.behind
        self._copy = receiver.copy
        self._objects = receiver.copy.objects
        self._found = Found(self._objects)
        self._mixture: Mixture | None = None
        """Only during a join."""
        self._hands: Mixture | None = None
        self._open = True
        self._waits = False
        """Something has to be on the disk before the next message is looked at."""
        self._drains = False
        self._queue: deque[tuple[int, ToReceiver]] = deque()
        self.done = 0
        self.confirmed = 0
        self._unable = 0
        self._writer_has_all = False
        """All that this copy ever confirmed: there is nothing to set aside."""
        self._writer_line = ""
        self._no_room = ""
        """The error of a full disk in this round of a resync. Later failures follow from it, and are reported as it."""
        self._compares = False
        """Whether the writer has started a comparison on this connection."""
        self._disputes: dict[Record, None] = {}
        """The differences that comparisons on this connection have found."""

    # ---- the order of messages ----

    def received(self, number: int, message: ToReceiver) -> None:
        if self._waits or self._queue:
            if type(message) is Ping:
                self.say(Alive())
            else:
                self._queue.append((number, message))
        elif self._open:
            self._do(number, message)

    def is_plain(self) -> bool:
        """Nothing waits, and neither a join nor a round is under way."""
        return self._open and not self._waits and not self._queue and self._mixture is None and not self._collects()

    def _collects(self) -> bool:
        return self._behind is not None and self._behind.collects

    def _wait(self, then: Done | None = None) -> Done:
        """Hold what follows until the answer of the disk; then ``then``."""
        self._waits = True
        return partial(self._go_on, then)

    def _go_on(self, then: Done | None) -> None:
        if not self._open:
            return
        self._waits = False
        if then is not None:
            then()
        if self._drains:
            return  # the disk answered at once
        self._drains = True
        while self._queue and not self._waits and self._open:
            self._do(*self._queue.popleft())
        self._drains = False
        self.confirm()

    def confirm(self) -> None:
        if self.done > self.confirmed and self._open:
            self.confirmed = self.done
            self.say(Applied(), self.done)

    def say(self, message: ToWriter, number: int = 0) -> None:
        self.link.send(pack(message, number))

    def close(self, why: str) -> None:
        if self._open:
            self.link.close(why)
            self.end()

    def end(self) -> None:
        if self._open:
            self._open = False
            self._queue.clear()
            self._found.clear()
            if self._behind is not None and self._receiver.counts(self):
                self._behind.pause()

    # ---- messages ----

    def _do(self, number: int, message: ToReceiver) -> None:
        if type(message) in _TOLD and self._collects():
            self._collect(message)
        elif type(message) in _CHANGES:
            self._apply(number, cast(Change, message))
        else:
            self._obey(number, message)
        if number > self.done:
            if type(message) is Flush and self.confirmed == self.done:
                self.confirmed = number  # its own answer says it
            self.done = number

    def _apply(self, number: int, change: Change) -> None:
        try:
            if self._mixture is not None:
                self._mixture.apply(change)
            else:
                self._objects.apply(change)
            if type(change) is Made:
                self._found.made(change.id)
        except Cannot as e:
            self._cannot(number, touched(change), e)

    def _cannot(self, number: int, records: tuple[Record, ...], why: Cannot) -> None:
        self._unable += 1
        if isinstance(why, NoRoom):
            self._no_room = str(why)
        self.say(Unable(records, self._no_room or str(why)), number)
        if self._mixture is None:
            if isinstance(why, Mismatch):  # no write explains this on an in-sync replica
                for record in records:
                    with suppress(Cannot):
                        self._copy.lists.add((disputes.record_for(self._objects, record.id),), lambda: None)
            self.close(str(why))  # what comes later may need what is missing now
        elif isinstance(why, NoRoom) and (kept := self._mixture.make_room(self._copy.keeper.notes.line)):
            self._receiver.kept(kept)

    def _collect(self, message: ToReceiver) -> None:
        """A part of a round."""
        assert self._behind is not None
        if isinstance(message, Taken):
            held = self._behind.taken(message, self._wait(partial(self._say_good, message.mark.name)))
        else:
            held = self._behind.add(message)
        if not held:
            self.say(Unable((), NO_ROOM))
            self.close(NO_ROOM)

    def _still(self, time: int) -> None:
        notes = self._copy.keeper.notes
        if notes.until:
            self._copy.keeper.write(replace(notes, until=time), lambda: None)

    def _obey(self, number: int, message: ToReceiver) -> None:
        lists, mixture = self._copy.lists, self._mixture
        match message:
            case Ping():
                self.say(Alive())
            case Located(id, parent, name):
                if mixture is not None:
                    mixture.locate(id, parent, name)
                else:
                    self._try(number, (Record(parent),), partial(self._found.locate, id, parent, name))
            case Forgotten(id):
                self._found.forget(id)
            case Listed(records):
                if mixture is not None:
                    mixture.dispute(disputes.disputed_ids(records))
                lists.add(records, self._wait())
            case Flush(id, data_only):
                sync = partial(self._objects.sync_one, id, data_only, partial(self.flushed, number))
                self._try(number, (Record(id),), sync)
            case Checkpoint():
                self._try(number, (), partial(self._checkpoint, message))
            case Over(name):
                lists.drop_before(name)
            case Merge(name):
                lists.merge(name)
            case Agreed(copies):
                notes = self._copy.keeper.notes
                line = notes.line if notes.joining else copies.line
                floor = max(notes.floor, copies.generation)
                noted = partial(self._noted, copies.generation)
                self._copy.keeper.write(replace(notes, copies=copies, line=line, floor=floor, since=0), noted)
            case Hello():
                self._greet(message)
            case Join():
                self._join(message)
            case Round(name) if self._behind is not None:
                count = self._behind.begin(name, self._mixture)
                self._mixture = None
                self.say(Collected(name, count, self._copy.keeper.notes.until))
            case Opened(mark):
                lists.open(mark)
            case Known(names):
                for name in names:
                    lists.good(name, lambda: None)
            case Still(time):
                self._still(time)
            case Listing(step=step) if mixture is not None or step == Step.LOOK:
                self._list(number, mixture or self._plain(), message)
            case Whole(parent, _, present):
                make = partial((mixture or self._plain()).whole, message)
                self._try(number, (Record(parent), Record(present.id, count=ALL)), make)
            case Compare():
                self._compare(number, message)

    def _plain(self) -> Mixture:
        """For what a whole copy does in the same way."""
        if self._hands is None:
            self._hands = Mixture(self._objects, self._found, keep=False)
        return self._hands

    def _try(self, number: int, records: tuple[Record, ...], action: Done) -> None:
        try:
            action()
        except Cannot as e:
            self._cannot(number, records, e)

    def _greet(self, hello: Hello) -> None:
        notes = self._copy.keeper.notes
        if hello.identity != notes.identity:
            return self.close("this is a copy of other directories")
        if hello.copies.generation < notes.floor:
            self.say(TooOld(notes.floor))
            return None
        self._receiver.take_over(self)
        if self._behind is not None and self._behind.busy:
            return self._behind.when_idle(self._wait(partial(self._greet, hello)))
        self._writer_has_all = _has_all(hello.copies, notes)
        self._writer_line = hello.copies.line
        here = self._wait(partial(self._tell, hello))
        return self._copy.keeper.write(replace(notes, floor=hello.copies.generation), here)

    def _tell(self, hello: Hello) -> None:
        """How this copy is, and what may differ from the writer's."""
        notes, lists = self._copy.keeper.notes, self._copy.lists
        mine = {mark.name for mark in lists.marks()}
        common = next((mark.name for mark in hello.marks if mark.name in mine), b"")
        for records in listed(tuple(lists.since(common)) if common else ()):
            self.say(records)
        self.say(Here(self._copy.life, notes.line, notes.joining, common))

    def _join(self, join: Join) -> None:
        """Nothing of this copy changes before its notes say that it is a mixture."""
        keeper, lists = self._copy.keeper, self._copy.lists
        keep, line = self._retention(join)
        self._mixture = Mixture(self._objects, self._found, keep)
        written = self._wait()
        notes = replace(keeper.notes, joining=True, line=line)
        if join.everything:
            lists.clear(partial(keeper.write, notes, written))
        else:
            keeper.write(notes, written)

    def _retention(self, join: Join) -> tuple[bool, str]:
        """Decide whether the resync keeps every version that it replaces.

        Also returns the line to store, which makes a resync that follows an interruption decide the same.
        """
        notes = self._copy.keeper.notes
        if not join.everything:
            return join.keep and not self._writer_has_all, notes.line
        if self._objects.is_empty():
            return False, self._writer_line  # whatever a later resync finds here came from the writer
        if join.keep:
            return True, notes.line
        if notes.joining and not self._copy.lists.marks():
            return False, notes.line  # this resumes the sync of a replica that was empty
        return True, ""  # no shared log explains the differences

    def _list(self, number: int, mixture: Mixture, message: Listing) -> None:
        found: Sequence[Record] = ()
        if message.step == Step.CLEAR:
            self._no_room = ""
        try:
            answer = mixture.listing(message)
            if message.step == Step.LOOK:
                self._compares = True
                found = disputes.records_for_listing(self._objects, message, answer)
        except Cannot as e:
            missing = tuple(name for name, _, _ in message.entries) if message.step == Step.CLEAR else ()
            answer = Wanted(message.directory, missing, (b"",) if message.step == Step.LOOK else ())
            if message.step == Step.FILL:
                self._cannot(number, (Record(message.directory, count=ALL),), e)
        self._answer(answer, found)

    def _answer(self, answer: Wanted | Same, differences: Sequence[Record]) -> None:
        """Send an answer once the differences that it reports are durable."""
        new = [record for record in differences if record not in self._disputes]
        if new:
            self._disputes |= dict.fromkeys(new)
            self._copy.lists.add(new, self._wait(partial(self.say, answer)))
        else:
            self.say(answer)

    def _compare(self, number: int, message: Compare) -> None:
        id, offset, size = message.id, message.offset, message.size
        found: Sequence[Record] = ()
        try:
            if message.digest:
                same = self._objects.digest(id, offset, size) == message.digest
            else:
                same = self._objects.next_bytes(id, offset) >= offset + size
                same = same or (size <= PIECE and not self._objects.read(id, offset, size).lstrip(b"\0"))
            # A longer range is a hole on the writer's side, and the writer goes on to compare it piece by piece.
            if not same and self._compares and self._mixture is None and size <= PIECE:
                found = (disputes.record_for(self._objects, id),)
        except Cannot as e:
            same = self._mixture is not None  # then the bytes come with the object
            if same:
                self._cannot(number, (extents(id, offset, offset + size),), e)
        self._answer(Same(id, offset, size, same), found)

    # ---- what is on the disk ----

    def flushed(self, number: int, error: str) -> None:
        """A file is on the disk, or what failed."""
        if error:
            self._receiver.failed(error)
        elif self._open:
            self.say(Flushed(), number)

    def _noted(self, generation: int) -> None:
        if self._open:
            self.say(Noted(generation))

    def _checkpoint(self, message: Checkpoint) -> None:
        if self._mixture is not None:
            if message.joined != self._unable:
                return  # the writer has yet to hear of something that is missing here
            if kept := self._mixture.finish(self._copy.keeper.notes.line):
                self._receiver.kept(kept)
            self._mixture = None
        self._copy.lists.open(message.mark)
        if self._disputes:  # a resync reads only the lists since the newest checkpoint
            self._copy.lists.add(tuple(self._disputes), lambda: None)
        self._objects.sync(partial(self._synced, message))

    def _synced(self, message: Checkpoint, error: str) -> None:
        if error:
            return self._receiver.failed(error)
        if not self._open:
            return None
        if message.joined < 0:
            return self._good(message.mark.name)
        notes = self._copy.keeper.notes
        done = replace(notes, joining=False, line=notes.copies.line, until=0, clock="")
        return self._copy.keeper.write(done, partial(self._good, message.mark.name))

    def _good(self, name: bytes) -> None:
        if self._open:
            self._copy.lists.good(name, partial(self._say_good, name))

    def _say_good(self, name: bytes) -> None:
        if self._open:
            self.say(Good(name))


def _has_all(copies: CopySet, notes: Notes) -> bool:
    """Was the writer's copy, as it is, in the set under which this one last confirmed anything?"""
    known = notes.copies.whole({copies.writer: copies.members.get(copies.writer, "")})
    return bool(known and notes.line and not notes.joining)
