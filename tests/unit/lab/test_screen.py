"""Tests that the client's timeline in the demo shows what the probe recorded."""

from hasys.lab.records import Question
from hasys.lab.screen import answered_share


def test_each_cell_shows_share_of_answered_requests() -> None:
    requests = [Question(0.01, 0.02), Question(0.06, None), Question(0.11, 0.12), Question(0.21, None)]
    assert answered_share(requests, start=0.0, cell=0.1, cells=4) == [0.5, 1.0, 0.0, None]


def test_requests_outside_timeline_are_ignored() -> None:
    assert answered_share([Question(0.5, 0.6), Question(9.0, 9.1)], start=1.0, cell=0.1, cells=2) == [None, None]
