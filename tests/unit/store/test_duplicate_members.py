"""Test that two guards with the same node name are told apart from one guard that was restarted."""

import pytest

from hasys.lease.wire import KeepAlive
from hasys.store.leader.duplicate_members import EXPIRY_SECONDS, DuplicateDetector
from tests.proofs import proves


def keepalive(boot: str, seq: int) -> KeepAlive:
    return KeepAlive("demo", "n1", boot, seq, seq, None, None)


def duplicates_after(boots: str) -> frozenset[str]:
    """Return the duplicated nodes after one keep-alive for each boot ID (one character) in ``boots``."""
    detector = DuplicateDetector()
    for tick, boot in enumerate(boots):
        detector.accept_keepalive(keepalive(boot, tick), tick / 10, relayed=False)
    return detector.duplicated_nodes(len(boots) / 10)


@pytest.mark.parametrize("boots", ["aaaa", "aabbbb", "abcdefghijklmnop", "aabaabbb"])
def test_restarted_guard_is_not_a_duplicate(boots: str) -> None:
    assert duplicates_after(boots) == frozenset()


@proves("T56")
@pytest.mark.parametrize("boots", ["abababab", "aaabbaaabbbaab", "abcabcabc"])
def test_alternating_boot_ids_are_detected_as_duplicate(boots: str) -> None:
    assert duplicates_after(boots) == {"n1"}


def test_replayed_old_keepalives_are_not_a_duplicate() -> None:
    detector = DuplicateDetector()
    for tick in range(20):
        detector.accept_keepalive(keepalive("a", 5) if tick % 2 else keepalive("b", tick), tick / 10, relayed=False)
    assert not detector.duplicated_nodes(2.0)


def test_duplicate_expires_after_second_guard_stops_sending() -> None:
    detector = DuplicateDetector()
    for tick in range(10):
        detector.accept_keepalive(keepalive("ab"[tick % 2], tick), float(tick), relayed=False)
    for tick in range(10, 60):
        detector.accept_keepalive(keepalive("a", tick), float(tick), relayed=False)
    assert detector.duplicated_nodes(9 + EXPIRY_SECONDS - 1)
    assert not detector.duplicated_nodes(12 + EXPIRY_SECONDS)


def test_relayed_keepalive_for_local_node_is_rejected_as_duplicate() -> None:
    detector = DuplicateDetector("n1")
    assert detector.accept_keepalive(keepalive("a", 1), 0.0, relayed=False)
    assert not detector.accept_keepalive(keepalive("b", 1), 0.1, relayed=True)
    assert DuplicateDetector("n2").accept_keepalive(keepalive("a", 1), 0.0, relayed=True)
