"""Test the sequence numbers of the change stream."""

import random
from stat import S_IFREG
from unittest.mock import Mock

from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.changes import ROOT, Created, Written
from hasys.directories.protocol.connected_replica_state import Peer
from hasys.directories.protocol.messages import Located
from hasys.directories.protocol.wire import FrameDecoder
from tests.sim.directories.filesystem import Disk, FakeObjectStore


def test_location_does_not_carry_the_number_of_the_change_that_follows() -> None:
    objects, id, parts = FakeObjectStore(Disk(random.Random(1)), lambda _, call: call()), b"1" * 16, list[bytes]()
    objects.apply(Created(ROOT, b"file", id, S_IFREG | 0o644, 0, 0, 1))
    stream = ChangeStream(objects)
    stream.receivers = (Peer("n2", Mock(send=parts.extend), 0.0),)
    stream.send_change(Written(id, 0, b"data"))
    frames = [(number, type(message)) for number, message in FrameDecoder().feed(b"".join(parts))]
    assert frames == [(0, Located), (1, Written)]
