"""Tests for when an interface counts as faulty, at which fault level, and when it is trusted again."""

from collections.abc import Sequence

import pytest

from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.monitors.interface_health import (
    FLAP_RESET_SECONDS,
    MAX_HOLD_DOWN_SECONDS,
    MAX_MISSED_PROBES,
    MIN_HOLD_DOWN_SECONDS,
    FlapDamper,
    InterfaceHealth,
    Neighbor,
)
from tests.support.messages import english

GATEWAY, N2, W = Neighbor("10.0.0.254"), Neighbor("10.0.0.2", "n2"), Neighbor("10.0.0.3", "w")


def fault_after_probes(
    neighbors: Sequence[Neighbor], replying: Sequence[Neighbor], times: int
) -> InterfaceFault | None:
    health = InterfaceHealth("eth0")
    for _ in range(times):
        for neighbor in neighbors:
            health.record_probe(neighbor)
        for neighbor in replying:
            health.record_packet_from(neighbor.address)
    return health.evaluate_fault("", neighbors, 10.0)


@pytest.mark.parametrize(
    ("neighbors", "replying", "fault"),
    [
        ([GATEWAY, N2, W], [GATEWAY], None),
        ([GATEWAY, N2, W], [N2], FaultLevel.GATEWAY),
        ([GATEWAY, N2, W], [], FaultLevel.SILENT),
        ([GATEWAY], [], FaultLevel.SILENT),
        ([N2, W], [W], None),
        ([N2, W], [], FaultLevel.SILENT),
        ([], [], None),
    ],
)
def test_fault_level_depends_on_which_neighbors_reply(
    neighbors: list[Neighbor], replying: list[Neighbor], fault: FaultLevel | None
) -> None:
    result = fault_after_probes(neighbors, replying, MAX_MISSED_PROBES + 1)
    assert (result.fault if result else None) == fault


def test_fault_names_neighbors_that_did_not_reply() -> None:
    result = fault_after_probes([GATEWAY, N2, W], [], MAX_MISSED_PROBES + 1)
    assert result is not None
    assert (result.unheard, result.gateway) == (("n2", "w"), True)
    assert result.text == english("network_check.no_response", interface="eth0", targets="gateway 10.0.0.254, n2, w")


def test_missed_probes_below_limit_are_no_fault() -> None:
    assert fault_after_probes([GATEWAY, N2], [], MAX_MISSED_PROBES) is None


def test_reply_clears_missed_probes_only_for_its_address() -> None:
    health = InterfaceHealth("eth0")
    for _ in range(MAX_MISSED_PROBES + 1):
        health.record_probe(N2)
    health.record_packet_from("10.9.9.9")
    assert health.evaluate_fault("", [N2], 10.0) is not None
    health.record_packet_from(N2.address)
    assert health.evaluate_fault("", [N2], 20.0) is None


def test_link_fault_takes_precedence_and_resets_missed_probes() -> None:
    health = InterfaceHealth("eth0")
    for _ in range(MAX_MISSED_PROBES + 1):
        health.record_probe(N2)
    result = health.evaluate_fault("interface eth0 is down", [N2], 1.0)
    assert result == InterfaceFault("eth0", FaultLevel.LINK, "interface eth0 is down")
    assert health.evaluate_fault("", [N2], 2.0) is None  # It was never healthy, so there is no hold-down.


def test_removed_neighbor_is_forgotten() -> None:
    health = InterfaceHealth("eth0")
    for _ in range(MAX_MISSED_PROBES + 1):
        health.record_probe(GATEWAY)
    assert health.evaluate_fault("", [N2], 1.0) is None


def test_recovered_interface_is_unsteady_during_hold_down() -> None:
    health = InterfaceHealth("eth0")
    assert health.evaluate_fault("", [], 0.0) is None
    health.evaluate_fault("no carrier", [], 100.0)
    result = health.evaluate_fault("", [], 101.0)
    assert result is not None
    assert result.fault is FaultLevel.UNSTEADY
    assert health.evaluate_fault("", [], 101.0 + MIN_HOLD_DOWN_SECONDS) is None


def test_hold_down_of_flapping_link_grows_up_to_maximum() -> None:
    damper = FlapDamper()
    now = 0.0
    waits = []
    for _ in range(10):
        damper.observe(True, now)
        damper.observe(False, now + 0.1)
        damper.observe(True, now + 0.2)
        recovered_at = now + 0.2
        wait = next(w for w in range(1, 1000) if damper.observe(True, recovered_at + w))
        waits.append(wait)
        now = recovered_at + 0.3
        damper.healthy_since = now  # It flaps again before the hold-down ends.
    assert waits[0] == MIN_HOLD_DOWN_SECONDS
    assert waits == sorted(waits)
    assert waits[-1] == MAX_HOLD_DOWN_SECONDS


def test_long_stable_period_resets_hold_down() -> None:
    damper = FlapDamper()
    damper.observe(True, 0.0)
    for at in (1.0, 2.0, 3.0):
        damper.observe(False, at)
        damper.observe(True, at + 0.5)
    damper.observe(False, 3.5 + FLAP_RESET_SECONDS)
    damper.observe(True, 4.5 + FLAP_RESET_SECONDS)
    assert not damper.observe(True, 4.5 + FLAP_RESET_SECONDS + MIN_HOLD_DOWN_SECONDS - 0.1)
    assert damper.observe(True, 4.5 + FLAP_RESET_SECONDS + MIN_HOLD_DOWN_SECONDS)


def test_gateway_counts_as_responding_only_after_a_reply_on_a_working_link() -> None:
    health = InterfaceHealth("eth0")
    health.record_probe(GATEWAY)
    assert health.is_responding(GATEWAY) is None
    health.record_packet_from(GATEWAY.address)
    assert health.is_responding(GATEWAY) is True
    for _ in range(MAX_MISSED_PROBES + 1):
        health.record_probe(GATEWAY)
    assert health.is_responding(GATEWAY) is False
    health.evaluate_fault("no carrier", [GATEWAY], 1.0)
    assert health.is_responding(GATEWAY) is None
