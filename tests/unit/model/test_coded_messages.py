"""Tests that a message keeps its code and arguments wherever the documentation says that it does."""

import copy
import pickle
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.model.coded_messages import (
    MAX_CODES_CHARS,
    CodedText,
    concat,
    encode_codes,
    iter_coded_messages,
    join_texts,
    msg,
    restore_codes,
)
from hasys.model.errors import Refused
from hasys.model.log_format import escape_to_one_line

LOST = msg("test.lost", "node {node} is lost after {seconds:.1f} s", node="n1", seconds=0.72)
FAILED = msg("test.failed", "{group!r} failed: {cause}", group="web", cause=LOST)

TEXTS = st.recursive(
    st.text(max_size=8),
    lambda inner: st.one_of(
        st.builds(lambda a, b: msg("test.pair", "<{first} {{and}} {second}>", first=a, second=b), inner, inner),
        st.lists(inner, max_size=3).map(lambda texts: join_texts("; ", texts)),
    ),
    max_leaves=8,
)


def summary(text):
    return [(message.code, message.arguments) for message in iter_coded_messages(text)]


def test_t_string_is_stored_like_the_template_with_the_same_names():
    spec, seconds = SimpleNamespace(node="n1", _group="web"), 0.72
    cause = msg("test.lost", t"node {spec.node} is lost after {seconds:.1f} s")
    failed = msg("test.failed", t"{spec._group!r} failed: {cause}")
    assert (failed, encode_codes(failed)) == (FAILED, encode_codes(FAILED))


def test_t_string_hides_the_secrets_in_the_output_of_a_program():
    output = "login failed: password=hunter2"
    assert "hunter2" not in msg("test.output", t"failed: {output}")


def test_message_is_the_formatted_english_string():
    assert FAILED == "'web' failed: node n1 is lost after 0.7 s"
    assert {FAILED: 1}["'web' failed: node n1 is lost after 0.7 s"] == 1
    assert summary(FAILED) == [
        ("test.failed", {"group": "'web'", "cause": LOST}),
        ("test.lost", {"node": "n1", "seconds": "0.7"}),
    ]


@pytest.mark.parametrize(
    "carry",
    [
        lambda text: "n1: " + text + "!",
        lambda text: concat(7, ": ", text),
        lambda text: join_texts("; ", ["other", text]),
        lambda text: str(Refused(text)),
        lambda text: concat(Refused(text), "."),
        lambda text: (" " + text + "\n").strip(),
        lambda text: ("a: " + text + ".").removeprefix("a: ").removesuffix("."),
        lambda text: escape_to_one_line(text + "\n"),
        lambda text: text[:1000],
        copy.deepcopy,
        lambda text: pickle.loads(pickle.dumps(text)),
    ],
)
def test_code_survives(carry):
    assert summary(carry(FAILED)) == summary(FAILED)


def test_truncation_keeps_the_code_only_while_the_fixed_text_is_whole():
    printed = msg("test.exit", "exit status 1: {output}", output="x" * 100)
    assert summary(printed[:20]) == [("test.exit", {"output": "xxxxx"})]
    assert type(printed[:10]) is str


@given(TEXTS, st.integers(-40, 40), st.integers(-40, 40))
def test_slice_has_the_characters_of_the_plain_slice(text, start, stop):
    assert text[start:stop] == "".join(text)[start:stop]


@given(st.lists(TEXTS, max_size=3, unique=True))
def test_codes_restore_every_text(texts):
    codes = encode_codes(*texts)
    assert codes.isascii()
    for text in texts:
        restored = restore_codes("".join(text), codes)
        assert (restored, summary(restored)) == (text, summary(text))


def test_codes_repeat_none_of_the_text():
    assert "s3cret" not in encode_codes(msg("test.exit", "exit status 1: {output}", output="s3cret"))


def test_codes_of_a_replaced_text_are_ignored():
    assert type(restore_codes("node n2 is lost after 0.7 s", encode_codes(LOST))) is str


@pytest.mark.parametrize(
    "structure",
    [
        "",
        "[",
        "[1]",
        '["a.b",5]',
        '["a.b",99]',
        '["a.b",-1,28]',
        '["a.b",{}]',
        '["a.b",{"a":1,"b":26}]',
        "null",
        "[" * 1500,
        '["a",' * 100 + "27" + "]" * 100,
    ],
    ids=lambda structure: structure[:20],
)
def test_damaged_codes_leave_the_text_unchanged(structure):
    restored = restore_codes("".join(LOST), encode_codes(LOST)[:8] + structure)
    assert (restored, type(restored)) == (LOST, str)


def test_codes_are_bounded():
    texts = [msg("test.number", "number {number}", number=number) for number in range(1000)]
    codes = encode_codes(*texts)
    assert len(codes) <= MAX_CODES_CHARS
    assert isinstance(restore_codes("number 0", codes), CodedText)


def test_encoding_is_unchanged():
    """Stored statuses and events hold this format."""
    assert encode_codes(FAILED)[8:] == (
        '["test.failed",{"group":5},9,{"cause":["test.lost",5,{"node":2},15,{"seconds":3},2]}]'
    )
    assert encode_codes(msg("test.check", "123456789")) == 'cbf43926["test.check",9]'
