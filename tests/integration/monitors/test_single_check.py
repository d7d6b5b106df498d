"""Tests for running a monitor's check once on this machine, with the code that later runs it periodically."""

import socket
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.monitors.check_dry_run import try_monitor
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english
from tests.support.store.builders import group, vip
from tests.support.store.controller_harness import config

pytestmark = pytest.mark.anyio


async def check_once(spec: mpb.MonitorSpec, run_dir: Path) -> tuple[str, str]:
    """Run the check and return its error and its detail."""
    monitor = pb.Monitor(metadata=pb.Metadata(name="look", group="web"), spec=spec)
    result = await try_monitor(monitor, [group(), vip()], replace(config(), run_dir=run_dir))
    assert result.node == "n1"
    return result.trouble, result.detail


async def test_single_check_returns_error_and_detail(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        error, detail = await check_once(mpb.MonitorSpec(tcp=mpb.TcpMonitor(port=port)), tmp_path)
        assert error == ""
        assert detail.endswith(" ms")
    error, _ = await check_once(mpb.MonitorSpec(tcp=mpb.TcpMonitor(port=port)), tmp_path)
    assert str(port) in error
    assert "10.77.0.100" in (await check_once(mpb.MonitorSpec(virtual_ip=mpb.VirtualIPMonitor()), tmp_path))[0]
    assert await check_once(mpb.MonitorSpec(network=mpb.NetworkMonitor(interfaces=["lo"])), tmp_path) == ("", "")


async def test_single_check_samples_rate_over_short_interval(tmp_path: Path) -> None:
    error, detail = await check_once(mpb.MonitorSpec(cpu=mpb.LoadMonitor(limit=100)), tmp_path)
    assert (
        error in ("", english("check.usage_limit", metric=english("check.cpu_usage"), limit=100)),
        detail.endswith(" %"),
    ) == (True, True)
