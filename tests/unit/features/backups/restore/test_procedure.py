"""Interrupt a restore at every step, any number of times, by exploring all states that a replica can reach.

The replica of a Standby or of another site is a state that the Active has passed through, so it is among them.
"""

from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import product

import pytest

from hasys.features.backups.restore.procedure import carry_out, choose_marker
from hasys.model.data_restore import ACCEPTED, DONE, Marker, Source
from hasys.model.errors import HasysError, Refused
from tests.proofs import proves

pytestmark = pytest.mark.anyio
PATHS = ("0", "1")


@dataclass(frozen=True)
class Replica:
    files: tuple[str, ...] = ("old", "old")
    markers: tuple[Marker | None, ...] = (None, None)
    is_durable: bool = True
    requests: int = 0
    """The number of restores so far. The second one can begin in any state of the first."""

    def normalized(self) -> Replica:
        """Keep only the order of the sequence numbers, so that there are finitely many states."""
        order = sorted({marker.sequence for marker in self.markers if marker})
        return replace(self, markers=tuple(m and replace(m, sequence=order.index(m.sequence)) for m in self.markers))


class Node:
    """Carries out the steps on a model, and records each state that a power loss could leave."""

    def __init__(self, replica: Replica, fault: str) -> None:
        self.states, self._fault = [replica], fault
        self._data = ""

    def _set(self, field: str, path: str, value: object, **more: bool) -> None:
        values = list(getattr(self.states[-1], field))
        values[int(path)] = value
        self.states.append(replace(self.states[-1], **{field: tuple(values)}, **more))

    def _fail_at(self, step: str) -> None:
        if self._fault == step:
            raise Refused(step)

    async def write_marker(self, path: str, marker: Marker | None) -> None:
        self._set("markers", path, marker)

    async def enter(self, marker: Marker) -> None:
        self.marker = marker

    async def obtain(self, marker: Marker) -> tuple[str, ...]:
        self._fail_at("obtain")
        self._data = marker.source.backup
        return PATHS[:1] if self._fault == "partial" else PATHS

    async def keep_previous(self, marker: Marker) -> Source:
        self._fail_at("keep")
        assert_whole(self.states[-1])
        return Source(1.0, copy=self.states[-1].files[0])

    async def replace_files(self, *, is_repeated: bool) -> None:
        assert all(marker and marker.previous.copy for marker in self.states[-1].markers)
        is_durable = is_repeated or self.states[-1].is_durable
        for path in PATHS:
            self._set("files", path, "torn", is_durable=False)
            self._fail_at("replace")
            self._set("files", path, self._data)
        self.states.append(replace(self.states[-1], is_durable=is_durable))

    async def wait_for_database(self, marker: Marker) -> None:
        assert_whole(self.states[-1])
        self._fail_at("database")

    async def abandon(self, marker: Marker, error: HasysError) -> None:
        assert_whole(self.states[-1])

    async def start(self, armed: Marker | None) -> bool:
        """Return whether the service starts."""
        with suppress(Refused):
            if marker := choose_marker(self.states[-1].markers, armed):
                await carry_out(marker, PATHS, self)
            return True
        return False


def assert_whole(replica: Replica) -> None:
    assert set(replica.files) in ({"old"}, {"a"}, {"b"})
    assert replica.is_durable


@pytest.mark.parametrize("database", ["", "db"])
@proves("K10")
async def test_service_never_starts_on_mixed_files_and_every_restore_can_be_finished(database: str) -> None:
    seen, pending = {Replica()}, [Replica()]
    while pending:
        replica = pending.pop()
        name = "ab"[replica.requests % 2]
        requests = [None, Marker(name, "n1", Source(1.0, name), database=database)]
        for armed, fault in product(requests[: 3 - replica.requests], ("", "obtain", "keep", "replace", "database")):
            node = Node(replace(replica, requests=replica.requests + bool(armed)), fault)
            if await node.start(armed):
                assert_whole(node.states[-1])
                assert not any(node.states[-1].markers)
                assert fault or not armed or node.states[-1].files[0] == armed.source.backup
            else:
                assert fault
            found = {state.normalized() for state in node.states} - seen
            seen |= found
            pending += found
    assert len(seen) > 100


@pytest.mark.parametrize("fault", ["", "keep"])
async def test_marker_that_returns_after_a_power_loss_does_not_revert_later_writes(fault: str) -> None:
    first = Node(Replica(), fault)
    assert await first.start(Marker("1", "n1", Source(1.0, "a")))
    second = Node(replace(first.states[-2], files=("b", "b")), "")
    assert await second.start(None)
    assert second.states[-1] == Replica(("b", "b"))


async def test_backup_that_lacks_a_mixed_directory_does_not_finish_a_restore() -> None:
    first = Node(Replica(), "replace")
    assert not await first.start(Marker("1", "n1", Source(1.0, "a")))
    assert not await Node(first.states[-1], "partial").start(Marker("2", "n1", Source(1.0, "b")))


async def test_marker_of_a_former_group_replaces_nothing_without_a_request_and_a_copy() -> None:
    former = Node(Replica(), "replace")
    assert not await former.start(Marker("1", "n1", Source(1.0, "a"), owner="former"))
    repaired = replace(former.states[-1], files=("b", "b"), is_durable=True)
    node, request = Node(repaired, ""), Marker("2", "n1", Source(1.0, "a"))
    assert (await node.start(None), node.states) == (False, [repaired])
    assert not await Node(repaired, "keep").start(request)
    assert (await node.start(request), node.marker.previous.copy) == (True, "b")
    only_begun = Node(former.states[1], "")
    assert (await only_begun.start(None), only_begun.states[-1]) == (True, Replica())


async def test_restore_over_an_unfinished_one_can_be_undone_to_the_original_data() -> None:
    first = Node(Replica(), "replace")
    assert not await first.start(Marker("1", "n1", Source(1.0, "a")))
    second = Node(first.states[-1], "")
    assert await second.start(Marker("2", "n2", Source(1.0, "b")))
    assert (second.marker.phase, second.marker.previous.copy) == (DONE, "old")


async def test_administrator_can_accept_mixed_files_when_no_backup_is_left() -> None:
    first = Node(Replica(), "replace")
    assert not await first.start(Marker("1", "n1", Source(1.0, "a")))
    second = Node(first.states[-1], "obtain")
    assert await second.start(Marker("2", "n1", Source(), phase=ACCEPTED))
    for state in second.states[1:]:
        assert await (third := Node(state, "obtain")).start(None)
        assert third.states[-1] == replace(first.states[-1], markers=(None, None))
