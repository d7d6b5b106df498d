"""Apply a completely spooled batch to an asynchronous replica.

The operation is idempotent, so it can be restarted from the beginning after a crash. It has three phases:

1. Every object whose name now belongs to another object moves to the staging directory.
2. Each name gets its object, from the staging directory if the replica already had it.
3. File data is written, and the sizes and times that the writes have changed are corrected.
"""

from collections.abc import Generator, Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from stat import S_ISDIR

from hasys.directories.protocol import object_diff
from hasys.directories.protocol.changes import ROOT, STAGING, Allocated, AttributesChanged, ObjectId, Written
from hasys.directories.protocol.environment_interfaces import Callback, Spool
from hasys.directories.protocol.messages import AbsentNames, FullListing, Located, PutObject
from hasys.directories.protocol.resync_receiver import LocatedObjects, ResyncReceiver
from hasys.directories.protocol.storage_interfaces import ApplyError, ObjectMissingError, ObjectStore

_NO_OBJECT: ObjectId = b""
ITEMS_PER_STEP = 64
"""The number of names or messages that one step processes."""


class BatchApplier:
    """Applies one batch in small steps. Threads list the directories and read their entries first."""

    def __init__(
        self, objects: ObjectStore, located: LocatedObjects, resync: ResyncReceiver, spool: Spool, on_ready: Callback
    ) -> None:
        """Create the applier. ``on_ready`` is called whenever :attr:`is_waiting` ends."""
        self.is_waiting = False
        """Whether a thread is reading for the next step, which must not be taken yet."""
        self._on_ready = on_ready
        self._objects = objects
        self._located = located
        self._resync = resync
        self._spool = spool
        self._names: dict[ObjectId, dict[bytes, ObjectId]] = {}
        self._fully_listed: set[ObjectId] = set()
        self._final_states: dict[ObjectId, PutObject] = {}
        """The state that each object must have at the end."""
        self._creatable: set[ObjectId] = set()
        """The objects that this replica may never have had."""
        self._locations: dict[ObjectId, tuple[ObjectId, bytes]] = {}
        self._last_error = ""
        """The text of the last error, or "" if there was none or it reported a missing object."""
        self._steps = self._run()

    def step(self) -> bool:
        """Do a small amount of work, and return False once the batch is applied.

        Raises :class:`ApplyError`, after which the batch must be applied again from the beginning.
        """
        return next(self._steps, True) is None

    def _run(self) -> Iterator[None]:
        yield from self._release_located()
        for index, message in enumerate(self._spool.read()):
            self._index_message(message)
            if index % ITEMS_PER_STEP == 0:
                yield
        for index, (directory, name) in enumerate(self._wanted_names()):
            self._locations[self._names[directory][name]] = directory, name
            if index % ITEMS_PER_STEP == 0:
                yield
        yield from self._stage_conflicts()
        yield from self._place_objects_under_names()
        yield from self._write_data()
        for id, put in self._final_states.items():
            if id in self._locations:
                for change in object_diff.corrective_changes(self._objects.get_state(id), put.state):
                    self._objects.apply(change)
                yield
        yield from self._release_located()

    def _release_located(self) -> Iterator[None]:
        while self._located.forget_some(ITEMS_PER_STEP):
            yield

    def _wanted_names(self) -> Iterator[tuple[ObjectId, bytes]]:
        return ((directory, name) for directory, names in self._names.items() for name in names if names[name])

    def _index_message(self, message: object) -> None:
        """Record what a message says about names and objects. A later message overrides an earlier one."""
        match message:
            case FullListing(directory):
                self._fully_listed.add(directory)
                self._names[directory] = {}
            case AbsentNames(directory, names):
                self._names.setdefault(directory, {}).update(dict.fromkeys(names, _NO_OBJECT))
            case Located(id, parent, name):
                self._names.setdefault(parent, {})[name] = id
            case PutObject(parent, name, state):
                self._names.setdefault(parent, {})[name] = state.id
                self._final_states[state.id] = message
                if message.may_create:
                    self._creatable.add(state.id)

    # ---- reads in threads

    def _on_read(self) -> None:
        self.is_waiting = False
        self._on_ready()

    def _list_names(self, directory: ObjectId) -> Generator[None, None, Iterable[bytes]]:
        """Return the names in a directory. They are current, because nothing but the batch changes the replica."""
        listed: list[bytes] | None = None

        def on_listed(names: list[bytes] | None) -> None:
            nonlocal listed
            listed = names
            self._on_read()

        self.is_waiting = True
        self._objects.list_ahead(directory, False, on_listed)
        yield
        return self._objects.list_names(directory) if listed is None else listed

    def _read_entries(self, directory: ObjectId, names: list[bytes]) -> Iterator[None]:
        self.is_waiting = True
        self._objects.read_entries_ahead(directory, names, False, self._on_read)
        yield

    # ---- directory entries

    def _locate(self, id: ObjectId) -> bool:
        """Try to locate an object at its final location or in the staging directory, and return whether that worked."""
        links: dict[ObjectId, tuple[ObjectId, bytes]] = {}
        current = id
        while current and current != ROOT and current not in self._located and current not in links:
            links[current] = self._locations.get(current, (_NO_OBJECT, b""))
            current = links[current][0]
        for link_id, (parent, name) in reversed(links.items()):
            self._resync.locate(link_id, parent, name)
        return id == ROOT or id in self._located

    def _stage_conflicts(self) -> Iterator[None]:
        """Move every object whose name belongs to another object to the staging directory.

        The contents of a directory that has to move become reachable once that directory is staged. A directory that
        never becomes reachable does not exist on this replica.
        """
        remaining = list(self._names)
        while remaining:
            deferred = []
            for directory in remaining:
                if self._locate(directory):
                    yield from self._stage_conflicts_in(directory)
                else:
                    deferred.append(directory)
                    yield
            if len(deferred) == len(remaining) and not (yield from self._extract_from_unwanted_directories()):
                return
            remaining = deferred
        yield from self._extract_from_unwanted_directories()

    def _stage_conflicts_in(self, directory: ObjectId) -> Iterator[None]:
        wanted = self._names[directory]
        present = (yield from self._list_names(directory)) if directory in self._fully_listed else ()
        for names in _split(chain((name for name in present if name not in wanted), wanted)):
            yield from self._read_entries(directory, names)
            self._resync.stage_conflicts(directory, {name: wanted.get(name, _NO_OBJECT) for name in names})

    def _extract_from_unwanted_directories(self) -> Generator[None, None, bool]:
        """Move wanted objects out of staged directories that are not wanted. Return False if there were none."""
        remaining: list[tuple[ObjectId, ObjectId, bytes]] = []
        for names in _split(name for id, name in self._resync.list_staged() if id not in self._locations):
            entries = filter(None, (self._objects.entry(STAGING, name) for name in names))
            remaining += ((entry.id, STAGING, entry.name) for entry in entries if S_ISDIR(entry.mode))
            yield
        has_moved = False
        while remaining:
            directory, parent, name = remaining.pop()
            with suppress(ApplyError):  # the placement reports an object that stays missing
                self._located.locate(directory, parent, name)
                for names in _split((yield from self._list_names(directory))):
                    yield from self._read_entries(directory, names)
                    for entry in self._objects.entries(directory, names):
                        if entry.id in self._locations:
                            self._resync.stage(directory, entry.name, entry.id)
                            has_moved = True
                        elif S_ISDIR(entry.mode):
                            remaining.append((entry.id, directory, entry.name))
        return has_moved

    def _place_objects_under_names(self) -> Iterator[None]:
        """Put each file or directory of the batch under the name that it has on the primary.

        Existing objects are placed first, so that any object still missing is new.
        """
        remaining = list(self._wanted_names())
        may_create = False
        while remaining:
            deferred = []
            for index, (directory, name) in enumerate(remaining):
                if not self._place_object(directory, name, may_create):
                    deferred.append((directory, name))
                if index % ITEMS_PER_STEP == 0:
                    yield
            if len(deferred) == len(remaining) and may_create:
                raise ApplyError(self._last_error) if self._last_error else ObjectMissingError()
            remaining, may_create = deferred, may_create or len(deferred) == len(remaining)

    def _place_object(self, directory: ObjectId, name: bytes, may_create: bool) -> bool:
        """Put the right object under one name. Return False if that is not possible yet."""
        id = self._names[directory][name]
        put = self._final_states.get(id)
        if not self._locate(directory):
            return False
        entry = self._objects.entry(directory, name)
        in_place = entry is not None and entry.id == id
        if put is None:  # only listed as the ancestor of a changed object
            return in_place or self._resync.place_existing_object(id, directory, name)
        try:
            self._resync.apply_object_state_and_name(
                PutObject(directory, name, put.state, may_create and id in self._creatable)
            )
        except ApplyError as e:
            self._last_error = "" if isinstance(e, ObjectMissingError) else str(e)
            return False
        return True

    # ---- file data

    def _write_data(self) -> Iterator[None]:
        for index, message in enumerate(self._spool.read()):
            if isinstance(message, Written | AttributesChanged | Allocated) and message.id in self._locations:
                self._objects.apply(message)
                yield
            elif index % ITEMS_PER_STEP == 0:
                yield


def _split(names: Iterable[bytes]) -> Iterator[list[bytes]]:
    remaining = iter(names)
    while part := list(islice(remaining, ITEMS_PER_STEP)):
        yield part
