"""Run a monitor's check once, to show a user what it reports or would report. No action is taken.

The check runs in a separate process (``hasys.node.diagnostics_helper``) and does not affect the agent's monitors.
"""

import os
import time
from collections.abc import Iterable

import anyio
from google.protobuf.duration_pb2 import Duration

from hasys.api.schema.kinds import Resource, unwrap_resource
from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.protobuf_time_conversion import duration, seconds
from hasys.config import NodeConfig
from hasys.linux.netlink import Link, RouteNetlink
from hasys.model.errors import HasysError
from hasys.model.farm_names import farm_of
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.base import CheckContext, CheckResult
from hasys.monitors.check_factory import CheckFactory, with_defaults
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.monitors.task import run_check
from hasys.resources.application.cgroup import AGENT_DIR, KEPT_DIR, Cgroup, node_cgroup_path
from hasys.resources.virtual_ip.addresses import AssignedAddress
from hasys.resources.virtual_ip.network_interfaces import list_interfaces
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

MAX_TIMEOUT_SECONDS = 8.0
"""The upper limit on the monitor's own timeout, because a user is waiting for the result."""
RATE_CHECKS = ("cpu", "traffic")
"""The check types that measure the difference between two readings."""
RATE_SAMPLE_SECONDS = 1.0
"""The time between those two readings."""


INTERFACE_CHECKS = ("network", "virtual_ip", "ip")
"""The check types that need the interface list."""


class InterfaceSnapshot:
    """A read-only snapshot of this host's interfaces and addresses."""

    def __init__(self) -> None:
        self._links: dict[str, Link] = {}
        self._addresses: list[AssignedAddress] = []

    def load(self) -> None:
        self._links = {link.name: link for link in list_interfaces()}
        names = {link.index: link.name for link in self._links.values()}
        netlink = RouteNetlink()
        try:
            self._addresses = [
                AssignedAddress(names[a.index], a.address, a.prefix) for a in netlink.addresses() if a.index in names
            ]
        finally:
            netlink.close()

    def link(self, name: str) -> Link | None:
        return self._links.get(name)

    def assignments(self, address: str) -> tuple[AssignedAddress, ...]:
        return tuple(assigned for assigned in self._addresses if assigned.address == address)


async def try_monitor(monitor: pb.Monitor, objects: Iterable[pb.Object], config: NodeConfig) -> api.TryMonitorResponse:
    """Run the check of ``monitor`` once.

    ``objects`` contains the groups that the check may query and the resources of the monitor's own group.
    """
    response = api.TryMonitorResponse(node=config.name)
    result = await _run_once(monitor, objects, config, response.took)
    set_prose(response, trouble=result.error, detail=result.detail)
    return response


async def _run_once(
    monitor: pb.Monitor, objects: Iterable[pb.Object], config: NodeConfig, elapsed: Duration
) -> CheckResult:
    """Create and run the check, and store the time that the run took in ``elapsed``."""
    spec, group, name = with_defaults(monitor.spec), monitor.metadata.group, monitor.metadata.name
    try:
        cgroup = Cgroup(node_cgroup_path(config.instance) / AGENT_DIR / f"try.{os.getpid()}")
        kept = Cgroup(node_cgroup_path(config.instance) / KEPT_DIR) if spec.tracking else None
        environment = {"HASYS_NODE": config.name, "HASYS_GROUP": farm_of(group), "HASYS_MONITOR": name}
        snapshot = InterfaceSnapshot()
        if any(spec.HasField(kind) for kind in INTERFACE_CHECKS):  # type: ignore[arg-type]
            await anyio.to_thread.run_sync(snapshot.load)
        context = CheckContext(
            group,
            name,
            MonitorCommandRunner(cgroup, move_to=kept),
            _build_agent_state(objects, snapshot, config),
            config.name,
            environment,
        )
        check = CheckFactory().create(spec, context)
    except (HasysError, ValueError, OSError) as error:
        return CheckResult(str(error))
    if any(spec.HasField(kind) for kind in RATE_CHECKS):  # type: ignore[arg-type]  # every kind is a field
        await anyio.sleep(RATE_SAMPLE_SECONDS)
    started_at = time.monotonic()
    try:
        return await run_check(check, min(seconds(spec.timeout), MAX_TIMEOUT_SECONDS))
    finally:
        elapsed.CopyFrom(duration(round(time.monotonic() - started_at, 3)))
        cgroup.remove()


def _build_agent_state(objects: Iterable[pb.Object], snapshot: InterfaceSnapshot, config: NodeConfig) -> AgentState:
    groups: dict[str, pb.Group] = {}
    resources: dict[str, dict[str, Resource]] = {}
    for obj in objects:
        if obj.HasField("group"):
            groups[obj.group.metadata.name] = obj.group
        elif (member := unwrap_resource(obj)) is not None:
            resources.setdefault(member.metadata.group, {})[member.metadata.name] = member
    return AgentState(
        groups,
        lambda group: resources.get(group, {}),
        snapshot,
        lambda: RoleLock(config.run_dir, "guard").recorded_holder() is not None,
        (config.me.addresses[0], config.me.api_port),
        lambda group, name: None,
    )
