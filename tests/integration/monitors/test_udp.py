"""Tests for the UDP check, against a loopback port with and without a listener."""

import socket

import anyio.lowlevel
import pytest

from hasys.monitors import udp
from hasys.monitors.base import Check, CheckResult
from tests.support.messages import english

pytestmark = pytest.mark.anyio


class StubCheck(Check):
    """A check that always returns the given error."""

    def __init__(self, error: str = "") -> None:
        self._error = error

    async def run(self) -> CheckResult:
        await anyio.lowlevel.checkpoint()
        return CheckResult(self._error)


async def test_udp_port_is_healthy_while_bound_and_refusal_counts_until_it_expires(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as listener:
        listener.bind(("127.0.0.1", 0))
        address, port = listener.getsockname()
        check = udp.UdpCheck(address, port, StubCheck())
        assert (await check.run()).ok
        assert (await udp.UdpCheck(address, port, StubCheck("it is off")).run()).error == "it is off"
    monkeypatch.setattr(udp, "REFUSAL_VALID_SECONDS", 3600)
    assert (await check.run()).error == english("check.udp_refused", address="127.0.0.1", port=port)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as listener:
        listener.bind((address, port))
        assert not (await check.run()).ok
        monkeypatch.setattr(udp, "REFUSAL_VALID_SECONDS", 0)
        assert (await check.run()).ok
