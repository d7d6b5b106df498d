"""Test that a change is acknowledged only when the replicas have applied it, and have stored the in-sync set."""

from collections.abc import Callable
from functools import partial

import pytest

from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.messages import Located, ToReceiver
from hasys.directories.protocol.receiver_session import ReceiverSession
from tests.sim.directories.scripted import ScriptedWorld


@pytest.mark.parametrize("is_earlier_primary", [False, True])
def test_location_of_a_file_does_not_acknowledge_the_write_that_follows(
    monkeypatch: pytest.MonkeyPatch, is_earlier_primary: bool
) -> None:
    """A read from the socket can end between the two frames. Before 0.4.0, both had the number of the write."""
    world, on_message, in_transit = ScriptedWorld(), ReceiverSession.on_message, list[ToReceiver]()
    world.create("f")
    world.app().primary.forget(world.object_id("f"))

    def deliver_until_write(session: ReceiverSession, number: int, message: ToReceiver) -> None:
        if in_transit or isinstance(message, Written):
            in_transit.append(message)
        elif is_earlier_primary and isinstance(message, Located):
            on_message(session, number + 1, message)
        else:
            on_message(session, number, message)

    monkeypatch.setattr(ReceiverSession, "on_message", deliver_until_write)
    assert world.write("f", "text")
    assert in_transit
    assert set(world.members()) == {"n1"}


def test_write_waits_until_the_remaining_replica_has_stored_a_drop(monkeypatch: pytest.MonkeyPatch) -> None:
    world, on_stored, held = ScriptedWorld(3), ReceiverSession._on_in_sync_set_stored, list[Callable[[], None]]()
    world.create("f")
    monkeypatch.setattr(ReceiverSession, "_on_in_sync_set_stored", lambda *args: held.append(partial(on_stored, *args)))
    world.nodes["n3"].crash()
    assert not world.write("f", "text")
    assert (set(world.members()), world.read_text("f", "n2"), world.app().pending) == ({"n1", "n2"}, "text", 1)
    for confirm in held:
        confirm()
    world.run(0.5)
    assert (set(world.members()), world.app().pending) == ({"n1", "n2"}, 0)
