"""Tests for reading the default gateways from the kernel's routing tables."""

import threading
from collections.abc import Callable
from pathlib import Path

from hasys.monitors import default_gateways

IPV4 = """\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\tFE004D0A\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t00004D0A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
eth1\t00000000\t00000000\t0001\t0\t0\t10\t00000000\t0\t0\t0
eth2\t0000A8C0\tFE00A8C0\t0003\t0\t0\t0\t00FFFFFF\t0\t0\t0
"""
ZERO, NEXT_HOP = "0" * 32, "fe80000000000000" + "00000000000000fe"
IPV6 = f"""\
{ZERO} 00 {ZERO} 00 {NEXT_HOP} 00000400 00000001 00000000 00000003     eth0
{ZERO} 00 {ZERO} 00 {ZERO} ffffffff 00000001 00000000 00200200       lo
fd770000000000000000000000000000 40 {ZERO} 00 {ZERO} 00000100 00000001 00000000 00000001     eth0
"""


def test_only_default_routes_with_gateway_are_returned(tmp_path: Path) -> None:
    (tmp_path / "route").write_text(IPV4)
    (tmp_path / "ipv6_route").write_text(IPV6)
    assert default_gateways.read_gateways(tmp_path) == {"eth0": ("10.77.0.254", "fe80::fe")}


def test_missing_or_empty_route_tables_yield_no_gateways(tmp_path: Path) -> None:
    (tmp_path / "route").write_text(IPV4.splitlines()[0] + "\n")
    assert default_gateways.read_gateways(tmp_path) == {}
    assert default_gateways.read_gateways(tmp_path / "nowhere") == {}


class ScriptedStopEvent(threading.Event):
    """A stop event that runs one action before each poll, and counts as set when no action is left."""

    def __init__(self, *actions: Callable[[], object]) -> None:
        super().__init__()
        self.remaining = list(actions)

    def wait(self, timeout: float | None = None) -> bool:
        if self.remaining:
            self.remaining.pop(0)()
            return False
        return True


def test_wait_ends_when_gateway_changes_but_not_for_other_routes(tmp_path: Path) -> None:
    file = tmp_path / "route"
    gateways: dict[str, tuple[str, ...]] = {"eth0": ("10.77.0.254",)}
    first, second, *_ = IPV4.splitlines(keepends=True)
    irrelevant = [lambda: file.write_text(IPV4), lambda: file.write_text(first + second), lambda: None]
    stop = ScriptedStopEvent(*irrelevant, lambda: file.write_text(IPV4.replace("FE004D0A", "FD004D0A")), lambda: None)
    assert default_gateways.wait_for_change(gateways, stop, tmp_path) == {"eth0": ("10.77.0.253",)}
    assert len(stop.remaining) == 1
    assert default_gateways.wait_for_change(gateways, ScriptedStopEvent(*irrelevant), tmp_path) == gateways
