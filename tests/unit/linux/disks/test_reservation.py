"""Test the protocol of reservations on a fake LUN, with pauses before every command."""

from collections.abc import Collection
from contextlib import suppress
from functools import partial
from itertools import count, product

import pytest

from hasys.linux.disks import reservation
from hasys.linux.disks.scsi import Rejected, ReservationConflict, ScsiError, ScsiPath, Unsupported
from tests.support.scsi_target import GOOD, Answer, FakeLun, check_condition

MAX_COMMANDS = 30


def paths_of(lun: FakeLun, node: str) -> list[ScsiPath]:
    paths = [ScsiPath(f"{node}{number}") for number in (1, 2)]
    for path in paths:
        path._execute = partial(lun.execute, path.node)  # type: ignore[method-assign]
    return paths


class Paused(Exception):
    pass


class Contender:
    """A node that acquires the LUN one command at a time. Each step replays the answers that it has had."""

    def __init__(self, lun: FakeLun, name: str, key: int) -> None:
        self.lun, self.name, self.key, self.seen = lun, name, key, set(lun.keys.values())
        self.answers: list[Answer] = []
        self.is_done = self.is_mounted = False

    def step(self) -> None:
        replay, limit = iter(list(self.answers)), len(self.answers) + 1

        def execute(path: str, command: bytes, data: bytes) -> Answer:
            if (answer := next(replay, None)) is None:
                if len(self.answers) == limit:
                    raise Paused
                self.answers.append(answer := self.lun.execute(path, command, data))
            return answer

        paths = paths_of(self.lun, self.name)
        for path in paths:
            path._execute = partial(execute, path.node)  # type: ignore[method-assign]
        try:
            reservation.acquire(paths, self.key, self.seen)
            self.is_done = self.is_mounted = True
        except Paused:
            pass
        except ReservationConflict:
            self.is_done = True


def writers(lun: FakeLun, nodes: Collection[str]) -> set[str]:
    return {node for node in nodes if lun.accepts_writes(f"{node}1") or lun.accepts_writes(f"{node}2")}


@pytest.mark.parametrize("previous", ["", "a", "b", "c"])
def test_only_the_last_node_to_mount_can_write_wherever_both_pause(previous: str) -> None:
    for pauses in product(range(12), repeat=2):
        lun, mounted = FakeLun(), ["c"] if previous == "c" else []
        if previous:
            reservation.acquire(paths_of(lun, previous), 1, ())
        contenders: dict[str, Contender] = {}
        for name, steps in zip("abab", (*pauses, MAX_COMMANDS, MAX_COMMANDS), strict=True):
            node = contenders.setdefault(name, Contender(lun, name, ord(name)))
            for _ in range(steps):
                if not node.is_done:
                    node.step()
                    mounted += [name] * node.is_mounted
                    assert writers(lun, mounted) <= set(mounted[-1:]), pauses
                    assert lun.holder or not (previous or mounted), pauses
        assert all(node.is_done for node in contenders.values())
        reservation.acquire(paths_of(lun, "b"), 2, set(lun.keys.values()))  # No remnant keeps the next start out.
        assert writers(lun, "abc") == {"b"}


@pytest.mark.parametrize("previous", ["", "a", "b"])
def test_resumed_node_does_not_disturb_its_successor(previous: str) -> None:
    for pause in range(12):
        lun = FakeLun()
        if previous:
            reservation.acquire(paths_of(lun, previous), 1, ())
        old = Contender(lun, "a", 2)
        for _ in range(pause):
            old.step()
        reservation.acquire(paths_of(lun, "b"), 3, set(lun.keys.values()))
        for _ in range(MAX_COMMANDS):
            old.step()
        assert lun.keys == {"b1": 3, "b2": 3}, pause
        assert writers(lun, "ab") == {"b"}


@pytest.mark.parametrize("pause", range(6))
def test_late_path_cannot_write_wherever_a_failover_interrupts_its_admission(pause: int) -> None:
    lun, commands = FakeLun(), count()
    first, late = paths_of(lun, "a")
    reservation.acquire([first], 1, ())

    def execute(command: bytes, data: bytes) -> Answer:
        if next(commands) == pause:
            reservation.acquire(paths_of(lun, "b"), 2, {1})
        return lun.execute("a2", command, data)

    late._execute = execute  # type: ignore[method-assign]
    with suppress(ReservationConflict):
        reservation.admit([late], 1)
    assert lun.keys == ({"b1": 2, "b2": 2} if pause < next(commands) else {"a1": 1, "a2": 1})


def test_key_that_appears_during_an_acquisition_fails_it() -> None:
    """The reservation would not keep that path from writing."""
    lun = FakeLun()
    node = Contender(lun, "a", 2)
    while "a2" not in lun.keys:
        node.step()
    lun.keys["b1"] = 9
    for _ in range(MAX_COMMANDS):
        node.step()
    assert (node.is_done, node.is_mounted) == (True, False)


def test_failed_attempt_keeps_the_earlier_reservation_of_the_same_node() -> None:
    lun = FakeLun()
    reservation.acquire(paths := paths_of(lun, "a"), 1, ())

    def lose_new_key(path: str, command: bytes, data: bytes) -> Answer:
        is_lost = command[:2] == b"\x5f\x06" and any(data[8:16])
        return check_condition(2, 0x04) if is_lost else lun.execute(path, command, data)

    for path in paths:
        path._execute = partial(lose_new_key, path.node)  # type: ignore[method-assign]
    with pytest.raises(ScsiError):
        reservation.acquire(paths, 2, {1})
    assert writers(lun, "ab") == {"a"}


@pytest.mark.parametrize("down", ["a1", "a2"])
def test_one_working_path_is_enough(down: str) -> None:
    lun = FakeLun()
    reservation.acquire(paths_of(lun, "b"), 1, ())
    lun.down = {down}
    assert reservation.acquire(paths_of(lun, "a"), 2, {1})["unregistered"] == [down]
    assert writers(lun, "ab") == {"a"}


def test_inspection_tells_who_holds_the_lun_and_registers_nothing() -> None:
    lun, key = FakeLun(), 7 << 32
    reservation.acquire(paths_of(lun, "a"), key, ())
    assert reservation.inspect(paths_of(lun, "a"), owner=7)["registered"] == ["a1", "a2"]
    assert reservation.inspect(paths_of(lun, "b"), owner=7)["unregistered"] == ["b1", "b2"]
    with pytest.raises(ReservationConflict):
        reservation.release(paths_of(lun, "b"), key)
    assert (lun.keys, lun.persists) == ({"a1": key, "a2": key}, True)


def test_storage_without_the_optional_features_is_reserved() -> None:
    lun = FakeLun()
    lun.can_persist, lun.unknown_actions = False, {5}
    reservation.acquire(paths_of(lun, "a"), 1, ())
    reservation.acquire(paths_of(lun, "b"), 2, {1})
    assert writers(lun, "ab") == {"b"}


def test_storage_without_this_type_of_reservation_keeps_no_key() -> None:
    lun = FakeLun()
    lun.unknown_actions = {1}
    with pytest.raises(Unsupported):
        reservation.acquire(paths_of(lun, "a"), 1, ())
    assert lun.keys == {}


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (check_condition(5, 0x20), Unsupported),
        ((2, bytes([0x72, 5, 0x24]), b""), Unsupported),
        (check_condition(5, 0x25), Rejected),  # The LUN is no longer mapped.
        (check_condition(2, 0x04), Rejected),
        (check_condition(6, 0x29), ScsiError),
        ((0x08, b"", b""), ScsiError),
        ((GOOD, b"", b""), ScsiError),
        ((GOOD, b"", bytes(7) + b"\x08"), ScsiError),
    ],
)
def test_only_a_refusal_of_the_command_means_unsupported(answer: Answer, error: type[ScsiError]) -> None:
    path = ScsiPath("a1")
    path._execute = lambda command, data: answer  # type: ignore[method-assign]
    with pytest.raises(ScsiError) as raised:
        path.read_keys()
    assert raised.type is error


def test_device_that_is_not_scsi_is_unsupported() -> None:
    assert reservation.execute("inspect", ["/dev/null"])["is_unsupported"]
