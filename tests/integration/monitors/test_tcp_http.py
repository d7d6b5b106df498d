"""Tests for the TCP and HTTP checks and their name resolution. All servers run on loopback."""

import socket
import ssl
import threading
from pathlib import Path

import anyio
import pytest

from hasys.monitors import http as http_check
from hasys.monitors.base import HostResolver
from hasys.monitors.http import HttpCheck
from hasys.monitors.tcp import TcpCheck
from hasys.monitors.threads import PreviousCallHung, SerialThreadRunner
from hasys.v1 import monitors_pb2 as mpb
from tests.support.messages import english, has_message, pattern
from tests.support.monitors.servers import free_port, web_port
from tests.support.name_service import replace_name_service

__all__ = ["free_port", "web_port"]

pytestmark = pytest.mark.anyio


def make_resolver(host: str = "127.0.0.1", timeout: float = 5.0) -> HostResolver:
    return HostResolver(host, timeout)


async def test_tcp_check_reports_open_and_closed_port(web_port: int, free_port: int) -> None:
    assert (await TcpCheck(mpb.TcpMonitor(port=web_port), make_resolver()).run()).ok
    closed = await TcpCheck(mpb.TcpMonitor(port=free_port), make_resolver()).run()
    assert (closed.error, closed.detail) == (
        english("check.connection_failed", target=f"127.0.0.1 port {free_port}"),
        "Connection refused",
    )


async def test_tcp_check_matches_expected_response(web_port: int) -> None:
    request = "GET / HTTP/1.0\r\n\r\n"
    assert (await TcpCheck(mpb.TcpMonitor(port=web_port, send=request, expect="all is fine"), make_resolver()).run()).ok
    other = await TcpCheck(mpb.TcpMonitor(port=web_port, send=request, expect="nothing like it"), make_resolver()).run()
    assert other.error == english("check.unexpected_response", target=f"127.0.0.1 port {web_port}")


async def test_http_check_verifies_status_and_content(web_port: int, free_port: int) -> None:
    async def check_error(path: str, port: int = web_port, **spec: object) -> str:
        url = f"http://127.0.0.1:{port}{path}"
        monitor = mpb.HttpMonitor(url=url, **spec)  # type: ignore[arg-type]
        return (
            await HttpCheck(monitor, make_resolver(), SerialThreadRunner(anyio.CapacityLimiter(4)), 5.0).run()
        ).error.removeprefix(url)

    assert await check_error("/") == ""
    assert await check_error("/?a=b", contains="at /?a=b") == ""
    assert await check_error("/busy") == english("check.http_status", url="", status=503)
    assert await check_error("/busy", statuses=[503]) == ""
    assert await check_error("/", contains="sick") == english("check.http_content", url="")
    assert await check_error("/", free_port) == english("check.no_response", target="")


@pytest.mark.parametrize("hangs", [False, True])
async def test_resolution_failure_is_inconclusive_and_names_the_host(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, hangs: bool
) -> None:
    replace_name_service(monkeypatch, tmp_path, "exec sleep 600" if hangs else "exit 2")
    timeout = 0.05 if hangs else 60.0
    tcp = TcpCheck(mpb.TcpMonitor(port=1), make_resolver("db.test", timeout))
    http = HttpCheck(
        mpb.HttpMonitor(url="http://db.test/"),
        make_resolver("db.test", timeout),
        SerialThreadRunner(anyio.CapacityLimiter(4)),
        1.0,
    )
    for result in (await tcp.run(), await tcp.run(), await http.run()):
        assert has_message(
            result.error, "check.resolution_timeout" if hangs else "check.resolution_failed", host="db.test"
        )
        assert (
            english("check.resolution_timeout", host="db.test", seconds="0.05")
            if hangs
            else english("check.name_unknown")
        ) in result.error
        assert result.inconclusive


async def test_next_address_is_tried_when_first_refuses(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, web_port: int
) -> None:
    replace_name_service(monkeypatch, tmp_path, "echo 127.0.0.2 STREAM web.test; echo 127.0.0.1 STREAM")
    assert (await TcpCheck(mpb.TcpMonitor(port=web_port), make_resolver("web.test")).run()).ok
    monitor = mpb.HttpMonitor(url=f"http://web.test:{web_port}/", contains="all is fine")
    assert (
        await HttpCheck(monitor, make_resolver("web.test"), SerialThreadRunner(anyio.CapacityLimiter(4)), 5.0).run()
    ).ok


async def test_cancelled_http_check_releases_its_thread() -> None:
    runner = SerialThreadRunner(anyio.CapacityLimiter(4))
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.getsockname()[1]}/"
        check = HttpCheck(mpb.HttpMonitor(url=url), make_resolver(), runner, 60.0)
        with anyio.move_on_after(0.1):
            await check.run()
        with anyio.fail_after(5):
            while runner._is_busy:
                await anyio.lowlevel.checkpoint()


async def test_hung_call_is_abandoned_and_blocks_new_calls_until_it_returns() -> None:
    release = threading.Event()
    runner = SerialThreadRunner(anyio.CapacityLimiter(2))
    with anyio.move_on_after(0.05):
        await runner.call(lambda: release.wait(10), "x")
    with pytest.raises(PreviousCallHung, match=pattern("check.previous_call_hung", subject="x")):
        await runner.call(lambda: True, "x")
    release.set()
    with anyio.fail_after(5):
        while True:
            try:
                assert await runner.call(lambda: True, "x")
                break
            except PreviousCallHung:
                await anyio.lowlevel.checkpoint()


def test_tls_verification_is_same_on_every_python_version() -> None:
    context = http_check._create_tls_context(insecure=False)
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT
    assert context.verify_mode is ssl.CERT_REQUIRED
    assert context.check_hostname
    assert http_check._create_tls_context(insecure=True).verify_mode is ssl.CERT_NONE
