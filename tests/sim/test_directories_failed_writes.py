"""Test what a replica holds while the primary resends a write that has failed partway."""

import pytest

from hasys.directories.protocol.changes import Change, Written
from tests.sim.directories.filesystem import cells
from tests.sim.directories.scripted import ScriptedWorld


def test_file_never_grows_ahead_of_its_resent_data(monkeypatch: pytest.MonkeyPatch) -> None:
    world, data, seen = ScriptedWorld(), b"abcdefghijklmnopqrst", list[bytes]()
    world.create("file")
    app, standby, id = world.app(), world.nodes["n2"].receiver, world.object_id("file")
    assert standby is not None
    objects = standby.replica.objects
    apply = objects.apply

    def apply_and_read(change: Change) -> None:
        apply(change)
        seen.append(objects.read(id, 0, len(data)))

    monkeypatch.setattr(objects, "apply", apply_and_read)
    app.objects.apply(Written(id, 0, data, 7))
    world.history.record(app.branch, cells(app.objects.disk.tree))
    app.primary.resend_range(id, 0, len(data), lambda: None)
    world.run(0.5)
    assert [contents for contents in seen if not data.startswith(contents)] == []
    assert seen[-1] == data
