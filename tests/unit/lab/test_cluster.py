"""Tests that a lab cluster reports the current state of its groups, however far its status feed lags."""

from collections.abc import Callable
from typing import Any

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.feed import Status, holds
from tests.support.lab.instrumented import Cluster


def status(active: str, *, redundant: bool) -> Status:
    members = [{"name": name, "state": "Ready"} for name in ("n1", "n2", "w")]
    group = {"name": "web", "phase": "Running", "active": active, "redundant": redundant, "resources": []}
    return {"cluster": {"quorum": True}, "nodes": members, "groups": [group]}


BEFORE = status("n1", redundant=True)
MOVING = status("n2", redundant=False)
AFTER = status("n2", redundant=True)


class LaggingCluster(Cluster):
    """A cluster without machines, on a host so busy that the status feed delivers stale statuses."""

    def __init__(self, *, feed: list[Status], responses: list[Status | CommandFailed]) -> None:
        self._feed_statuses = feed
        self._responses = responses

    def wait(self, condition: Callable[[Status], object], timeout: float, what: str) -> Status:
        """Return the next status from the feed that meets the condition."""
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
    """A status from before a fault can arrive late and must not be mistaken for the status after the fault."""
    assert LaggingCluster(feed=feed, responses=responses).wait_redundant("web") == "n2"


def test_wait_times_out_when_only_stale_feed_shows_redundancy() -> None:
    with pytest.raises(TimeoutError, match="to be redundant"):
        LaggingCluster(feed=[BEFORE, BEFORE], responses=[MOVING, MOVING]).wait_redundant("web")
