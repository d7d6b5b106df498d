"""Test that a replica acknowledges only changes that it has applied."""

from __future__ import annotations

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
