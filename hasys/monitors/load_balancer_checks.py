"""Health checks for the backend servers of a load balancer, built from the checks that monitors use."""

from collections.abc import Awaitable, Callable

import anyio

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.config import endpoint
from hasys.monitors.base import Check, HostResolver
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.monitors.http import HttpCheck
from hasys.monitors.ping import PingCheck
from hasys.monitors.script import ScriptCheck
from hasys.monitors.task import run_check
from hasys.monitors.tcp import TcpCheck
from hasys.monitors.threads import MAX_THREADS, SerialThreadRunner
from hasys.monitors.udp import UdpCheck
from hasys.resources.application.cgroup import AGENT_DIR, Cgroup
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


class BackendCheckFactory:
    """Creates health checks for load balancer backends. Each agent has one instance."""

    def __init__(
        self,
        base_cgroup: Cgroup,
        node: str,
        runner_factory: Callable[[Cgroup], MonitorCommandRunner] = MonitorCommandRunner,
    ) -> None:
        self._runner_factory = runner_factory
        self._base_cgroup = base_cgroup
        self._node = node
        self._limiter = anyio.CapacityLimiter(MAX_THREADS)

    def create_probe(self, balancer: pb.LoadBalancer, server: pb.RealServer) -> Callable[[], Awaitable[str]]:
        """Return a coroutine function that checks ``server`` once and returns the error, or "" if there is none.

        An inconclusive result counts as an error only for script checks.
        """
        check_spec = pb.ServerCheck()
        check_spec.CopyFrom(server.check if server.HasField("check") else balancer.spec.check)
        fill_defaults(check_spec)
        timeout = duration_field_seconds(check_spec, "timeout")
        check = self._create_check(balancer, server, check_spec, timeout)

        async def probe() -> str:
            result = await run_check(check, timeout)
            return result.error if isinstance(check, ScriptCheck) or not result.inconclusive else ""

        return probe

    def _create_check(
        self, balancer: pb.LoadBalancer, server: pb.RealServer, check_spec: pb.ServerCheck, timeout: float
    ) -> Check:  # fmt: skip
        """Create the HTTP, script, UDP, ping or TCP check that ``check_spec`` and the balancer's protocol require."""
        spec, address = balancer.spec, server.address
        port = check_spec.port or server.port or spec.port
        resolver = HostResolver(address, timeout)
        if check_spec.HasField("http"):
            http_spec = check_spec.http
            url = f"{'https' if http_spec.tls else 'http'}://{endpoint(address, port)}{http_spec.path}"
            http_monitor = mpb.HttpMonitor(
                url=url, statuses=http_spec.statuses, contains=http_spec.contains, insecure=True
            )
            return HttpCheck(http_monitor, resolver, SerialThreadRunner(self._limiter), timeout)
        if check_spec.HasField("script"):
            metadata = balancer.metadata
            cgroup = Cgroup(
                self._base_cgroup.path / AGENT_DIR / f"server.{metadata.group}.{metadata.name}.{address}.{port}"
            )
            environment = {
                "HASYS_NODE": self._node, "HASYS_GROUP": metadata.group, "HASYS_RESOURCE": metadata.name,
                "HASYS_SERVER": address, "HASYS_PORT": str(port),
            }  # fmt: skip
            return ScriptCheck(check_spec.script, self._runner_factory(cgroup), environment)
        if spec.protocol == pb.LoadBalancerSpec.UDP and not check_spec.HasField("tcp"):
            ping = PingCheck(mpb.PingMonitor(addresses=[address]))
            # Without NAT the backend listens only on the balancer's address, so its port cannot be probed.
            return UdpCheck(address, port, ping) if spec.forwarding == pb.LoadBalancerSpec.NAT else ping
        tcp_spec = check_spec.tcp
        return TcpCheck(mpb.TcpMonitor(host=address, port=port, send=tcp_spec.send, expect=tcp_spec.expect), resolver)
