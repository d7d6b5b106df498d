"""Driver for LoadBalancer resources, which use IPVS to spread the clients of a group's address over servers.

A server that is draining or fails its health check stays in the table but gets no new clients. For UDP it is removed
instead, because IPVS does not treat a client that keeps sending from one port as new, and would never move it.

The rules on a fenced node remain until its agent is back (:func:`clean_up_after_fence`). No client can reach them.
"""

import ipaddress
import socket
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.config import endpoint
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.resources import spec_defaults
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.driver import Driver, DriverContext, FenceTarget, State, TemporaryError
from hasys.resources.load_balancer.ipvs import (
    EXPIRE_NODEST_CONN,
    EXPIRE_QUIESCENT_TEMPLATE,
    FLAG_FALLBACK,
    FLAG_HASH_PORT,
    FLAG_PERSISTENT,
    SLOPPY_TCP,
    Backend,
    BackendConfig,
    Forwarding,
    Frontend,
    Ipvs,
    IpvsChange,
    VirtualService,
    compute_changes,
)
from hasys.v1 import objects_pb2 as pb

ServerCheck = Callable[[], Awaitable[str]]
"""A function that checks a server once and returns the problem, or "" if the server may have clients."""
RECONCILE_SECONDS = 5.0
"""The interval between checks that the IPVS rules are still in place."""
START_ATTEMPTS, RETRY_SECONDS = 10, 0.5
"""The number of start attempts while the kernel does not respond, and the delay between them."""
DRAINING_MESSAGE = "it drains"
HASH_SCHEDULERS = ("mh", "sh")
"""The schedulers that map a client to the same server on every node."""
SH_TABLE_SLOTS = 256
"""The table size of the sh scheduler.

The scheduler gives each server in turn as many slots as its weight, until none is left (ip_vs_sh.c).
"""
PROTOCOLS = {pb.LoadBalancerSpec.TCP: socket.IPPROTO_TCP, pb.LoadBalancerSpec.UDP: socket.IPPROTO_UDP}


def frontend_of(spec: pb.LoadBalancerSpec) -> Frontend:
    return Frontend(str(ipaddress.ip_address(spec.address)), spec.port, PROTOCOLS[spec.protocol])


def backend_of(spec: pb.LoadBalancerSpec, server: pb.RealServer) -> Backend:
    return Backend(str(ipaddress.ip_address(server.address)), server.port or spec.port)


def desired_service(spec: pb.LoadBalancerSpec) -> VirtualService:
    """Return the virtual service for ``spec``, with every server at its full weight."""
    scheduler = pb.LoadBalancerSpec.Scheduler.Name(spec.scheduler)
    persistence = round(duration_field_seconds(spec, "persistence"))
    flags = FLAG_PERSISTENT if persistence else 0
    if scheduler in HASH_SCHEDULERS:
        flags |= FLAG_FALLBACK
    if scheduler == "mh" and not persistence:
        flags |= FLAG_HASH_PORT
    forwarding = Forwarding(pb.LoadBalancerSpec.Forwarding.Name(spec.forwarding))
    weights = [server.weight if server.HasField("weight") else 1 for server in spec.servers]
    weights = _scale_weights(weights) if scheduler == "sh" else weights
    servers = {
        backend_of(spec, server): BackendConfig(weight, forwarding)
        for server, weight in zip(spec.servers, weights, strict=True)
    }
    return VirtualService(scheduler, flags, persistence, servers)


def _scale_weights(weights: list[int]) -> list[int]:
    """Scale the weights down proportionally, so that every server gets a slot in the IPVS source hash table."""
    total = sum(weights)
    return (
        weights
        if total <= SH_TABLE_SLOTS
        else [1 + weight * (SH_TABLE_SLOTS - len(weights)) // total for weight in weights]
    )


class LoadBalancerDriver(Driver):
    """The driver of a LoadBalancer resource."""

    def __init__(
        self,
        context: DriverContext,
        spec: pb.LoadBalancerSpec,
        ipvs: Ipvs,
        create_check: Callable[[pb.RealServer], ServerCheck],
        records: RuntimeRecords,
        previous_status: Mapping[str, str] | None = None,
    ) -> None:
        """Create the driver. ``previous_status`` is the server status that the previous node reported."""
        super().__init__(context)
        self._spec = spec
        self._ipvs = ipvs
        self._create_check = create_check
        self._records = records
        self._previous_status = previous_status or {}
        self._frontend, self._desired = frontend_of(spec), desired_service(spec)
        self._drained = frozenset(backend_of(spec, server) for server in spec.servers if server.drain)
        self._unhealthy: dict[Backend, str] = {}
        """The servers that get no clients, with the reason.

        The reason is empty if an earlier driver excluded the server.
        """
        self._rules_lock = anyio.Lock()
        self._error = ""

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        try:
            return await self._ipvs.get_service(self._frontend) is not None
        except HasysError:
            return False

    async def prepare(self) -> None:
        await self._ipvs.load_module()
        await self._ipvs.get_service(self._frontend)  # The first call is the slowest.

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, LoadBalancerDriver) and previous._frontend == self._frontend

    async def run(self) -> None:
        await self.context.wait_for_permit()
        for attempts_left in reversed(range(START_ATTEMPTS)):
            try:
                await self._start()
                break
            except TemporaryError as e:
                if not attempts_left:
                    raise
                self.set_state(State.STARTING, str(e))
                await anyio.sleep(RETRY_SECONDS)
        self._report_server_health()
        async with anyio.create_task_group() as tasks:
            for server in self._spec.servers:
                tasks.start_soon(self._monitor_server, server)
            while True:
                await anyio.sleep(RECONCILE_SECONDS)
                if await self._reconcile():
                    self.context.record_event(
                        "DriftRepaired", msg("load_balancer.rules_changed", "the IPVS rules were changed outside hasys")
                    )

    async def _start(self) -> None:
        """Load IPVS, work out which servers start out excluded, and apply the rules."""
        await self._ipvs.load_module()
        current = await self._ipvs.get_service(self._frontend)
        existing = current.servers if current is not None else {}
        problems = {backend: self._previous_status.get(endpoint(*backend), "") for backend in self._desired.servers}
        if current is None:  # Existing clients were mapped without these servers and must not move to them.
            excluded = {backend for backend, problem in problems.items() if problem not in ("", DRAINING_MESSAGE)}
        else:
            excluded = {
                backend
                for backend, server in existing.items()
                if not server.weight and backend in self._desired.servers
            }
            excluded |= (
                self._desired.servers.keys() - existing.keys() if self._should_remove_excluded_servers else set()
            )
        self._unhealthy = {backend: problems[backend] for backend in excluded - self._drained}
        await self._set_sysctls_and_record_service()
        await self._apply_rules()

    async def stop(self, *, force: bool) -> None:
        instance = self.context.instance
        record = self._records.read(instance.group, instance.name) or {}
        await self._ipvs.delete_service(self._frontend, record.get("tuned", ()))
        self._records.delete(instance.group, instance.name)

    async def _set_sysctls_and_record_service(self) -> None:
        """Enable the required sysctls, and record the service for :func:`clean_up_after_fence` and for a later
        agent.
        """
        instance = self.context.instance
        previous = self._records.read(instance.group, instance.name) or {}
        needed = [EXPIRE_NODEST_CONN]
        needed += (
            [SLOPPY_TCP]
            if self._desired.scheduler in HASH_SCHEDULERS and not self._should_remove_excluded_servers
            else []
        )
        needed += [EXPIRE_QUIESCENT_TEMPLATE] if self._desired.persistence else []
        sysctls = sorted({*previous.get("tuned", ()), *await self._ipvs.enable_sysctls(needed)})
        self._records.write(instance.group, instance.name, {"balancer": [*self._frontend], "tuned": sysctls})

    # ------------------------------------------------------------ rules
    @property
    def _should_remove_excluded_servers(self) -> bool:
        """Whether a server that gets no new clients is removed from the table instead of set to weight 0."""
        return self._frontend.protocol == socket.IPPROTO_UDP

    async def _apply_rules(self) -> list[IpvsChange]:
        """Bring the IPVS rules into the desired state, and return the changes that were needed."""
        async with self._rules_lock:
            current, desired = await self._ipvs.get_service(self._frontend), self._desired
            if self._should_remove_excluded_servers:
                excluded = self._drained | self._unhealthy.keys()
                servers = {backend: server for backend, server in desired.servers.items() if backend not in excluded}
                desired = replace(desired, servers=servers)
            pending = list(compute_changes(current, desired, self._drained | self._unhealthy.keys()))
            if pending:
                await self._ipvs.apply(self._frontend, pending)
            return pending

    async def _reconcile(self) -> list[IpvsChange]:
        """Apply the rules and update the condition. A failure is reported and retried by a later call."""
        pending: list[IpvsChange] = []
        self._error = ""
        try:
            pending = await self._apply_rules()
        except HasysError as e:
            self._error = str(e)
        self._report_server_health()
        return pending

    # ------------------------------------------------------------ servers
    async def _monitor_server(self, server: pb.RealServer) -> None:
        """Check one server until cancelled. The first result applies at once, because earlier knowledge is stale."""
        check = server.check if server.HasField("check") else self._spec.check
        backend, run_check, first, failures = backend_of(self._spec, server), self._create_check(server), True, 0
        threshold = check.failures if check.HasField("failures") else int(spec_defaults.default(check, "failures"))
        interval = duration_field_seconds(check, "interval")
        while True:
            problem = await run_check()
            failures = failures + 1 if problem else 0
            if not problem or first or failures >= threshold:
                await self._on_check_result(backend, problem)
            first = False
            await anyio.sleep(interval)

    async def _on_check_result(self, backend: Backend, problem: str) -> None:
        was_unhealthy = backend in self._unhealthy
        if problem:
            self._unhealthy[backend] = problem
        else:
            self._unhealthy.pop(backend, None)
        if was_unhealthy == bool(problem):
            self._report_server_health()
            return
        await self._reconcile()
        server = endpoint(*backend)  # The manager pairs the two events by the server at the start of their cause.
        cause = problem if problem.startswith(f"{server}: ") else concat(server, ": ", problem)
        self.context.record_event("ServerLeftOut" if problem else "ServerTakenIn", cause if problem else server)

    def _report_server_health(self) -> None:
        problems = sorted(problem for problem in self._unhealthy.values() if problem)
        summary = (
            msg(
                "load_balancer.servers_unhealthy",
                "{count} of {total} servers get no new clients: {reason}",
                count=len(problems),
                total=len(self._desired.servers),
                reason=problems[0],
            )
            if problems
            else ""
        )
        statuses = {
            **dict.fromkeys(self._desired.servers, ""),
            **self._unhealthy,
            **dict.fromkeys(self._drained, DRAINING_MESSAGE),
        }
        servers = {endpoint(*backend): problem for backend, problem in statuses.items()}
        self.set_state(State.RUNNING, self._error or summary, servers=servers)


async def clean_up_after_fence(ipvs: Ipvs, records: Iterable[Mapping[str, Any]]) -> None:
    """Delete the virtual services in ``records``, which a fence leaves behind. Raise ``TemporaryError`` on failure."""
    for record in records:
        if frontend := record.get("balancer"):
            await ipvs.delete_service(Frontend(*frontend), record.get("tuned", ()))
