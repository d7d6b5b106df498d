"""What the writer does to make another copy the same: all that may differ is compared, or sent as it is now.

The other copy gets every new change meanwhile. Whatever is sent is read and put into the stream in one turn, so it
never carries older bytes than what went before it. What the other copy cannot do yet is done in another round.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from stat import S_ISDIR, S_ISREG

from hasys.replication import listing
from hasys.replication.changes import ROOT, Attributes, Changed, Id, Renamed, Written
from hasys.replication.messages import Listing, Same, Step, ToReceiver, Wanted, Whole, listed
from hasys.replication.outside import Mark, Record
from hasys.replication.pieces import Pieces
from hasys.replication.places import Places
from hasys.replication.port import SMALL, Cannot, Depth, Entry, Objects
from hasys.replication.touching import touched
from hasys.replication.work import (
    ALL,
    NAMES,
    SENT,
    SET_ASIDE,
    WINDOW,
    Count,
    Directory,
    File,
    Part,
    Plan,
    Work,
)

ERROR_LIFETIME = 30.0
"""Seconds for which the status shows the last error of a resync."""


class Join:
    """The work that is left for one copy."""

    window, names = WINDOW, NAMES  # questions on their way, and names in each

    def __init__(
        self,
        objects: Objects,
        send: Callable[[ToReceiver], None],
        located: AbstractSet[Id],
        common: Mark | None,
        records: Iterable[Record],
        newest: Id,
        strange: bool = False,
    ) -> None:
        """``common``: the newest list that both copies have; ``records``: all in it and later, on either side;
        ``located``: ids that the writer may name at any time; ``newest``: greater ids arrive as changes; ``strange``:
        what lies there may never have been a part of a copy."""
        self.count = Count()
        self.rounds = 0
        """Since something was impossible last."""
        self.why = ""
        """What the other copy could not do last."""
        self.wait = 0.0
        """Seconds until it makes sense to go on: a full disk does not get emptier by asking."""
        self._failures = 0
        """Rounds in which something was impossible, one after the other."""
        self._failed = False
        self._since_failure = 0.0
        self._objects = objects
        self._send = send
        self._places = Places(objects, send, located)
        self._common = common
        self._newest = newest
        self._strange = strange
        self._first = True
        self._step = Step.CLEAR
        self._search = False
        """Go through all directories: nobody knows where something lies."""
        self._search_next = False
        self.plan = Plan()
        self._next: dict[Record, None] = {}
        self._stack: list[Directory] = []
        """Those at which names are still to be looked at, the deepest last."""
        self._open: dict[Id, Directory] = {}
        """These, and those at which something is left to do."""
        self._filled: set[Id] = set()
        self._parts: deque[Part] = deque()
        """What the other copy has answered for, or need not."""
        self._asked = 0
        self._pieces = Pieces(objects, send, self.count, self._done)
        self._late: list[tuple[Directory, Entry]] = []
        """Further names of objects that may be there under another one: when all of them were looked at."""
        self._kept: set[Id] = set()
        """Directories to which something is still to be added."""
        self._begin(list(records))

    # ---- rounds ----

    def _begin(self, records: Sequence[Record], lost: Mapping[Id, Work] | None = None) -> None:
        """What the join may change stands in the other copy's own lists first."""
        if self._common is not None:
            self._list_there(records)
        self.plan = Plan(records, lost)
        self._moved: set[Id] = set()  # these got another name in this round
        self._step = Step.CLEAR
        self._push_root()

    def _list_there(self, records: Sequence[Record]) -> None:
        for part in listed(records):
            self._send(part)

    def _push_root(self) -> None:
        deep = self._first and self._common is None
        compared = deep or ROOT in self.plan.work
        self._push(Directory(ROOT, (), deep, compared, self._depth(deep, compared)))

    def _depth(self, deep: bool, compared: bool, fresh: bool = False) -> Depth:
        """How closely to look at the entries of such a directory."""
        if self._step == Step.CLEAR:
            return Depth.ATTRIBUTES if compared and self._strange else Depth.NOTHING
        if not compared or fresh:
            return Depth.NOTHING
        return Depth.BYTES if deep else Depth.ATTRIBUTES

    def _push(self, directory: Directory) -> None:
        self._stack.append(directory)
        self._open[directory.id] = directory

    def step(self) -> int | None:
        """Do a little. The bytes that were sent; 0: answers have to come first; None: nothing is left."""
        may_ask = self._asked + self._pieces.asked < self.window
        sent = self._pieces.step(may_ask)
        if sent is not None:
            return sent
        if self._parts:
            return self._work_on(self._parts[0])
        if self._stack and may_ask:
            self._look_into(self._stack[-1])
            return 1
        return 0 if self._asked or self._pieces.asked else self._turn()

    def _turn(self) -> int | None:
        if self._step == Step.CLEAR:
            self._step = Step.FILL
            self._push_root()
            return 1
        if self._failed:
            self._places.doubt()
        if self._late:
            self._make_late()
            return 1
        self.rounds = 0 if self._failed else self.rounds + 1
        self._failures, self._failed = self._failures + 1 if self._failed else 0, False
        self.wait = min(0.01 * 2.0**self._failures, 2.0) if self._failures > 3 else self.wait
        left = self.plan.work.items()
        lost = {id: work for id, work in left if self._search_next or (work.linked and not self._search)}
        if not lost and not self._next:
            return None
        self._filled = set()
        self._first, self._search, self._search_next = False, self._search_next or bool(lost), False
        records, self._next = list(self._next), {}
        self._begin(records, lost)
        return 1

    def _make_late(self) -> None:
        """What has other names that nobody has come across may be there under one of these: look everywhere first."""
        late, self._late = self._late, []
        missing = Counter(entry.id for _, entry in late)
        for directory, entry in late:
            if len(self._places.names.get(entry.id, ())) + missing[entry.id] < entry.links and not self._search:
                self._search_next = True
                self._next[listing.record(self._objects, directory.id)] = None
            else:
                self._take_up(Part(directory, [entry], {entry.name}))
                self._do_file(directory, entry, missing=True, different=False)
                self._places.keep(directory.id, entry)
        for id in dict.fromkeys(directory.id for directory, _ in late):
            self._restore_time(id)

    def _restore_time(self, id: Id) -> None:
        """Send a directory's modification time, which the replica's file system has changed with its entries."""
        with suppress(Cannot):  # the application has removed the directory
            if id != ROOT and self._objects.place(id) is not None:
                self._send(Changed(id, Attributes(mtime=self._objects.present(id).attributes.mtime)))

    def pass_time(self, seconds: float) -> None:
        """Count down the backoff, and stop reporting an error that no longer occurs."""
        self.wait -= seconds
        self._since_failure += seconds
        if self._since_failure >= ERROR_LIFETIME:
            self.why = ""

    def holds(self, id: Id) -> bool:
        """The other copy has to go on finding it, whether the kernel here needs it or not."""
        return id in self._pieces or id in self._places.names or id in self._open or id in self._kept

    def _names_it(self, id: Id) -> bool:
        """May messages name it without telling first where it lies?"""
        return id in self._places.located or id in self._open or self.holds(id)

    def close(self) -> None:
        """The link is gone, or the join is over."""
        for id in [*self._places.names, *self._kept, *self._pieces.close(), *self._open]:
            if id != ROOT:
                self._objects.forget(id)
        for held in (self._places.names, self._kept, self._open, self._stack, self._parts):
            held.clear()

    # ---- directories ----

    def _is_new(self, id: Id) -> bool:
        """Made since the common list, and before every change was sent."""
        return self._first and id <= self._newest and (self._common is None or id > self._common.ids)

    def _look_into(self, directory: Directory) -> None:
        """Ask about some of its names, or find those that lead on."""
        first = directory.names is None
        try:
            if directory.names is None:
                every = directory.compared or self._search
                found = self._objects.names(directory.id) if every else self.plan.names(self._objects, directory.id)
                directory.names = sorted(found, reverse=True)
            names = directory.names[-self.names :]
            del directory.names[-self.names :]
            entries = self._objects.entries(directory.id, names[::-1], directory.depth)
        except Cannot:  # removed meanwhile, there too
            self._stack.remove(directory)
            directory.names = []
            self._end(directory)
            return
        if not directory.names:
            self._stack.remove(directory)
        directory.parts += 1
        if directory.compared:
            directory.asked.append(entries)
            self._asked += 1
            listed = tuple([(entry.name, entry.id, entry.digest) for entry in entries])
            more = bool(directory.names)
            self._send(Listing(directory.id, self._step, directory.depth, listed, first, more))
        else:
            self._parts.append(Part(directory, entries))

    def _work_on(self, part: Part) -> int:
        """Some of its entries. The bytes that were sent, at least 1."""
        if not part.at:
            part.skim(self._step == Step.CLEAR, self.plan.work, self.count)
            self._take_up(part)
        entries, directory, sent, left = part.entries, part.directory, 1, SENT
        while part.at < len(entries) and left:
            entry = entries[part.at]
            part.at += 1
            done = self._do(part, entry, entry.name in part.missing, entry.name in part.different)
            if done:
                sent += done
                left -= 1
        if part.at == len(entries):
            self._parts.popleft()
            directory.parts -= 1
            self._end(directory)
        return sent

    def _take_up(self, part: Part) -> None:
        """What the join may change stands in the other copy's own lists first."""
        wanted = [entry for entry in part.entries if entry.name in part.missing or entry.id in self.plan.work]
        small = [entry.name for entry in wanted if 0 < entry.size <= SMALL]
        if self._step == Step.FILL and small:
            self._objects.expect(part.directory.id, small)
        if self._common is not None and self._step == Step.FILL:
            self._list_there(part.doubtful(self._common.ids, self.plan.work))

    def _end(self, directory: Directory) -> None:
        """If nothing is left to do at its names."""
        if directory.parts or directory.names:
            return
        id = directory.id
        del self._open[id]
        if self._step == Step.FILL:
            self._filled.add(id)
            self.plan.work.pop(id, None)
            if directory.compared:
                self._restore_time(id)
        (self._kept.add if directory.late else self._places.leave)(id)

    def _do(self, part: Part, entry: Entry, missing: bool, different: bool) -> int:
        """What there is to do at this entry. The bytes that were sent, or 1; 0: it was nothing."""
        directory = part.directory
        if S_ISDIR(entry.mode):
            if self._step == Step.CLEAR:
                return 0 if missing else self._descend(directory, entry)
            made = (missing or different) and self._make(directory, entry, missing)
            return self._descend(directory, entry, missing) or int(made)
        if self._step == Step.CLEAR:
            return 0
        if entry.links > 1:
            if missing:
                self._late.append((directory, entry))
                directory.late = True
                return 0
            self._places.keep(directory.id, entry)
        return self._do_file(directory, entry, missing, different)

    def _descend(self, directory: Directory, entry: Entry, fresh: bool = False) -> int:
        """Into a directory in which there may be something to do."""
        work = self.plan.work.get(entry.id)
        deep = fresh or directory.deep or (work is not None and work.deep)
        compared = deep or work is not None or (directory.compared and self._is_new(entry.id))
        if not compared and not self._search and entry.id not in self.plan.below:
            return 0
        if entry.id in self._open or not self._places.reach(directory.id, entry):
            return 0
        depth = self._depth(deep, compared, fresh)
        self._push(Directory(entry.id, (*directory.above, entry.id), deep, compared, depth))
        return 1

    # ---- files ----

    def _do_file(self, directory: Directory, entry: Entry, missing: bool, different: bool) -> int:
        known = entry.id in self.plan.work and (entry.links > 1 or entry.id in self._moved)
        if known and getattr(self._objects.entry(directory.id, entry.name), "id", b"") != entry.id:
            return 0  # it went on, and is done under another name
        work = self.plan.work.pop(entry.id, None)
        if directory.depth == Depth.BYTES and not missing and not different and entry.size <= SMALL:
            self.count.passed(entry.size)
            return 0
        whole = missing or directory.deep or (directory.compared and self._is_new(entry.id))
        if S_ISREG(entry.mode) and (whole or work is not None):
            sent = self._send_small(directory, entry, missing)
            if sent:
                return sent
            extents = [(0, ALL)] if whole or work is None else work.extents
            if missing or different or work is not None:
                self._make(directory, entry, missing)
            self._compare(directory, entry, extents, missing)
            return 1
        return int((missing or different or work is not None) and self._make(directory, entry, missing))

    def _send_small(self, directory: Directory, entry: Entry, missing: bool) -> int:
        """All of it in one frame. 0: it is too large for that, or not there any more."""
        found = self._objects.small(directory.id, entry)
        if found is None:
            return 0
        present, data = found
        self._send(Whole(directory.id, entry.name, present, missing, self._names_it(entry.id), data))
        self.count.passed(len(data))
        return len(data) or 1

    def _make(self, directory: Directory, entry: Entry, missing: bool) -> bool:
        """Say how all of it is but its bytes."""
        try:
            self._objects.locate(entry.id, directory.id, entry.name)
        except Cannot:
            return False  # it went on, and so does the change that moved it
        present = self._objects.present(entry.id)
        self._send(Whole(directory.id, entry.name, present, missing, self._names_it(entry.id)))
        self._objects.forget(entry.id)
        return True

    def _compare(self, directory: Directory, entry: Entry, extents: Iterable[tuple[int, int]], fresh: bool) -> None:
        """The bytes of a file, or send them all."""
        if entry.id not in self._pieces and self._places.reach(directory.id, entry):
            size = self._objects.present(entry.id).attributes.size or 0
            self._pieces.take(entry.id, extents, size, fresh and entry.links == 1, entry.links > 1)

    def _done(self, file: File) -> None:
        (self._objects.forget if file.linked else self._places.leave)(file.id)

    # ---- what the other copy says, and what happens meanwhile ----

    def answered(self, message: Wanted | Same) -> None:
        """An answer to something that was asked here."""
        if isinstance(message, Same):
            return self._pieces.answered(message)
        directory = self._open.get(message.directory)
        if directory is not None and directory.asked:
            self._asked -= 1
            entries = directory.asked.pop(0)
            self._parts.append(Part(directory, entries, frozenset(message.missing), frozenset(message.different)))
        return None

    def unable(self, records: Iterable[Record], why: str) -> None:
        """The other copy could not do this: it lacks something, or its names are wrong there."""
        self.why, self._failed = "" if why == SET_ASIDE else why, True
        self._since_failure = 0.0
        for record in records:
            try:
                place = self._objects.place(record.id)
            except Cannot:  # nobody needed it any more
                place = None
            if place is None:
                self._search_next |= record.id != ROOT
                self._next[record] = None
            else:
                self._next[listing.record(self._objects, place.parent)] = None
                self._next[listing.record(self._objects, record.id, record.first, record.count)] = None

    def skip(self, change: Written) -> None:
        """It is not sent, since too much waits already: these bytes are compared later."""
        (part,) = touched(change)
        self._next[listing.record(self._objects, change.id, part.first, part.count)] = None

    def passing(self, change: Renamed) -> None:
        """Something moves while the join goes on: it must not slip from what is still to do to what was done."""
        over = [(change.over, change.to, change.parent)] if change.exchange else []
        for id, source, to in [(change.id, change.parent, change.to), *over]:
            self._moved.add(id)
            if id in self.plan.below:
                self._search_next = True
            elif source not in self._filled and (self._concerns(id) or self._concerns(source)):
                own, deep = self._concerns(id), source in self._open and self._open[source].deep
                if not self._will_list(to) or (deep and not own):
                    self._next[listing.record(self._objects, id, 0, ALL if deep or own else 0)] = None

    def _will_list(self, id: Id) -> bool:
        """Are the names in this directory compared later in this round?"""
        directory = self._open.get(id)
        if directory is not None:
            return directory.compared and (self._step == Step.CLEAR or directory.names is None)
        return id not in self._filled and (id in self.plan.work or self._is_new(id))

    def _concerns(self, id: Id) -> bool:
        """Is there still something to do at it?"""
        return id in self.plan.work or (id in self._open and self._open[id].compared) or self._is_new(id)
