"""Test whether a quorum would survive the loss of one member, given the connectivity between the others."""

import pytest

from hasys.store.interfaces import EngineStatus

VOTERS = ("n1", "n2", "w")
FULL_MESH = {"n2": frozenset({"n1", "w"}), "w": frozenset({"n1", "n2"})}


def status(responsive: set[str], connectivity: dict[str, frozenset[str]]) -> EngineStatus:
    return EngineStatus(
        "Leader",
        "n1",
        1,
        1,
        1,
        VOTERS,
        ("n2", "w"),
        True,
        responsive=frozenset(responsive),
        peer_connectivity=connectivity,
    )


@pytest.mark.parametrize(
    ("responsive", "connectivity", "lost", "survives"),
    [
        ({"n2", "w"}, FULL_MESH, "n1", True),
        ({"n2", "w"}, FULL_MESH, "n2", True),
        ({"n2", "w"}, {}, "n1", True),  # older members do not report connectivity
        ({"n2"}, FULL_MESH, "n1", False),  # w is connected but unresponsive
        ({"n2"}, FULL_MESH, "n2", False),
        ({"n2"}, FULL_MESH, "w", True),
        ({"n2", "w"}, {**FULL_MESH, "n2": frozenset({"n1"})}, "n1", False),
        ({"n2", "w"}, {**FULL_MESH, "w": frozenset({"n1"})}, "n1", False),
        ({"n2", "w"}, {"w": frozenset({"n1"})}, "n1", False),
        ({"n2", "w"}, {**FULL_MESH, "w": frozenset({"n1"})}, "n2", True),
    ],
)
def test_remaining_voters_must_reach_each_other(
    responsive: set[str], connectivity: dict[str, frozenset[str]], lost: str, survives: bool
) -> None:
    assert status(responsive, connectivity).has_quorum_without("n1", lost) is survives


def test_follower_counts_its_connected_peers() -> None:
    follower = EngineStatus("Follower", "n1", 1, 1, 1, VOTERS, ("n1",), True)
    assert follower.has_quorum_without("n2", "w")
    assert not follower.has_quorum_without("n2", "n1")
