"""A whole round, made on the copy that has collected it. Done again from its beginning after a crash, it ends the same.

First everything that has a name of something else goes aside; then each name gets what belongs to it, from there if it
was here already; then come the bytes, and what they have changed of size and times.
"""

from __future__ import annotations

from collections.abc import Iterator

from hasys.replication import states
from hasys.replication.changes import ROOT, Allocated, Changed, Id, Written
from hasys.replication.messages import Every, Gone, Located, Whole
from hasys.replication.mixture import NOT_HERE, Found, Mixture
from hasys.replication.outside import Parcel
from hasys.replication.port import Cannot, Objects

_NOTHING: Id = b""
TOGETHER = 64
"""Names, or messages, in one turn."""


class Applying:
    """Of one parcel."""

    def __init__(self, objects: Objects, found: Found, mixture: Mixture, parcel: Parcel) -> None:
        self._objects = objects
        self._found = found
        self._mixture = mixture
        self._parcel = parcel
        self._names: dict[Id, dict[bytes, Id]] = {}
        self._every: set[Id] = set()
        self._whole: dict[Id, Whole] = {}
        """How each object is in the end."""
        self._new: set[Id] = set()
        """It may never have been here."""
        self._places: dict[Id, tuple[Id, bytes]] = {}
        self._why = ""
        self._steps = self._run()

    def step(self) -> bool:
        """Do a little; False: it is done. Raises :class:`Cannot`: then it has to be done again from the beginning."""
        return next(self._steps, True) is None

    def _run(self) -> Iterator[None]:
        for at, message in enumerate(self._parcel.read()):
            self._learn(message)
            if at % TOGETHER == 0:
                yield
        self._places = {
            id: (directory, name) for directory, names in self._names.items() for name, id in names.items() if id
        }
        yield
        yield from self._clear()
        yield from self._fill()
        yield from self._write()
        for id, whole in self._whole.items():
            if id in self._places:
                for change in states.correcting(self._objects.present(id), whole.present):
                    self._objects.apply(change)
                yield

    def _learn(self, message: object) -> None:
        """What comes later counts."""
        match message:
            case Every(directory):
                self._every.add(directory)
                self._names[directory] = {}
            case Gone(directory, names):
                self._names.setdefault(directory, {}).update(dict.fromkeys(names, _NOTHING))
            case Located(id, parent, name):
                self._names.setdefault(parent, {})[name] = id
            case Whole(parent, name, present):
                self._names.setdefault(parent, {})[name] = present.id
                self._whole[present.id] = message
                if message.missing:
                    self._new.add(present.id)

    # ---- names ----

    def _reach(self, id: Id) -> bool:
        """Is it found: where it belongs, or aside?"""
        chain: dict[Id, tuple[Id, bytes]] = {}
        above = id
        while above and above != ROOT and above not in self._found and above not in chain:
            chain[above] = self._places.get(above, (_NOTHING, b""))
            above = chain[above][0]
        for each, (parent, name) in reversed(chain.items()):
            self._mixture.locate(each, parent, name)
        return id == ROOT or id in self._found

    def _clear(self) -> Iterator[None]:
        """What lies in a directory that has to move is reached once that is aside. What never is was not here."""
        left, wanted = list(self._names), self._places.keys()
        while left:
            late = []
            for directory in left:
                if self._reach(directory):
                    self._clear_one(directory)
                    yield
                else:
                    late.append(directory)
            if len(late) == len(left) and not self._mixture.dig(wanted):
                return
            left = late
        self._mixture.dig(wanted)

    def _clear_one(self, directory: Id) -> None:
        names = self._names[directory]
        if directory in self._every:
            names = dict.fromkeys(self._objects.names(directory), _NOTHING) | names
        self._mixture.clear(directory, names)

    def _fill(self) -> Iterator[None]:
        """What is here finds its place first: whatever is missing then is new."""
        left = [(directory, name) for directory, names in self._names.items() for name in names if names[name]]
        may_make = False
        while left:
            late = []
            for at, (directory, name) in enumerate(left):
                if not self._put(directory, name, may_make):
                    late.append((directory, name))
                if at % TOGETHER == 0:
                    yield
            if len(late) == len(left) and may_make:
                raise Cannot(self._why or NOT_HERE)
            left, may_make = late, may_make or len(late) == len(left)

    def _put(self, directory: Id, name: bytes, may_make: bool) -> bool:
        id = self._names[directory][name]
        whole = self._whole.get(id)
        if not self._reach(directory):
            return False
        entry = self._objects.entry(directory, name)
        here = entry is not None and entry.id == id
        if whole is None:  # it was only named because of what lies in it
            return here or self._mixture.take(id, directory, name)
        try:
            self._mixture.whole(Whole(directory, name, whole.present, may_make and id in self._new))
        except Cannot as e:
            self._why = str(e)
            return False
        return True

    # ---- bytes ----

    def _write(self) -> Iterator[None]:
        for message in self._parcel.read():
            if isinstance(message, Written | Changed | Allocated) and message.id in self._places:
                self._objects.apply(message)
                yield
