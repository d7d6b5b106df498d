"""A copy during its join: a mixture of its own state and the writer's.

What has a name that belongs to something else is put aside, and taken from there when its place comes up.

A resync deletes or overwrites an object only if the write-intent log explains the difference: then the writer has
superseded that version, or never acknowledged it. Every other version is kept for the operator:

* all of them, if the replica has diverged from the writer or shares no log with it;
* disputed files, and the entries of disputed directories (:mod:`.disputes`);
* objects without an id, because replication did not create them.

A kept file is never written to. It is moved aside, and the writer sends its own version as a new file.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from itertools import islice
from stat import S_ISDIR, S_ISREG

from hasys.replication import states
from hasys.replication.changes import (
    ASIDE,
    ROOT,
    Allocated,
    Attributes,
    Change,
    Changed,
    Id,
    Linked,
    Made,
    Removed,
    Renamed,
    Written,
)
from hasys.replication.ids import found
from hasys.replication.listing import ancestry
from hasys.replication.messages import Listing, Step, Wanted, Whole
from hasys.replication.port import PIECE, Cannot, Entry, Objects, Present
from hasys.replication.sparse import nonzero_runs
from hasys.replication.work import SET_ASIDE

KEPT = b"kept "
"""Begins the names of what is aside for the operator: an interrupted join must not take it back."""
NOT_HERE = "it is not here"
"""Why an object cannot be as the writer has it: only the writer can help."""
DISCARDED = 1000
"""Names in ASIDE that are deleted at once."""
OWN = "own"
"""In place of a line: these files were never a part of any copy."""
DEEPEST_PATH = 256
"""A kept object gets its original path back only if that path has at most this many components."""


class Found:
    """What this receiver has located, each object once."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._ids: set[Id] = set()

    def __contains__(self, id: Id) -> bool:
        return id in self._ids

    def locate(self, id: Id, parent: Id, name: bytes) -> None:
        """Raises :class:`Cannot`."""
        if id not in self._ids:
            self._objects.locate(id, parent, name)
            self._ids.add(id)

    def reach(self, id: Id) -> None:
        """A directory above something that is found. Raises :class:`Cannot`."""
        for each, place in ancestry(self._objects, id, self._ids)[0]:
            self.locate(each, place.parent, place.name)

    def made(self, id: Id) -> None:
        """What is made is found."""
        self._ids.add(id)

    def forget(self, id: Id) -> None:
        """If it was found at all."""
        if id in self._ids:
            self._ids.remove(id)
            self._objects.forget(id)

    def forget_nameless(self) -> None:
        """Forget the objects that have no name in the replica any more."""
        for id in [id for id in self._ids if id != ROOT and self._objects.place(id) is None]:
            self.forget(id)

    def clear(self) -> None:
        """The link is gone."""
        for id in self._ids:
            self._objects.forget(id)
        self._ids.clear()


class Many:
    """A set of ids that takes little room: half of all files may be in it."""

    def __init__(self) -> None:
        self._rows: dict[bytes, bytearray] = {}

    def add(self, id: Id) -> None:
        """It is in it from now on."""
        if id not in self:
            self._rows.setdefault(id[-2:], bytearray()).extend(id)

    def __contains__(self, id: Id) -> bool:
        row = self._rows.get(id[-2:], b"")
        at = row.find(id)
        while at % len(id) and at >= 0:
            at = row.find(id, at + 1)
        return at >= 0


@dataclass(slots=True)
class _Names:
    """Of a directory that is being listed."""

    left: list[bytes]
    """When that began, the last one first; without those that were listed."""
    new: set[bytes] = field(default_factory=set)
    """The writer made them since."""

    def up_to(self, last: bytes | None) -> Iterator[bytes]:
        """Those that the writer did not name, if they are not in the part that ends with this one; None: all."""
        while self.left and (last is None or self.left[-1] <= last):
            name = self.left.pop()
            if name not in self.new:
                yield name


class Mixture:
    """Makes the copy what the writer says, however it is now."""

    def __init__(self, objects: Objects, found: Found, keep: bool) -> None:
        """``keep``: nothing of this copy may be lost."""
        self._objects = objects
        self._found = found
        self._keep = keep
        self._disputed: set[Id] = set()
        self._published: Sequence[str] = ()
        """The directories in which this resync has last kept files before its end."""
        self._mine = Many()
        """Files that the join made, if others have to be kept."""
        there = objects.entries(ASIDE)
        self._aside = {entry.id: entry.name for entry in there if not entry.name.startswith(KEPT)}
        self._count = len(there)
        self._places: dict[bytes, bytes] = {}
        """Where it lay that is kept for the operator, by its name in ASIDE."""
        self._listed: dict[Id, _Names] = {}

    def dispute(self, ids: Iterable[Id]) -> None:
        """Keep this replica's version of these files, and the entries that these directories lose."""
        self._disputed.update(ids)

    def _is_protected(self, id: Id) -> bool:
        return (self._keep or id in self._disputed) and id not in self._mine

    # ---- changes that pass by ----

    def apply(self, change: Change) -> None:
        """As on a whole copy, but only if the same objects are meant. Raises :class:`Cannot`."""
        match change:
            case Removed(parent, name, id):
                self._expect(parent, name, id)
                if self._is_protected(id):
                    return self._put_aside(parent, name, id, lost=True)
            case Renamed(parent, name, to, new, id, over):
                self._expect(parent, name, id)
                self._expect(to, new, over)
                if over and not change.exchange and self._is_protected(over):
                    self._put_aside(to, new, over, lost=True)
            case Written(id) | Allocated(id):
                self._spare(id)
            case Changed(id, attributes) if attributes.size is not None:
                self._spare(id)
        self._objects.apply(change)
        match change:
            case Made(parent, name, id):
                self._made(parent, name, id)
            case Linked(_, parent, name):
                self._made(parent, name)
            case Renamed(parent, name, to, new):
                self._made(to, new)
                if change.exchange:
                    self._made(parent, name)
        return None

    def _made(self, parent: Id, name: bytes, id: Id | None = None) -> None:
        """The writer has this name; ``id``: of a new object."""
        if parent in self._listed:
            self._listed[parent].new.add(name)
        if id is not None and (self._keep or id in self._disputed):
            self._mine.add(id)

    def _expect(self, parent: Id, name: bytes, id: Id) -> None:
        entry = self._objects.entry(parent, name)
        if (entry.id if entry else b"") != id:
            raise Cannot("the name belongs to something else")

    def _spare(self, id: Id) -> None:
        """Before the bytes of a file change: keep them. Raises :class:`Cannot` if the file has to be made anew."""
        if not self._is_protected(id):
            return None
        place = self._objects.place(id)
        if place is not None:
            self._found.reach(place.parent)
            if place.links > 1:
                return self._copy_aside(id, place.name)
            self._put_aside(place.parent, place.name, id, lost=True)
        self._found.forget(id)
        raise Cannot(SET_ASIDE)

    def _put_aside(self, parent: Id, name: bytes, id: Id, lost: bool = False) -> None:
        """``lost``: it is kept for the operator, and will not be taken back."""
        # The name records the decision, because a resync that follows a crash no longer knows the parent directory.
        kept = lost or (not self._keep and (parent in self._disputed or self._is_protected(id)))
        aside = self._free_name(name, kept)
        if kept or self._keep:
            self._note_place(aside, parent, name)
        self._objects.apply(Renamed(parent, name, ASIDE, aside, id))
        if lost:
            self._aside.pop(id, None)
        else:
            self._aside.setdefault(id, aside)

    def _note_place(self, aside: bytes, parent: Id, name: bytes) -> None:
        names = [name]
        with suppress(Cannot):
            while len(names) < DEEPEST_PATH and (place := self._objects.place(parent)) is not None:
                names.append(place.name)
                parent = place.parent
        if parent == ROOT:
            self._places[aside] = b"/".join(reversed(names))

    def _free_name(self, name: bytes, lost: bool) -> bytes:
        while True:
            self._count += 1
            aside = (KEPT if lost else b"") + b"%d." % self._count + name[-200:]
            if self._objects.entry(ASIDE, aside) is None:
                return aside

    def _copy_aside(self, id: Id, name: bytes) -> None:
        """It has more names, which would keep the old file: so the copy goes, and the file stays."""
        objects, present = self._objects, self._objects.present(id)
        aside = self._free_name(name, lost=True)
        if (place := objects.place(id)) is not None:
            self._note_place(aside, place.parent, place.name)
        copy = replace(present, id=found(blake2b(id + aside).digest()))
        objects.apply(states.making(ASIDE, aside, copy))
        try:
            for at in range(0, present.attributes.size or 0, PIECE):
                for offset, run in nonzero_runs(objects.read(id, at, PIECE)):
                    objects.apply(Written(copy.id, at + offset, run))
            for change in states.correcting(objects.present(copy.id), copy):
                objects.apply(change)
            objects.sync_now(copy.id)  # the original is overwritten next
        except Cannot:
            objects.apply(Removed(ASIDE, aside, copy.id))  # the original is unchanged, and the next round tries again
            raise
        finally:
            objects.forget(copy.id)
        self._mine.add(id)

    # ---- names ----

    def locate(self, id: Id, parent: Id, name: bytes) -> None:
        """Find it there, or aside; else later messages about it fail."""
        with suppress(Cannot):
            self._found.locate(id, parent, name)
            return
        if id in self._aside:
            with suppress(Cannot):
                self._found.locate(id, ASIDE, self._aside[id])

    def listing(self, message: Listing) -> Wanted:
        """Do what can be done with these names alone. Raises :class:`Cannot` when the directory is not found."""
        id, names = message.directory, {name: id for name, id, _ in message.entries}
        if message.first or id not in self._listed:
            self._listed[id] = _Names(sorted(self._objects.names(id), reverse=True))
        last = (message.entries[-1][0] if message.entries else b"") if message.more else None
        others = [name for name in self._listed[id].up_to(last) if name not in names]
        if not message.more:
            del self._listed[id]
        foreign = self._foreign(id, (*names, *others)) if message.step == Step.CLEAR else ()
        have = {
            entry.name: entry
            for entry in self._objects.entries(id, (*names, *others), message.depth, self._known(message))
        }
        if message.step == Step.LOOK:
            there = [(name, sum) for name, child, sum in message.entries if name in have and have[name].id == child]
            missing = names.keys() - {name for name, _ in there}
            different = [name for name, sum in there if have[name].digest != sum]
            return Wanted(id, tuple(missing), (*different, *(have.keys() - names.keys())))
        for entry in [entry for entry in have.values() if names.get(entry.name) != entry.id]:
            self._put_aside(id, entry.name, entry.id, lost=entry.name in foreign)
            del have[entry.name]
        if message.step == Step.CLEAR:
            return Wanted(id, tuple(name for name in names.keys() - have.keys() if names[name] not in self._aside), ())
        taken = [name for name, child, _ in message.entries if name not in have and self.take(child, id, name)]
        have |= {entry.name: entry for entry in self._objects.entries(id, taken, message.depth)}
        different = [name for name, _, sum in message.entries if name in have and have[name].digest != (sum or None)]
        return Wanted(id, tuple(names.keys() - have.keys()), tuple(different))

    def _foreign(self, directory: Id, names: Iterable[bytes]) -> Collection[bytes]:
        """Return the names of objects that were created outside replication. Listing them gives them an id."""
        return () if self._keep else self._objects.unmarked(directory, names)

    def _known(self, message: Listing) -> Mapping[bytes, tuple[Id, bytes]]:
        """What the writer has there, if its like may lie here and was never a part of any copy: restored from the same
        backup, it is taken for the same object, and its bytes are compared."""
        if message.step != Step.CLEAR or not message.depth:
            return {}
        here = self._aside.keys()
        return {name: (id, sum) for name, id, sum in message.entries if id not in here and id not in self._found}

    def take(self, id: Id, parent: Id, name: bytes) -> bool:
        """Put something that is already here in its place."""
        aside = self._aside.get(id)
        entry = self._objects.entry(ASIDE, aside) if aside else None
        if aside and entry is not None and entry.id == id:
            del self._aside[id]
            self._objects.apply(Renamed(ASIDE, aside, parent, name, id))
            if not S_ISDIR(entry.mode):
                self._found.locate(id, parent, name)  # it may have more names
            return True
        if id not in self._found:
            return False
        place = self._objects.place(id)
        if place is None:
            return False
        if S_ISDIR(self._objects.present(id).mode):
            self._found.reach(place.parent)
            self._objects.apply(Renamed(place.parent, place.name, parent, name, id))
        else:
            self._objects.apply(Linked(id, parent, name))
        return True

    def clear(self, directory: Id, wanted: Mapping[bytes, Id]) -> None:
        """Put aside what has one of these names, and is something else."""
        foreign = self._foreign(directory, wanted)
        for entry in self._objects.entries(directory, wanted):
            if wanted[entry.name] != entry.id:
                self._put_aside(directory, entry.name, entry.id, lost=entry.name in foreign)

    def dig(self, wanted: AbstractSet[Id]) -> bool:
        """What is wanted, and lies in a directory that is not, comes out of there. False: there was nothing."""
        count, left = self._count, [(id, ASIDE, name) for id, name in self._aside.items() if id not in wanted]
        while left:
            directory, parent, name = left.pop()
            with suppress(Cannot):  # it is no directory
                self._found.locate(directory, parent, name)
                for entry in self._objects.entries(directory):
                    if entry.id in wanted:
                        self._put_aside(directory, entry.name, entry.id)
                    elif S_ISDIR(entry.mode):
                        left.append((entry.id, directory, entry.name))
        return self._count > count

    def make_room(self, line: str) -> Sequence[str]:
        """Free disk space, or let the operator do so. Returns the directories in which files were kept for that.

        Objects that the writer has not asked for yet are deleted; the writer sends them if it needs them after all.
        Kept objects are never deleted. They leave ASIDE early, so that the operator can inspect and delete them.
        """
        if not self._keep:
            unkept = ((name, id) for id, name in self._aside.items() if not name.startswith(KEPT))
            names = dict(islice(unkept, DISCARDED))
            discarded = self._objects.discard(names)
            for name in discarded:
                del self._aside[names[name]]
            if discarded:
                return ()
        if any(map(self._objects.is_kept, self._published)):
            return ()  # each retry would otherwise add a directory, and an event
        if not any(self._keep or name.startswith(KEPT) for name in self._objects.names(ASIDE)):
            return ()
        try:
            self._published = self.finish(line)
        except Cannot:
            return ()
        self._found.forget_nameless()
        return self._published

    # ---- objects ----

    def whole(self, message: Whole) -> None:
        """Make an object like this. Raises :class:`Cannot`."""
        parent, name, wanted, data = message.parent, message.name, message.present, message.data
        here = wanted.id in self._aside or wanted.id in self._found
        if data is None or not message.missing or here or not self._put(parent, name, wanted, data):
            self._make_whole(message)
        if message.named:
            self._found.locate(wanted.id, parent, name)
        else:
            self._found.forget(wanted.id)

    def _put(self, parent: Id, name: bytes, wanted: Present, data: bytes) -> bool:
        """A small file that is not here. False: its name belongs to something else."""
        if not self._objects.put(parent, name, wanted, data):
            return False
        self._made(parent, name, wanted.id)
        return True

    def _make_whole(self, message: Whole) -> None:
        parent, name, wanted, data = message.parent, message.name, message.present, message.data
        entry: Entry | None = self._objects.entry(parent, name)
        if entry is not None and entry.id != wanted.id:
            self._put_aside(parent, name, entry.id)
            entry = None
        if entry is not None or self.take(wanted.id, parent, name):
            self._found.locate(wanted.id, parent, name)
        elif not message.missing:
            raise Cannot(NOT_HERE)
        else:
            self._found.forget(wanted.id)
            self._objects.apply(states.making(parent, name, wanted))
            self._found.made(wanted.id)
            self._made(parent, name, wanted.id)
        now = self._objects.present(wanted.id)
        protected = self._is_protected(wanted.id)
        other = data is not None and (
            (not protected and states.compared(now) != states.compared(wanted))  # no need to read it
            or self._objects.read(wanted.id, 0, len(data) + 1) != data
        )
        loses_tags = protected and S_ISREG(now.mode) and not set(now.tags) <= set(wanted.tags)
        if other or loses_tags or (now.attributes.size != wanted.attributes.size and not S_ISDIR(wanted.mode)):
            try:
                self._spare(wanted.id)
            except Cannot:
                if data is None or not self._put(parent, name, wanted, data):
                    raise
                return
        if other and now.attributes.size:  # else the disk would read what is written over
            self._objects.apply(Changed(wanted.id, Attributes(size=0)))
            now = self._objects.present(wanted.id)
        for change in states.correcting(now, wanted):
            self._objects.apply(change)
        if other and data:
            for offset, run in nonzero_runs(data):
                self._objects.apply(Written(wanted.id, offset, run, wanted.attributes.mtime or 0))
            for change in states.restoring_capability(wanted):
                self._objects.apply(change)

    def finish(self, line: str) -> Sequence[str]:
        """Empty ASIDE, and return the directories in which files are kept. Raises :class:`Cannot`.

        Objects that an interrupted resync decided to keep are kept, whatever this resync would have decided.
        """
        names = self._objects.names(ASIDE)
        unkept = [] if self._keep else [name for name in names if not name.startswith(KEPT)]
        keeps = len(unkept) < len(names)
        if keeps and unkept:
            self._objects.discard(unkept)
        kept = self._objects.clear_aside((line or OWN) if keeps else "", self._places)
        self._aside, self._places = {}, {}
        return kept
