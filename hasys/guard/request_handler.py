"""Handle requests on the guard socket: authorize the caller, call the guard, and turn errors into replies."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from hasys.config.policy_mode import StepNumber
from hasys.guard import protocol, undelivered_reports
from hasys.guard.core import Guard
from hasys.guard.fence_plan_entries import CgroupEntry
from hasys.guard.socket_server import Connection, RequestError
from hasys.guard.state_file import AgentProcess
from hasys.guard.two_node_takeover import has_unhealthy_interface
from hasys.guard.undelivered_reports import FenceReport, OverrideReport
from hasys.lease.holder_actions import StaleEpoch
from hasys.linux import cgroup
from hasys.linux.procfs import started_at
from hasys.model import cgroup_path_validation
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused
from hasys.model.farm_bucket_sets import to_hex
from hasys.model.network_faults import FaultLevel, InterfaceFault


def _weaken_fault(fault: InterfaceFault, *, is_frozen: bool) -> InterfaceFault:
    """Return what to report of a network fault until the next agent has checked it.

    The fault may end meanwhile, and the leader would then move groups off a healthy node. A missing link stays, because
    it explains why the other nodes get no answers, unless a freeze is waiting for that link to return.
    """
    # A silent peer must not prevent a takeover.
    keeps_level = fault.is_only_peer_silent or (fault.fault is FaultLevel.LINK and not is_frozen)
    return replace(fault, fault=fault.fault if keeps_level else FaultLevel.UNSTEADY, unheard=())


class AgentChannel:
    """Pushes events to the agent while it is connected."""

    agent: Connection | None = None

    def push(self, event: Mapping[str, Any]) -> None:
        if self.agent is not None:
            self.agent.push(event)


class RequestHandler:
    """Serves one agent at a time.

    Any process of the same user may request the status, and root may start or end a quorum override.
    """

    def __init__(
        self,
        guard: Guard,
        channel: AgentChannel,
        instance: str,
        node_cgroup: Path | None,
        hardening: list[str],
        config_path: str = "",
    ) -> None:
        self._guard, self._channel = guard, channel
        self._config_path = config_path
        """The path of node.yaml, for tools that know only the socket."""
        self._instance = instance
        self._node_cgroup = node_cgroup
        """The node's cgroup, outside of which nothing is ever killed. None if the machine has no cgroup v2."""
        self._hardening = hardening

    def on_closed(self, connection: Connection) -> None:
        """Handle a closed connection. If it was the agent's, the agent's grace period begins."""
        if connection is self._channel.agent:
            self._channel.agent = None
            guard = self._guard
            guard.agent_connected = False
            if guard.networks:
                is_frozen = bool(guard.deps.holder.frozen)
                guard.networks = tuple(_weaken_fault(fault, is_frozen=is_frozen) for fault in guard.networks)

    def on_request(self, connection: Connection, request: protocol.Request) -> Mapping[str, Any] | None:
        """Authorize and execute a request. Return the fields of the reply, or None if it needs no reply."""
        if connection is self._channel.agent:
            self._guard.agent_seen_at = self._guard.now()
        elif isinstance(request, protocol.StartOverride | protocol.EndOverride):
            if connection.uid != 0:
                raise RequestError(msg("guard_override.root_only", "only root can start or end a quorum override"))
        elif not isinstance(request, protocol.Hello | protocol.Status):
            raise RequestError(msg("guard.hello_required", "the first request must be hello"))
        try:
            return self._dispatch(connection, request)
        except StaleEpoch as e:
            raise RequestError(str(e), "stale") from None
        except Refused as e:
            raise RequestError(str(e)) from None

    def _dispatch(self, connection: Connection, request: protocol.Request) -> Mapping[str, Any] | None:
        guard = self._guard
        match request:
            case protocol.Hello():
                return self._handle_hello(connection, request)
            case protocol.FilterAddresses(addresses):
                guard.set_extra_filtered_addresses(frozenset(addresses))
            case protocol.Stores(stores, level):
                guard.set_stores(stores, level)
            case protocol.Plan():
                self._check_cgroups(request)
                return {"state": guard.plan(request)}
            case protocol.Permit(group, epoch):
                return {"state": guard.permit_state(group, epoch)}
            case protocol.Release(group, epoch):
                blockers = guard.release(group, epoch)
                if blockers:
                    raise RequestError(join_texts("; ", blockers), "blocked")
            case protocol.Detach(group, epoch, addresses):
                guard.detach(group, epoch, {address.address for address in addresses})
            case protocol.ThawToStop(group, script_cgroup):
                self._require_node_cgroup_path(script_cgroup, f"groups/{group}/")
                guard.thaw_to_stop(group, script_cgroup)
            case protocol.EndFrozen(group, cause):
                guard.fence_if_frozen(group, cause)
            case protocol.ReportNetworkFaults(faults):
                guard.set_network_faults(faults)
            case protocol.Status():
                return self.status()
            case protocol.StartOverride(group, epoch, cause):
                return {"epoch": guard.start_override(group, epoch, cause)}
            case protocol.EndOverride(group, cause):
                guard.end_override(group, cause)
            case protocol.Standby(groups):
                guard.takeover.standbys = groups
            case protocol.SetStandalone(group, standalone):
                tiebreaker = guard.arbiter or guard.gateway
                return {"said": tiebreaker is None or tiebreaker.set_standalone(group, standalone)}
            case protocol.ApplyPolicy(generation, step, arming):
                guard.apply_policy(StepNumber(generation, step), is_arming=arming)
            case protocol.ReportServing(group, epoch, ready):
                guard.set_ready(group, epoch, ready=ready)
            case protocol.AckOverrideReports(serial):
                guard.acknowledge_reports(OverrideReport, serial)
            case protocol.AckFenceReports(serial):
                guard.acknowledge_reports(FenceReport, serial)
            case protocol.PingReply():
                return None
        return {}

    def _handle_hello(self, connection: Connection, hello: protocol.Hello) -> Mapping[str, Any]:
        guard = self._guard
        if hello.pid != connection.pid:
            raise RequestError(
                msg(
                    "guard.pid_mismatch",
                    "process {pid} cannot act on behalf of process {claimed_pid}",
                    pid=connection.pid,
                    claimed_pid=hello.pid,
                )
            )
        if hello.cgroup:
            self._require_node_cgroup_path(hello.cgroup, "agent")
            if cgroup.contains_self(hello.cgroup):
                raise RequestError(
                    msg(
                        "guard.in_agent_cgroup",
                        "{path}: the guard runs in this cgroup and would kill itself",
                        path=hello.cgroup,
                    )
                )
        if self._channel.agent is not None and self._channel.agent is not connection:
            self._channel.agent.close()
        self._channel.agent = connection
        guard.agent_connected = True
        guard.agent_connected_at = guard.agent_seen_at = guard.now()
        if hello.networks is not None:
            guard.set_network_faults(hello.networks)
        guard.state.save_or_raise(
            replace(guard.persistent_state, agent=AgentProcess(hello.pid, started_at(hello.pid) or 0, hello.cgroup))
        )
        valid, remaining, epoch = guard.deps.holder.lease_status(guard.now())
        plans = guard.persistent_state.plans
        return {
            "instance": self._instance,
            "boot": guard.deps.holder.boot,
            "lease": {"valid": valid, "epoch": epoch, "remaining_ms": int(remaining * 1000)},
            "plans": [protocol.plan_to_json(s.plan) for s in plans.values()],
            "permitted": [[g, s.plan.epoch] for g, s in plans.items() if self._is_permitted(g, s.plan.epoch)],
            "frozen": sorted(guard.deps.holder.frozen),
            "stopping": guard.list_thawed_to_stop(),
            "released": [[g, e] for g, e in guard.persistent_state.released_epochs.items()],
            "tokens": dict(guard.persistent_state.tokens),
            **self._overrides_and_reports(),
        }

    def _overrides_and_reports(self) -> Mapping[str, Any]:
        reports = self._guard.persistent_state.reports
        return {
            "oaths": self._guard.overrides.to_json(),
            "reports": undelivered_reports.to_json(reports, OverrideReport),
            "notes": undelivered_reports.to_json(reports, FenceReport),
        }

    def _is_permitted(self, group: str, epoch: int) -> bool:
        try:
            return self._guard.permit_state(group, epoch) == "permitted"
        except StaleEpoch:
            return False

    def _check_cgroups(self, plan: protocol.Plan) -> None:
        """Refuse a plan that names a cgroup which the group may not use."""
        for entry in plan.entries:
            if isinstance(entry, CgroupEntry) and not self._is_external_cgroup(entry.path):
                is_replica = self._node_cgroup is not None and entry.path.startswith(f"{self._node_cgroup}/copies/")
                self._require_node_cgroup_path(entry.path, f"{'copies' if is_replica else 'groups'}/{plan.group}/")

    def _is_external_cgroup(self, path: str) -> bool:
        """Return whether this is the cgroup of a single program that systemd, Docker or libvirt runs for the group."""
        if self._node_cgroup is None:
            return False
        root = f"{self._node_cgroup.parent}/"
        return path.startswith(root) and not cgroup_path_validation.path_error(path.removeprefix(root))

    def _require_node_cgroup_path(self, path: str, part: str) -> None:
        if self._node_cgroup is None:
            raise RequestError(
                msg("guard.no_cgroup_v2", "cannot fence processes: no cgroup v2 hierarchy is mounted on this node")
            )
        expected = f"{self._node_cgroup}/{part}"
        if not (path == expected or (expected.endswith("/") and path.startswith(expected))):
            raise RequestError(
                msg("guard.cgroup_outside", t"cgroup {path} is not below {expected}")
                if expected.endswith("/")
                else msg("guard.wrong_cgroup", t"cgroup {path} is not {expected}")
            )

    def status(self) -> Mapping[str, Any]:
        guard = self._guard
        parts, now = guard.deps, guard.now()
        valid, remaining, epoch = parts.holder.lease_status(now)
        health = guard.health()
        is_cut_off = has_unhealthy_interface(guard.persistent_state.candidate_addresses, health.networks)
        is_cut_off |= guard.gateway is not None and guard.gateway.is_cut_off(now)
        can_start = health.armed and guard.agent_connected and not is_cut_off
        return {
            "instance": self._instance,
            "armed": health.armed,
            "message": health.message,
            "lease": {"valid": valid, "epoch": epoch, "remaining_ms": int(remaining * 1000)},
            "leader": parts.holder.schedule.leader,
            "stores": list(parts.holder.schedule.stores),
            "groups": self._group_status(now),
            "released": dict(guard.persistent_state.released_epochs),
            "gate": self._filter_status(),
            "tokens": dict(guard.persistent_state.tokens),
            **({"arbiter": guard.arbiter.to_json()} if guard.arbiter is not None else {}),
            **({"gateway": guard.gateway.to_json()} if guard.gateway is not None else {}),
            "fault": guard.step_aside.fault.describe(parts.node),
            "unaffected": guard.step_aside.list_unaffected_groups(),
            "peer_fault": guard.takeover.describe_peer_fault(now),
            "silence": round(guard.takeover.measure_silence(now), 3),
            "outage": round(guard.takeover.measure_outage(now), 3),
            "starts_in": guard.takeover.estimate_starts(now) if can_start else {},
            "cut_off": is_cut_off,
            "version": health.version,
            "yielded": {
                group: guard.step_aside.causes.get(group) or guard.step_aside.fault.describe(parts.node)
                for group in (guard.takeover.tiebreaker.yields.begun() if guard.takeover.tiebreaker else ())
            },
            "watchdog": parts.watchdog.name,
            "watchdog_missing": parts.watchdog.error,
            "lag_ms": round(parts.loop.lag.max_recent_lag * 1000, 3),
            "hardening": self._hardening,
            "networks": [{"interface": t.interface, "fault": t.fault.name, "text": t.text} for t in health.networks],
            "agent": {"connected": guard.agent_connected, "silent_ms": int((now - guard.agent_seen_at) * 1000)},
            "fencing": [
                {"groups": [s.plan.group for s in f.groups], "reason": f.reason, "blockers": list(f.blockers)}
                for f in guard.fences.jobs
            ],
            "fences": list(guard.fences.recent),
            "config": self._config_path,
            "key_generation": parts.key_generation,
            "peer_active": parts.holder.claim_table.is_peer_active(now)
            or (guard.gateway is not None and guard.gateway.rights.lease.is_peer_heard(now)),
            **self._overrides_and_reports(),
            "counts": dict(guard.counts),
        }

    def _group_status(self, now: float) -> list[dict[str, Any]]:
        holdings = self._guard.deps.holder.held_groups()
        groups = []
        for group in sorted({*self._guard.persistent_state.plans, *holdings}):
            stored, held = self._guard.persistent_state.plans.get(group), holdings.get(group)
            groups.append({
                "group": group,
                "planned": [stored.plan.epoch, stored.plan.version] if stored else None,
                "named": [held.epoch, held.version] if held else None,
                "remaining_ms": max(0, int((held.until - now) * 1000)) if held and held.until > now else 0,
                "permitted": stored is not None and self._is_permitted(group, stored.plan.epoch),
                **({"frozen": True} if group in self._guard.deps.holder.frozen else {}),
                **self._bucket_status(group),
            })  # fmt: skip
        return groups

    def _bucket_status(self, group: str) -> dict[str, Any]:
        """Return the readiness and the open buckets of a farm instance, or nothing for any other group."""
        instances = self._guard.deps.holder.instances
        opened = instances.open_buckets().get(group)
        return {} if opened is None else {"serving": instances.is_ready(group), "buckets": to_hex(opened)}

    def _filter_status(self) -> dict[str, Any]:
        address_filter = self._guard.deps.address_filter
        if address_filter is None:
            return {"kind": "none", "message": self._guard.deps.filter_error}
        return {
            "kind": "netdev",
            "egress_hook": address_filter.has_egress_hook,
            "table": address_filter.table,
            "gated": sorted(address_filter.filtered),
            "live": sorted(a for addresses in address_filter.held.values() for a in addresses),
            "interfaces": sorted(address_filter.address_interfaces),
            "overslept": address_filter.stats.expired_fuses,
            "reinstalled": address_filter.stats.reinstalled,
            "last_open_ms": round(address_filter.stats.last_exposure * 1000, 3),
            "longest_open_ms": round(address_filter.stats.longest_exposure * 1000, 3),
        }
