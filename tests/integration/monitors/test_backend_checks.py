"""Tests for the health checks of a load balancer's backend servers. All servers run on loopback."""

from pathlib import Path

import pytest

from hasys.monitors.load_balancer_checks import BackendCheckFactory
from hasys.resources.application.cgroup import Cgroup
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english, has_message
from tests.support.monitors.fakes import StubRunner, SubprocessRunner
from tests.support.monitors.servers import free_port, web_port  # noqa: F401  fixtures

pytestmark = [pytest.mark.anyio, proves("E3")]


async def probe_error(
    port: int, default_check: pb.ServerCheck | None = None, runner: object = None, **server: object
) -> str:
    """Probe a backend on loopback once and return the error, which is empty if the backend is healthy."""
    balancer = pb.LoadBalancer(metadata=pb.Metadata(name="lb", group="web"))
    balancer.spec.port = port
    if default_check is not None:
        balancer.spec.check.CopyFrom(default_check)
    checker = BackendCheckFactory(Cgroup(Path("/nowhere")), "n1", lambda _: runner)  # type: ignore[arg-type,return-value]
    return await checker.create_probe(balancer, pb.RealServer(address="127.0.0.1", **server))()  # type: ignore[arg-type]


async def test_default_check_requires_port_to_accept_connections(web_port: int, free_port: int) -> None:  # noqa: F811
    assert await probe_error(web_port) == ""
    assert await probe_error(free_port) == english("check.connection_failed", target=f"127.0.0.1 port {free_port}")


async def test_http_check_is_sent_to_backend_address(web_port: int, free_port: int) -> None:  # noqa: F811
    assert await probe_error(web_port, pb.ServerCheck(http=pb.HttpCheck(path="/health"))) == ""
    busy = pb.ServerCheck(http=pb.HttpCheck(path="/busy"))
    assert await probe_error(web_port, busy) == english(
        "check.http_status", url=f"http://127.0.0.1:{web_port}/busy", status=503
    )
    assert await probe_error(free_port, pb.ServerCheck(http=pb.HttpCheck(), port=web_port)) == ""


async def test_backend_check_overrides_load_balancer_check(web_port: int) -> None:  # noqa: F811
    busy = pb.ServerCheck(http=pb.HttpCheck(path="/busy"))
    assert await probe_error(web_port, busy, check=pb.ServerCheck(tcp=pb.TcpCheck())) == ""


async def test_script_check_receives_backend_and_can_report_not_ready() -> None:
    script = mpb.ScriptMonitor(command=["sh", "-c", 'test "$HASYS_SERVER $HASYS_PORT" = "127.0.0.1 80"'])
    assert await probe_error(80, pb.ServerCheck(script=script), SubprocessRunner()) == ""
    assert await probe_error(81, pb.ServerCheck(script=script), SubprocessRunner()) == "sh: " + english(
        "check.exit_status", status=1
    )
    assert has_message(await probe_error(80, pb.ServerCheck(script=script), StubRunner("", 75)), "check.still_starting")
