"""Test that messages between agent and worker round-trip, and that invalid input is reported precisely."""

from __future__ import annotations

import pytest

from hasys.directories import forms, talk
from hasys.model.copyset import Add, CopySet, Drop, Notes

COPY_SET = CopySet({"n1": "boot-7", "n2": "boot-9"}, writer="n1", epoch=3, begun=4, generation=6, line="ab")


@pytest.mark.parametrize(
    "message",
    [
        talk.Settings(
            "c1/shop", "shop", "n1", (talk.Directory("data", "/srv/data", ("log",)),),
            {"n2": talk.Peer(("::1",), 7413)}, "ca", "crt", "key", "/var/lib/hasys",
        ),
        talk.Write(COPY_SET, 3),
        talk.Answer(7, COPY_SET),
        talk.Answer(8, refused="no"),
        talk.End(),
    ],
)  # fmt: skip
def test_messages_to_the_worker_round_trip(message: talk.ToWorker) -> None:
    encoded = talk.encode_line(message)
    lines = talk.Lines(talk.ToWorker)
    assert lines.feed(encoded[:9]) == []
    assert lines.feed(encoded[9:]) == [message]


@pytest.mark.parametrize(
    "message",
    [
        talk.State(
            "Writing", "boot-7", Notes("c1/shop", COPY_SET, floor=6), "", COPY_SET, {"n2": talk.Standing(True, 17.5)}
        ),
        talk.Ask(1, Drop(("n2",)), 6),
        talk.Ask(2, Add("n2", "boot-9"), 7),
        talk.Event("CopyLeft", "n2 gave no sign of life", "n2"),
    ],
)
def test_messages_to_the_agent_round_trip(message: talk.ToAgent) -> None:
    assert talk.Lines(talk.ToAgent).feed(talk.encode_line(message)) == [message]


def test_missing_optional_and_unknown_fields_are_accepted() -> None:
    assert forms.decode(talk.ToAgent, b'{"is":"Event","kind":"CopyLeft","text":"","tomorrow":1}') == talk.Event(
        "CopyLeft", ""
    )


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"", "not a line of JSON"),
        (b"[]", "the line"),
        (b'{"is":"Rename"}', "'Rename' is unknown"),
        (b'{"is":"Answer"}', "number: missing"),
        (b'{"is":"Answer","number":"1"}', "number: '1'"),
        (b'{"is":"Answer","number":1,"copies":{"is":"CopySet","members":{"n1":2}}}', "copies.members.n1: 2"),
    ],
)
def test_decode_error_names_the_problem(line: bytes, message: str) -> None:
    with pytest.raises(forms.DecodeError, match=message):
        forms.decode(talk.ToWorker, line)
