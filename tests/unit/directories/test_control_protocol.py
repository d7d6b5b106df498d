"""Test that messages between agent and worker round-trip, and that invalid input is reported precisely."""

import pytest

from hasys.directories import control_protocol
from hasys.model.in_sync_set import Add, CopySet, Drop, ReplicaMetadata
from hasys.util import dataclass_json

COPY_SET = CopySet({"n1": "boot-7", "n2": "boot-9"}, writer="n1", epoch=3, begun=4, generation=6, line="ab")


@pytest.mark.parametrize(
    "message",
    [
        control_protocol.Settings(
            "c1/shop", "shop", "n1", (control_protocol.Directory("data", "/srv/data", ("log",)),),
            {"n2": control_protocol.Peer(("::1",), 7413)}, "ca", "crt", "key", "/var/lib/hasys",
        ),
        control_protocol.Promote(COPY_SET, 3),
        control_protocol.StoreReply(7, COPY_SET),
        control_protocol.StoreReply(8, refused="no"),
        control_protocol.Stop(),
    ],
)  # fmt: skip
def test_messages_to_the_worker_round_trip(message: control_protocol.ToWorker) -> None:
    encoded = control_protocol.encode_line(message)
    lines = control_protocol.MessageDecoder(control_protocol.ToWorker)
    assert lines.feed(encoded[:9]) == []
    assert lines.feed(encoded[9:]) == [message]


@pytest.mark.parametrize(
    "message",
    [
        control_protocol.State(
            "Writing",
            "boot-7",
            ReplicaMetadata("c1/shop", COPY_SET, floor=6),
            "",
            COPY_SET,
            {"n2": control_protocol.PeerStatus(True, 17.5)},
        ),
        control_protocol.StoreRequest(1, Drop(("n2",)), 6),
        control_protocol.StoreRequest(2, Add("n2", "boot-9"), 7),
        control_protocol.Event("CopyLeft", "n2 stopped responding", "n2"),
    ],
)
def test_messages_to_the_agent_round_trip(message: control_protocol.ToAgent) -> None:
    assert control_protocol.MessageDecoder(control_protocol.ToAgent).feed(control_protocol.encode_line(message)) == [
        message
    ]


def test_missing_optional_and_unknown_fields_are_accepted() -> None:
    assert dataclass_json.decode(
        control_protocol.ToAgent, b'{"is":"Event","kind":"CopyLeft","text":"","tomorrow":1}'
    ) == control_protocol.Event("CopyLeft", "")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"", "not a valid JSON line"),
        (b"[]", "the line"),
        (b'{"is":"Rename"}', "unknown type 'Rename'"),
        (b'{"is":"Answer"}', "number: missing"),
        (b'{"is":"Answer","number":"1"}', "number: unexpected value '1'"),
        (
            b'{"is":"Answer","number":1,"copies":{"is":"CopySet","members":{"n1":2}}}',
            "copies.members.n1: unexpected value 2",
        ),
    ],
)
def test_decode_error_names_the_problem(line: bytes, message: str) -> None:
    with pytest.raises(dataclass_json.DecodeError, match=message):
        dataclass_json.decode(control_protocol.ToWorker, line)
