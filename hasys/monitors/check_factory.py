"""Create the check, the evaluation policy and the schedule for a monitor spec."""

from collections.abc import Callable
from typing import Any

import anyio

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.model.coded_messages import msg
from hasys.monitors import (
    cpu_memory_check,
    database_replica_lag_check,
    disk_health_check,
    group_phase_check,
    hasys_processes,
    http,
    interface_throughput_check,
    mount,
    network_interface_check,
    ping,
    process,
    script,
    systemd_unit,
    tcp,
    volume_replication,
)
from hasys.monitors.base import Check, CheckContext, HostResolver
from hasys.monitors.monitor_state_machine import EvaluationPolicy, FailureAction, RestartPolicy
from hasys.monitors.process_table import ProcessTable
from hasys.monitors.task import CheckSchedule
from hasys.monitors.threads import MAX_THREADS, SerialThreadRunner
from hasys.monitors.virtual_ip_service_check import VirtualIPServiceCheck
from hasys.v1 import monitors_pb2 as mpb


class CheckFactory:
    """Creates checks and owns the thread limiter and process table that they share. Each agent has one instance."""

    def __init__(self) -> None:
        self._limiter = anyio.CapacityLimiter(MAX_THREADS)
        self.process_table = ProcessTable(self._limiter)

    def create(self, spec: mpb.MonitorSpec, context: CheckContext) -> Check:
        """Create the check for a spec whose defaults have been filled in by :func:`with_defaults`.

        Raises ``ValueError`` or ``OSError`` if the check cannot be created.
        """
        if not spec.at_virtual_ip:
            return self._create_at_address(spec, context, "")
        return VirtualIPServiceCheck(
            spec,
            lambda: context.agent.virtual_ips_of_node(context.group, context.node),
            lambda address: self._create_at_address(spec, context, address),
        )

    def _create_at_address(self, spec: mpb.MonitorSpec, context: CheckContext, address: str) -> Check:
        """Create a check. An ``address`` replaces the host that the spec names."""
        agent, runner, timeout = context.agent, context.runner, seconds(spec.timeout)
        environment = {**context.environment, "HASYS_ADDRESS": address} if address else context.environment

        def create_resolver(host: str) -> HostResolver:
            """Return a resolver that may use half of the timeout. The other half is left for the server."""
            return HostResolver(address or host, timeout / 2)

        factories: dict[str, Callable[[Any], Check]] = {
            "process": lambda s: process.ProcessCheck(s, self.process_table),
            "process_count": lambda s: process.ProcessCountCheck(s, self.process_table),
            "network": lambda s: network_interface_check.NetworkCheck(s, agent),
            "ping": ping.PingCheck,
            "cpu": cpu_memory_check.CpuCheck,
            "memory": cpu_memory_check.MemoryCheck,
            "mount": lambda s: mount.MountCheck(s, SerialThreadRunner(self._limiter)),
            "volume": lambda s: disk_health_check.VolumeCheck(s, runner, SerialThreadRunner(self._limiter)),
            "virtual_ip": lambda s: network_interface_check.VirtualIPCheck(s, agent, context.group),
            "traffic": interface_throughput_check.TrafficCheck,
            "tcp": lambda s: tcp.TcpCheck(s, create_resolver(s.host or "127.0.0.1"), is_local=bool(address)),
            "http": lambda s: http.HttpCheck(
                s,
                create_resolver(http.url_host(s.url)),
                SerialThreadRunner(self._limiter),
                timeout,
                is_proof=spec.HasField("proof"),
            ),
            "ip": lambda s: network_interface_check.AddressAssignedCheck(s, agent),
            "script": lambda s: script.ScriptCheck(s, runner, environment, is_strict=spec.tracking),
            "group": lambda s: group_phase_check.GroupCheck(s, agent, context.node),
            "service": lambda s: systemd_unit.ServiceCheck(s, runner),
            "hasys": lambda s: hasys_processes.StoreAndGuardCheck(s, agent),
            "replication": lambda s: volume_replication.ReplicationCheck(s, runner, agent, context.group),
            "copy": lambda s: database_replica_lag_check.ReplicaLagCheck(s, agent),
        }
        for kind, factory in factories.items():
            if spec.HasField(kind):  # type: ignore[arg-type]  # every key is a field
                return factory(getattr(spec, kind))
        raise ValueError(msg("check.unknown_type", "this version of hasys does not support this monitor type"))


def with_defaults(spec: mpb.MonitorSpec) -> mpb.MonitorSpec:
    """Return a copy of ``spec`` with all defaults filled in."""
    result = mpb.MonitorSpec()
    result.CopyFrom(spec)
    fill_defaults(result)
    return result


def evaluation_policy(spec: mpb.MonitorSpec) -> EvaluationPolicy:
    """Return the evaluation policy of a spec whose defaults have been filled in."""
    restart = spec.restart
    return EvaluationPolicy(
        failure_threshold=spec.failures,
        start_delay=seconds(spec.start_delay),
        action=FailureAction(mpb.MonitorSpec.Action.Name(spec.action)),
        restart_policy=RestartPolicy(
            start_time=seconds(restart.start_time),
            retries=restart.retries,
            backoff=seconds(restart.backoff),
            fallback=FailureAction(mpb.MonitorRestart.Then.Name(restart.then)),
        ),
    )


def check_schedule(spec: mpb.MonitorSpec) -> CheckSchedule:
    """Return the interval and timeout of a spec whose defaults have been filled in."""
    return CheckSchedule(
        seconds(spec.interval), seconds(spec.timeout), starts_at_once=spec.tracking, is_proof=spec.HasField("proof")
    )
