"""Tests for monitors that check a service at the group's virtual IP. Loopback addresses stand for the virtual IPs."""

import math
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, cast

import anyio
import pytest

from hasys.api.schema import monitor_validation
from hasys.monitors.agent_state_for_checks import AgentState, InterfaceTable
from hasys.monitors.base import Check, CheckContext, CheckResult
from hasys.monitors.check_factory import CheckFactory, evaluation_policy, with_defaults
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.monitors.monitor_state_machine import RETRY_RESTARTS_SECONDS, CheckResultEvaluator, FailureAction
from hasys.monitors.virtual_ip_service_check import VirtualIPServiceCheck
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english, has_message
from tests.support.monitors.fakes import SubprocessRunner
from tests.support.monitors.servers import free_port, web_port

__all__ = ["free_port", "web_port"]

pytestmark = pytest.mark.anyio

PRIMARY, SECOND, REMOTE = "127.0.0.101", "127.0.0.102", "127.0.0.103"
RESTART: dict[str, Any] = {"action": mpb.MonitorSpec.Restart, "restart": mpb.MonitorRestart(resource="server")}


def spec_of(**fields: Any) -> mpb.MonitorSpec:
    return with_defaults(mpb.MonitorSpec(at_virtual_ip=True, **fields))


async def run_on(node: str, spec: mpb.MonitorSpec) -> CheckResult:
    """Run a check in a group that has two addresses on n1, one on dr1 and none on dr2."""
    resources = {
        address: pb.VirtualIP(spec=pb.VirtualIPSpec(address=f"{address}/8", nodes=[holder]))
        for address, holder in ((PRIMARY, "n1"), (SECOND, "n1"), (REMOTE, "dr1"))
    }
    agent = AgentState({}, lambda _: resources, cast(InterfaceTable, None), lambda: True, ("", 0), lambda *_: None)
    context = CheckContext("db", "answers", cast(MonitorCommandRunner, SubprocessRunner()), agent, node)
    return await CheckFactory().create(spec, context).run()


@contextmanager
def listening_at(address: str) -> Iterator[mpb.TcpMonitor]:
    with socket.create_server((address, 0)) as server:
        yield mpb.TcpMonitor(port=server.getsockname()[1])


@pytest.mark.parametrize(
    ("node", "address", "passes"),
    [
        ("n1", PRIMARY, True),
        ("n1", SECOND, True),
        ("n1", REMOTE, False),
        ("dr1", REMOTE, True),
        ("dr1", PRIMARY, False),
        ("dr2", "127.0.0.1", True),
    ],
)
async def test_service_must_respond_at_an_address_of_this_node(node: str, address: str, passes: bool) -> None:
    with listening_at(address) as tcp:
        assert (await run_on(node, spec_of(tcp=tcp))).ok == passes


@pytest.mark.parametrize("drops_loopback", [False, True])
async def test_tcp_check_prefers_the_loopback_source_but_does_not_need_it(
    monkeypatch: pytest.MonkeyPatch, drops_loopback: bool
) -> None:
    connect, sources = anyio.connect_tcp, []

    async def connect_tcp(address: str, port: int, local_host: str | None = None) -> anyio.abc.SocketStream:
        sources.append(local_host)
        if local_host and drops_loopback:
            await anyio.sleep_forever()
        return await connect(address, port, local_host=local_host)

    monkeypatch.setattr(anyio, "connect_tcp", connect_tcp)
    if not drops_loopback:
        monkeypatch.setattr("hasys.monitors.tcp.LOOPBACK_SOURCE_SECONDS", math.inf)
    with listening_at(REMOTE) as tcp:
        assert (await run_on("dr1", spec_of(tcp=tcp))).ok
    assert sources == (["127.0.0.1", None] if drops_loopback else ["127.0.0.1"])


async def test_service_on_loopback_fails_over_without_restarts_and_stays_failed() -> None:
    with listening_at("127.0.0.1") as tcp:
        spec = spec_of(tcp=tcp, **RESTART)
        result = await run_on("dr1", spec)
    assert result.error == english("check.loopback_only", loopback="127.0.0.1", address=REMOTE)
    evaluator = CheckResultEvaluator(evaluation_policy(spec), 0)
    verdicts = [evaluator.evaluate(result, now) for now in range(0, 4 * int(RETRY_RESTARTS_SECONDS), 5)]
    assert {(verdict.action, verdict.restart_delay) for verdict in verdicts[2:]} == {(FailureAction.FAILOVER, None)}


async def test_alerting_monitor_does_not_move_a_service_on_loopback(web_port: int) -> None:
    result = await run_on("n1", spec_of(http=mpb.HttpMonitor(url=f"http://shop.invalid:{web_port}/")))
    assert (has_message(result.error, "check.loopback_only"), result.action) == (True, None)


async def test_service_that_is_down_is_restarted(free_port: int) -> None:
    result = await run_on("n1", spec_of(tcp=mpb.TcpMonitor(port=free_port), **RESTART))
    assert result.error == english("check.connection_failed", target=f"{PRIMARY} port {free_port}")
    assert result.action is None


@pytest.mark.parametrize(("node", "passes"), [("n1", False), ("dr1", True)])
async def test_script_gets_the_address(node: str, passes: bool) -> None:
    script = mpb.ScriptMonitor(command=["sh", "-c", f'test "$HASYS_ADDRESS" = {REMOTE}'])
    assert (await run_on(node, spec_of(script=script))).ok == passes


async def test_service_that_comes_up_during_the_check_passes() -> None:
    results = [CheckResult("refused"), CheckResult(), CheckResult()]

    class StartingService(Check):
        async def run(self) -> CheckResult:
            return results.pop(0)

    assert (await VirtualIPServiceCheck(spec_of(**RESTART), lambda: [PRIMARY], lambda _: StartingService()).run()).ok


@pytest.mark.parametrize(
    ("fields", "invalid"),
    [
        ({"tcp": mpb.TcpMonitor(port=80)}, []),
        ({"tcp": mpb.TcpMonitor(port=80, host="192.0.2.1")}, ["spec.tcp.host"]),
        ({"tcp": mpb.TcpMonitor(port=80), "on": mpb.MonitorSpec.All}, ["spec.on"]),
        ({"cpu": mpb.LoadMonitor(limit=90)}, ["spec.atVirtualIP"]),
    ],
)
def test_settings_that_contradict_the_virtual_ip_are_invalid(fields: dict[str, Any], invalid: list[str]) -> None:
    assert [field for field, _ in monitor_validation.check(spec_of(**fields))] == invalid
