"""Move objects during a resync that scans whole trees, and check that the replicas end identical.

By default, each move is tried at a few of the steps. ``HASYS_TIMES=100`` tries it at every step.
"""

from contextlib import suppress
from dataclasses import dataclass
from itertools import count, takewhile
from unittest.mock import Mock, patch

import pytest

from hasys.directories.protocol import resync_journal, resync_moved_objects, resync_next_pass, resync_sender
from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.connected_replica_state import Peer
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.storage_interfaces import AccessError, ApplyError
from tests.sim.directories.connections import skip_serialization
from tests.sim.directories.scripted import ROOT, ScriptedWorld
from tests.sim.seeds import SEED_MULTIPLIER

# The root is visited first and z/y/x late, so these moves lead both behind the scan and ahead of it.
MOVES = {
    "file up": ["rename a/d/e/f f"],
    "file across": ["rename a/d/e/f z/y/x/f"],
    "file down": ["rename a/g z/y/x/g"],
    "directory up": ["rename a/d/e e"],
    "directory down": ["rename a/d z/y/x/d"],
    "directory in place": ["rename a/d a/c"],
    "link and unlink": ["link a/d/e/f f", "remove a/d/e/f"],
    "link": ["link a/d/e/f f"],
    "exchange of files": ["exchange a/g a/d/e/f"],
    "exchange of directories": ["exchange z a/d/e"],
    "and then its new directory": ["rename a/d/e/f z/y/x/f", "rename z/y/x x"],
    "and then its contents": ["rename a/d d", "rename d/e/f f"],
    "through a new directory": ["mkdir n", "rename a/d n/d", "rename n/d/e e"],
}
ENDLESS_MOVES = {
    "bystander": (["rename z/y/x z/y/w"], ["rename z/y/w z/y/x"]),
    "in place": (["rename a/d/e a/d/c"], ["rename a/d/c a/d/e"]),
    "across": (["rename a/d z/y/d"], ["rename z/y/d a/d"]),
    "nested": (["rename a/d/e a/d/c", "rename a b"], ["rename b a", "rename a/d/c a/d/e"]),
    "file": (["rename a/g a/h"], ["rename a/h a/g"]),
    "new directories": (["mkdir z/n", "mkdir z/n/m", "rename z/n/m m"], ["remove m", "remove z/n"]),
}
"""Two lists of operations, which alternate until the resync ends."""


@dataclass(frozen=True)
class Resync:
    """The state in which the receiver returns, and the pass in which objects move."""

    is_full: bool = True
    is_written: bool = True
    is_blank: bool = False
    is_remote: bool = False
    is_resumed: bool = False
    is_recovered: bool = False
    """Whether the primary restarts, and so has to rebuild the remote replica's dirty set from the log."""
    missed: tuple[str, ...] = ()
    """Further operations that the receiver has missed."""
    is_second_pass: bool = False
    """Whether ``a`` escapes the first pass, so that another one has to compare it or to search for its files."""


RESYNCS = {
    "empty": Resync(is_blank=True),
    "outdated": Resync(),
    "resumed": Resync(is_blank=True, is_resumed=True),
    "empty, second pass": Resync(is_blank=True, is_second_pass=True),
    "outdated, second pass": Resync(is_second_pass=True),
    "search": Resync(is_full=False, is_second_pass=True),
    "remote, empty": Resync(is_blank=True, is_remote=True),
    "remote, outdated": Resync(is_remote=True),
    "search for a link": Resync(is_full=False, is_written=False, missed=("write z/l new!", "remove z/l")),
    "missing link": Resync(is_written=False, is_second_pass=True, missed=("link z/y/a/d/e/f h",)),
    "recovery": Resync(is_full=False, is_remote=True, is_recovered=True),
    "recovery with a search": Resync(
        is_full=False, is_remote=True, is_recovered=True, is_written=False, missed=("write z/l new!", "remove z/l")
    ),
    "recovery of a tree": Resync(
        is_full=False, is_remote=True, is_recovered=True, is_written=False, missed=("edit a/d/e/f",)
    ),
}


class SteppedWorld(ScriptedWorld):
    """A world in which the resync of n2 advances only on request."""

    def __init__(self, resync: Resync, write_back: bool) -> None:
        super().__init__(1 if resync.is_remote else 2, remote_names=["n2"] if resync.is_remote else [])
        self.resync_interval = 0.001
        self.primary, receiver = self.app().primary, self.nodes["n2"]
        top = "z/y/a" if resync.is_second_pass else "a"
        files = f"{top}/d/e/f", f"{top}/g"
        for path in ("z", "z/y", "z/y/x", top, f"{top}/d", f"{top}/d/e", *files):
            self.create(path, directory=path not in files)
        for path in files:
            self.write(path, "old!" * 4)
        if "remove z/l" in resync.missed:
            self.link(files[0], "z/l")
        self.run(15)
        assert self.compare_replicas()
        receiver.crash()
        if resync.is_written:
            for path in files:
                self.write(path, "new!" * 4)
            self.chmod(f"{top}/d/e", 0o700)
        for command in resync.missed:
            self.perform(command)
        if resync.is_recovered:
            self.move_group("n1")
            self.primary = self.app().primary
        if resync.is_full:
            receiver.forget_history(resync.is_blank)
        self.app().write_back = self.primary.logs_ahead = write_back
        self._run_step, self.primary.run_background_step = self.primary.run_background_step, lambda: False
        self._reconnect()
        if resync.is_resumed:
            while not self.read_text(files[0], "n2"):
                assert self.step()
                self.run(0.05)
            self.run(2)
            receiver.crash()
            self._reconnect()
        if resync.is_second_pass:
            while ROOT not in self.sender._filled:
                assert self.step()
            with patch.object(resync_moved_objects, "MAX_MOVED_OBJECTS", 0):
                self.perform(f"rename {top} a")

    def check(self) -> None:
        """Skip the invariants, which take most of the time. Only the final state matters here."""

    def _reconnect(self) -> None:
        deadline = self.clock.now + 30
        while "n2" in self.primary.peers:
            assert self.clock.step() < deadline
        self.nodes["n2"].boot()
        while not self._is_scanning():
            assert self.clock.step() < deadline
        self.sender = self.primary.peers["n2"].join

    def _is_scanning(self) -> bool:
        peer = self.primary.peers.get("n2")
        return bool(peer and (peer.join or (peer.async_sender and peer.async_sender._recovery)))

    def step(self) -> bool:
        """Do one step of the resync. Return False if it has ended."""
        deadline = self.clock.now + 30
        while self._is_scanning():
            if self._run_step():
                return True
            assert self.clock.step() < deadline
        return False

    def perform(self, command: str) -> None:
        operation, *paths = command.split()
        for path in paths:
            with suppress(KeyError):
                self.app()._look_up(self.object_id(path))
        if operation == "write":  # The log then names this link of the file.
            self.app().objects.locate(self.object_id(paths[0]), *self._split(paths[0]))
        before = self.history.index
        if operation == "mkdir":
            self.create(*paths, directory=True)
        elif operation == "exchange":
            self.rename(*paths, exchange=True)
        else:
            getattr(self, operation)(*paths)
        assert self.history.index > before

    def edit(self, path: str) -> None:
        """Change a file such that only a record for the whole tree covers it."""
        self.app().objects.apply(Written(self.object_id(path), 0, b"edit", 1))
        self.primary.replica.log.add([IntentRecord(ROOT, extent_count=ALL_EXTENTS)], lambda: None)
        self.create("other")

    def ends_identical(self) -> bool:
        assert not all(self.step() for _ in range(2000))
        if self.remote_names:  # Its state is defined only after a batch.
            self.primary.run_background_step = self._run_step
            self.run(10)
        return self.compare_replicas()


def _survives(resync: Resync, write_back: bool, steps: int, move: str) -> bool:
    world = SteppedWorld(resync, write_back)
    for _ in range(steps):
        world.step()
    for command in MOVES[move]:
        world.perform(command)
    return world.ends_identical()


@pytest.mark.parametrize(
    ("write_back", "max_moved"), [(False, 100), (True, 100), (True, 0), pytest.param(False, 1, marks=pytest.mark.deep)]
)
@pytest.mark.parametrize("name", RESYNCS)
def test_no_move_hides_an_object(name: str, write_back: bool, max_moved: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resync_journal, "PINGS_PER_SAVE", 1)
    monkeypatch.setattr(resync_moved_objects, "MAX_MOVED_OBJECTS", max_moved)
    with skip_serialization():
        world = SteppedWorld(RESYNCS[name], write_back)
        length = next(steps for steps in range(1, 2000) if not world.step())
        stride = max(length // (2 * SEED_MULTIPLIER), 1)
        cases = [
            (steps, move)
            for index, move in enumerate(MOVES)
            for steps in range((index + write_back * stride // 2) % stride, length, stride)
        ]
        assert length > 3
        assert not [case for case in cases if not _survives(RESYNCS[name], write_back, *case)]


def _ends_during(world: SteppedWorld, move: str, interval: int, steps: int) -> bool:
    for step in range(steps):
        for command in () if step % interval else ENDLESS_MOVES[move][step // interval % 2]:
            world.perform(command)
        if not world.step():
            return True
    return False


@pytest.mark.parametrize(("write_back", "interval"), [(False, 1), (True, 11)])
@pytest.mark.parametrize("name", RESYNCS)
def test_resync_ends_although_the_moves_do_not(
    name: str, write_back: bool, interval: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resync_journal, "PINGS_PER_SAVE", 1)
    with skip_serialization():
        for move in ENDLESS_MOVES:
            world = SteppedWorld(RESYNCS[name], write_back)
            assert _ends_during(world, move, interval, 500), move
            assert world.ends_identical(), move


def test_next_pass_finds_an_object_that_has_returned_to_an_earlier_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resync_moved_objects, "MAX_MOVED_OBJECTS", 0)
    world = SteppedWorld(Resync(), write_back=False)
    while ROOT not in world.sender._filled:
        assert world.step()
    for command in ("rename a/d/e/f f", "rename f a/f", "rename a/f g", "rename g f"):
        world.perform(command)
    assert world.ends_identical()


@pytest.mark.parametrize("error", [ApplyError("too many open files"), OSError()])
@pytest.mark.parametrize("name", ["outdated", "recovery"])
def test_failed_lookup_loses_neither_the_change_nor_the_moved_object(name: str, error: Exception) -> None:
    world = SteppedWorld(RESYNCS[name], write_back=False)
    while world.step() and world.sender and ROOT not in world.sender._filled:
        pass
    scan = world.sender or world.primary.peers["n2"].async_sender._recovery
    with patch.object(scan, "_objects", Mock(**{"location.side_effect": error, "entry.side_effect": error})):
        world.perform("rename a/d/e e")
    assert world.ends_identical()


def _survives_access_error(resync: Resync, method: str, skipped_calls: int) -> bool | None:
    """Let one call of the primary's store fail. Return None if the resync and its batch make too few calls."""
    world = SteppedWorld(resync, write_back=False)
    objects, calls = world.app().objects, count()
    original = getattr(objects, method)

    def fail_once(*arguments: object) -> object:
        if next(calls) == skipped_calls:
            raise AccessError("too many open files")
        return original(*arguments)

    world.primary.run_background_step = world._run_step
    with patch.object(objects, method, fail_once):
        world.run(8)
    return world.compare_replicas() if next(calls) > skipped_calls else None


@pytest.mark.parametrize("method", ["entries", "locate", "digest"])
@pytest.mark.parametrize("name", ["search for a link", "recovery with a search"])
def test_object_that_cannot_be_read_is_not_taken_for_removed(name: str, method: str) -> None:
    with skip_serialization():
        results = (_survives_access_error(RESYNCS[name], method, calls) for calls in range(100))
        assert set(takewhile(lambda result: result is not None, results)) == {True}


def test_file_is_searched_for_if_its_new_link_was_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resync_next_pass, "MAX_REMEMBERED_LINKS", 1)
    world = SteppedWorld(Resync(), write_back=False)
    while ROOT not in world.sender._filled:
        assert world.step()
    for command in ("link a/d/e/f f", "link a/g g", "remove a/d/e/f"):
        world.perform(command)
    assert len(world.sender._links._records) == 1
    assert world.ends_identical()


@pytest.mark.parametrize("is_in_its_pass", [False, True])
@pytest.mark.parametrize("commands", [("remove z/w", "create z/v", "remove z/v"), ("link z/w z/y/w", "remove z/w")])
def test_postponed_write_causes_no_search_if_its_file_is_removed_or_moved(
    commands: tuple[str, ...], is_in_its_pass: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A busy application deletes more files during a long pass than the resync remembers."""
    monkeypatch.setattr(resync_sender, "MAX_REMEMBERED_DELETIONS", 1)
    world = SteppedWorld(Resync(is_full=False), write_back=False)
    world.perform("create z/w")
    with patch.object(Peer, "is_resync_backlog_full", return_value=True):
        world.perform("write z/w late")
    while is_in_its_pass and world.sender._first_pass:
        assert world.step()
    for command in commands:
        world.perform(command)
    assert not any(world.step() and world.sender._full_scan for _ in range(200))
    assert world.ends_identical()


def test_moves_of_objects_without_work_take_no_memory() -> None:
    world = SteppedWorld(Resync(is_full=False), write_back=False)
    for command in ("create z/new", "rename z/new z/y/new", "link z/y/new z/link", "rename z/y/x z/x"):
        world.perform(command)
    assert not any(vars(world.sender._next).values())
    assert not world.sender._links._records
    assert world.ends_identical()


@pytest.mark.parametrize("write_back", [False, True])
def test_copy_that_a_failed_rename_has_left_behind_is_not_taken_for_current(write_back: bool) -> None:
    world = SteppedWorld(Resync(is_blank=True, missed=("mkdir z/y/x/w", "mkdir z/y/x/w/v")), write_back)
    while world.object_id("a") not in world.sender._filled or world.read_text("a/g", "n2") != "new!" * 4:
        assert world.step()
    world.perform("rename a/g z/y/x/w/v/g")
    while world.read_text("z/y/x/w/v/g", "n2") != "new!" * 4:
        assert world.step()
        world.run(0.05)
    assert world.read_text("a/g", "n2")
    world.perform("write z/y/x/w/v/g last")
    world.perform("rename z/y/x/w/v/g a/g")
    world.primary.stream.forget(world.object_id("a/g"))
    world.run(0.05)
    assert world.ends_identical()


def test_first_batch_does_not_use_a_copy_that_a_failed_rename_has_left_behind() -> None:
    world = SteppedWorld(Resync(is_blank=True, is_remote=True, missed=("mkdir z/y/x/w", "mkdir z/y/x/w/v")), False)
    while world.object_id("a") not in world.sender._filled:
        assert world.step()
    world.perform("rename a z/y/x/w/v/a")
    world.primary.stream.forget(world.object_id("z/y/x/w/v/a"))
    while not world.read_text("z/y/x/w/v/a/g", "n2"):
        assert world.step()
    world.perform("create z/y/x/w/v/a/later")
    assert not all(world.step() for _ in range(2000))
    world.perform("rename z/y/x/w/v/a a")
    assert world.ends_identical()


def test_file_that_loses_its_only_name_on_the_replica_during_its_transfer_is_sent_whole() -> None:
    """The replica lacks the other hard link, so it has to create the file again."""
    resync = Resync(is_full=False, is_written=False, missed=("write a/g new!", "link a/g a/d/e/h"))
    world = SteppedWorld(resync, write_back=False)
    file = world.object_id("a/g")
    with patch.object(world.sender._blocks, "step", return_value=None):
        while file not in world.sender._blocks:
            assert world.step()
        world.perform("remove a/g")
        while world.object_id("a/d/e") not in world.sender._filled:
            assert world.step()
    assert world.ends_identical()
