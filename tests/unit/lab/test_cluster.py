"""What a lab's cluster says of its groups is of now, however late its feed tells."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.feed import Status, holds
from tests.lab.watched import Cluster


def status(active: str, *, redundant: bool) -> Status:
    members = [{"name": name, "state": "Ready"} for name in ("n1", "n2", "w")]
    group = {"name": "web", "phase": "Running", "active": active, "redundant": redundant, "resources": []}
    return {"nodes": members, "groups": [group]}


BEFORE = status("n1", redundant=True)
MOVING = status("n2", redundant=False)
AFTER = status("n2", redundant=True)


class LaggingCluster(Cluster):
    """A cluster without machines, on a computer so busy that its feed tells what was."""

    def __init__(self, *, feed: list[Status], responses: list[Status | CommandFailed]) -> None:
        self._feed_statuses = feed
        self._responses = responses

    def wait(self, condition: Callable[[Status], object], timeout: float, what: str) -> Status:
        """What the feed tells next, as far as it meets the condition."""
        while self._feed_statuses:
            if holds(condition, candidate := self._feed_statuses.pop(0)):
                return candidate
        raise TimeoutError(what)

    def status(self) -> dict[str, Any]:
        response = self._responses.pop(0)
        if isinstance(response, CommandFailed):
            raise response
        return dict(response)


@pytest.mark.parametrize(
    ("feed", "responses"),
    [
        ([BEFORE], [AFTER]),
        ([BEFORE, MOVING, AFTER], [MOVING, AFTER]),
        ([BEFORE, AFTER], [CommandFailed(["status"], 1, "no majority"), AFTER]),
    ],
    ids=["moved", "still moving", "no majority"],
)
def test_active_node_comes_from_a_fresh_status_query(
    feed: list[Status], responses: list[Status | CommandFailed]
) -> None:
    """A test took the status before a fault, which came late, for the one after it."""
    assert LaggingCluster(feed=feed, responses=responses).wait_redundant("web") == "n2"


def test_wait_times_out_when_only_stale_feed_shows_redundancy() -> None:
    with pytest.raises(TimeoutError, match="to be redundant"):
        LaggingCluster(feed=[BEFORE, BEFORE], responses=[MOVING, MOVING]).wait_redundant("web")
