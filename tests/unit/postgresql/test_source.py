"""What another copy says of itself."""

from __future__ import annotations

import json

import pytest

from hasys.postgresql import source
from hasys.postgresql.decisions import log_is_gone
from hasys.postgresql.port import Peer
from hasys.postgresql.source import NoAnswer, Source

SAID = {
    "version": 15,
    "system": "7001",
    "recovers": False,
    "settled": 3,
    "names": "",
    "line": "00000003",
    "segment": 1 << 24,
    "oldest": "0000000000000002",
    "kept": [3],
    "history": "1\t0/2000100\t\n2\t0/2000200\t\n",
    "spaces": [],
    "locales": ["C.UTF-8"],
    "arrived": 0,
    "size": 0,
    "asynchronous": False,
    "files": [],
}


def ask(monkeypatch: pytest.MonkeyPatch, **said: object) -> Source:
    monkeypatch.setattr(source, "_psql", lambda *words: json.dumps(SAID | said))
    return source._ask(None, Peer("n2", "192.0.2.2"), "n1", "", 0, leaves=False)


def test_one_that_is_promoted_while_it_answers_is_no_primary_yet(monkeypatch):
    """It had no line when that was read, and did not recover any more a moment later."""
    with pytest.raises(NoAnswer, match="no primary yet"):
        ask(monkeypatch, line=None)


def test_the_file_in_which_a_line_was_left_is_looked_for_under_the_next_line(monkeypatch):
    """A standby on line 1 needs it as line 2's, though all is in line 3's too."""
    assert log_is_gone(0x2000050, ask(monkeypatch))
    assert not log_is_gone(0x2000050, ask(monkeypatch, kept=[2, 3]))
    assert not log_is_gone(0x2000150, ask(monkeypatch))
