"""Test the guard's probes of the stores on other machines, in virtual time."""

import pytest

from hasys.guard.store_reachability_probe import INTERVAL_SECONDS, URGENT_INTERVAL_SECONDS
from hasys.lease import connectivity_probe
from hasys.lease.connectivity_probe import NetworkPath, ProbeReply, ProbeRequest
from hasys.lease.wire import DatagramRefused
from tests.proofs import proves
from tests.support.guard.fakes import KEY, GuardHarness

N2, W = ("n2", 0), ("w", 0)


@pytest.fixture
def harness() -> GuardHarness:
    harness = GuardHarness()
    harness.sockets.probes = {N2: [], W: []}
    harness.guard.start()
    return harness


def reply_to(harness: GuardHarness, request: ProbeRequest) -> None:
    """Deliver the store's reply to a probe."""
    harness.guard.on_datagram(
        connectivity_probe.encode(ProbeReply("n1", request.number, request.path), "demo", KEY), remote=True
    )


def test_store_that_answers_only_small_probes_is_reported_lost_for_large(harness: GuardHarness) -> None:
    for _ in range(round(5.0 / INTERVAL_SECONDS)):
        harness.advance(INTERVAL_SECONDS)  # the leader answers, so nothing is urgent
        for requests in harness.sockets.probes.values():
            if requests and not (requests[-1].path.store == "w" and requests[-1].path.large):
                reply_to(harness, requests[-1])
    assert {q.path.large for q in harness.sockets.probes[N2]} == {True, False}
    assert harness.sockets.probes[N2][-1].lost == {NetworkPath("w", 0, large=True)}


@pytest.mark.parametrize("rounds", range(1, 7))
def test_store_back_from_partition_is_not_reported_lost_for_large_packets(harness: GuardHarness, rounds: int) -> None:
    """Such a report would transfer the leadership just when the next machine may fail."""
    for number in range(4 + rounds + 8):
        harness.advance(INTERVAL_SECONDS)
        for store, requests in harness.sockets.probes.items():
            if store == N2 or not 4 <= number < 4 + rounds:
                reply_to(harness, requests[-1])
    after_partition = [q.lost for q in harness.sockets.probes[N2][4 + rounds :]]
    assert after_partition
    assert [lost for lost in after_partition if lost == {NetworkPath("w", 0, large=True)}] == []


def test_lost_store_is_reported_within_half_a_second_when_leader_is_silent(harness: GuardHarness) -> None:
    for _ in range(4):
        harness.advance(INTERVAL_SECONDS)
        for requests in harness.sockets.probes.values():
            reply_to(harness, requests[-1])
    silent_since = harness.loop.time
    while not harness.sockets.probes[N2][-1].lost:
        harness.loop.advance(URGENT_INTERVAL_SECONDS / 2)
        reply_to(harness, harness.sockets.probes[N2][-1])
    assert harness.sockets.probes[N2][-1].lost == {NetworkPath("w", 0)}
    assert harness.loop.time - silent_since < 0.5


def test_removed_store_is_forgotten(harness: GuardHarness) -> None:
    harness.loop.advance(2.0)
    del harness.sockets.probes[W]
    harness.loop.advance(2.0)
    assert {path.store for path in harness.sockets.probes[N2][-1].lost} == {"n2"}


@pytest.mark.parametrize(
    "message",
    [
        ProbeRequest("n1", 7, NetworkPath("w", 1), frozenset({NetworkPath("n2", 0, True)})),
        ProbeReply("n1", 7, NetworkPath("w", 1)),
    ],
)
def test_probe_round_trips_with_any_padding(message: ProbeRequest | ProbeReply) -> None:
    for length in (0, 1472):
        datagram = connectivity_probe.encode(message, "demo", KEY, length)
        assert len(datagram) >= length
        assert connectivity_probe.decode(datagram, "demo", {"n1": KEY}.get) == message


@proves("T32")
@pytest.mark.parametrize(
    ("corrupt", "reason"),
    [
        (lambda d: d[:-1], "wrong-key"),
        (lambda d: d[:10], "not-ours"),
        (lambda d: b"HSL2" + d[4:], "not-ours"),
        (lambda d: d[:6] + bytes(8) + d[14:], "foreign-cluster"),
        (lambda d: d[:22] + b"n9" + d[24:], "unknown-node"),
    ],
)
def test_invalid_or_foreign_probe_is_refused(corrupt: object, reason: str) -> None:
    assert callable(corrupt)
    with pytest.raises(DatagramRefused, match=reason):
        connectivity_probe.decode(
            corrupt(connectivity_probe.encode(ProbeReply("n1", 7, NetworkPath("w", 1)), "demo", KEY)),
            "demo",
            {"n1": KEY}.get,
        )
