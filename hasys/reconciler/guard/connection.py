"""The agent's persistent connection to the guard, which reconnects forever and caches the guard's state."""

import logging
import math
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any

import anyio

from hasys.config.policy_mode import StepNumber
from hasys.guard import protocol
from hasys.guard.client import (
    FenceReport,
    FenceReportAvailable,
    GuardClient,
    GuardEvent,
    GuardSnapshot,
    GuardUnavailable,
    LeaseValidityChanged,
    OverrideEnded,
    OverrideReport,
    OverrideStarted,
    Permitted,
    Revoked,
    StaleEpoch,
    StopRequested,
    parse_fence_reports,
    parse_override_reports,
)
from hasys.guard.fence_plan_entries import Address
from hasys.guard.protocol import Plan, StandbyGroup, StoreEndpoint
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.network_faults import InterfaceFault

log = logging.getLogger(__name__)

RECONNECT_SECONDS = 0.1
"""The delay between connection attempts. A guard that was killed is back in less than a second."""
RESEND_SECONDS = 1.0
"""The delay before a message that a connected guard rejected is sent again."""

Connector = Callable[[], AbstractAsyncContextManager[GuardClient]]


class GuardConnection:
    """The connection through which the agent obtains permission for everything that it does.

    Requests raise ``GuardUnavailable`` while no guard is connected (see hasys/guard/client.py). ``wake`` is called with
    a group's name when the guard reports a change to that group, and with None when a change affects all groups.
    """

    def __init__(self, connect: Connector, pid: int, cgroup: str, wake: Callable[[str | None], None]) -> None:
        self.session = 0
        """A counter that increases with each connection, and is 0 before the first.

        Anything that was sent in an earlier session must be sent again.
        """
        self.boot_id = ""
        """The boot ID of the guard that was connected last."""
        self._reports_raised = self._reports_fetched = self._reports_stored = 0
        """How often the guard has had something to report: in total, as of the last fetch, and as of the last fetch
        that reached the store.
        """
        self.has_leader = False
        """Whether a leader is responding to the guard."""
        self._leader_since = 0.0
        self._connect = connect
        self._hello_args = (pid, cgroup)
        self._network_faults: tuple[InterfaceFault, ...] | None = None
        self._wake = wake
        self._client: GuardClient | None = None
        self._opened: GuardClient | None = None
        """The open connection, also before the guard has answered the handshake."""
        self._permitted: dict[str, int] = {}
        self._plans: dict[str, Plan] = {}
        self._released: dict[str, int] = {}
        self._overrides: dict[str, OverrideStarted] = {}
        self._tokens: frozenset[str] = frozenset()
        self._frozen: dict[str, float] = {}
        """The time at which this agent first saw each group frozen, or minus infinity if its freeze must end now."""
        self._stopping: set[str] = set()
        self._serving: dict[str, protocol.ReportServing] = {}

    @property
    def is_connected(self) -> bool:
        return self._client is not None

    def count_pings(self) -> int | None:
        """Return the number of pings that the guard has sent on the open connection, or None without one."""
        return None if self._opened is None else self._opened.ping_count

    async def run(self) -> None:
        """Maintain the connection until cancelled."""
        last_error = ""
        while True:
            try:
                async with self._connect() as client:
                    self._opened, sent_faults = client, self._network_faults
                    self._on_connect(client, await client.hello(*self._hello_args, sent_faults))
                    last_error = ""
                    if self._network_faults != sent_faults:  # The faults changed during the handshake.
                        await self._send_network_faults()
                    await self._send_serving_state(*self._serving)
                    async for event in client.events:
                        self._on_event(event)
            except HasysError as e:
                if str(e) != last_error:
                    log.warning("%s", e)
                last_error = str(e)
            finally:
                self._client = self._opened = None
                self._permitted.clear()
            self._wake(None)
            await anyio.sleep(RECONNECT_SECONDS)

    @property
    def has_unreported(self) -> bool:
        """Whether the guard has reports on quorum overrides, its own actions or resets that the store may lack."""
        return self._reports_raised != self._reports_stored

    def is_permitted(self, group: str, epoch: int) -> bool:
        """Return whether the guard permits the group at ``epoch``, according to its last message."""
        return self._permitted.get(group) == epoch

    def is_frozen(self, group: str) -> bool:
        """Return whether the guard has frozen the group. Its programs and replicated directories do not answer then."""
        return group in self._frozen

    def get_frozen_seconds(self, group: str) -> float:
        return anyio.current_time() - self._frozen[group]

    def is_thawed_to_stop(self, group: str) -> bool:
        """Return whether the programs of a group run only to stop. The group still counts as frozen."""
        return group in self._stopping

    async def thaw_to_stop(self, group: str, script_cgroup: str) -> None:
        """See :class:`hasys.guard.protocol.ThawToStop`."""
        await self._require_client().submit(protocol.ThawToStop(group, script_cgroup))
        self._stopping |= {group} & self._frozen.keys()

    async def end_frozen(self, group: str, cause: str) -> None:
        """See :class:`hasys.guard.protocol.EndFrozen`."""
        await self._require_client().submit(protocol.EndFrozen(group, cause))

    def plan_of(self, group: str) -> Plan | None:
        """Return the guard's fence plan: the group's addresses, processes and mounts that may exist here."""
        return self._plans.get(group)

    def forget_fenced_plan(self, group: str) -> None:
        """Forget a plan that the guard has revoked, once its entries are cleaned up.

        The plan lists the cgroups of the group's replicas, so every further cleanup would kill those again.
        """
        plan = self._plans.get(group)
        if plan is not None and plan.epoch <= self.released_epoch(group):
            del self._plans[group]

    def groups_with_fence_plans(self) -> frozenset[str]:
        """Return the groups of which this node may hold something."""
        return frozenset(self._plans)

    def released_epoch(self, group: str) -> int:
        """Return the epoch up to which this node has released the group."""
        return self._released.get(group, 0)

    def override_of(self, group: str) -> OverrideStarted | None:
        """Return the quorum override under which this node holds the group, or None if there is none."""
        return self._overrides.get(group)

    def is_automatic_two_node_takeover(self, group: str) -> bool:
        """Return whether this node took the group over automatically, under the two-node policy."""
        override = self._overrides.get(group)
        return override is not None and override.by_policy

    def quorum_override_groups(self) -> frozenset[str]:
        """Return the groups that this node holds under a quorum override."""
        return frozenset(self._overrides)

    def has_token(self, group: str) -> bool:
        """Return whether this node held the group last and may therefore keep it while no store responds."""
        return group in self._tokens

    async def fetch_override_reports(self) -> Sequence[OverrideReport]:
        """Return the guard's reports about quorum overrides that the store may not have received."""
        self._reports_fetched = self._reports_raised  # Later reports may be missing from the response.
        return parse_override_reports(await self._require_client().status())

    async def fetch_status(self) -> Mapping[str, Any]:
        return await self._require_client().status()

    async def fetch_notes(self) -> Sequence[FenceReport]:
        """Return the guard's reports on fencing actions and machine resets that the store may not have received."""
        return parse_fence_reports(await self._require_client().status())

    async def ack_notes(self, serial: int) -> None:
        """Tell the guard that the store has its reports on fencing actions and machine resets up to ``serial``."""
        await self._require_client().submit(protocol.AckFenceReports(serial))

    async def ack_override_reports(self, serial: int) -> None:
        """Tell the guard that the store has its override reports up to ``serial``."""
        await self._require_client().submit(protocol.AckOverrideReports(serial))
        self._reports_stored = self._reports_fetched

    @property
    def network_faults(self) -> tuple[InterfaceFault, ...]:
        return self._network_faults or ()

    async def set_network_faults(self, faults: tuple[InterfaceFault, ...]) -> None:
        """Send the complete list of faulty interfaces. A disconnected guard receives it when it reconnects."""
        self._network_faults = faults
        await self._send_network_faults()

    async def _send_network_faults(self) -> None:
        """Send the faults until the guard accepts them or disconnects. The next guard gets them in the handshake."""
        while self._client is not None and self._network_faults is not None:
            try:
                await self._client.submit(protocol.ReportNetworkFaults(self._network_faults))
                return
            except GuardUnavailable:
                return
            except HasysError as e:
                log.warning("guard: cannot send the network faults yet: %s", e)
                await anyio.sleep(RESEND_SECONDS)

    async def set_serving(self, group: str, epoch: int, ready: bool) -> None:
        """Report whether the application of a farm instance is ready for clients at the epoch of its plan.

        The guard opens the instance's buckets only while it is ready, and closes them immediately when it is not. Call
        this on every change. A guard that is disconnected or restarts receives the latest value when it connects.
        """
        self._serving[group] = protocol.ReportServing(group, epoch, ready)
        await self._send_serving_state(group)

    async def _send_serving_state(self, *groups: str) -> None:
        for group in groups:
            try:
                if self._client is not None and group in self._serving:
                    await self._client.submit(self._serving[group])
            except GuardUnavailable, StaleEpoch:  # Resent on reconnect, or an event reports that the epoch ended.
                pass
            except HasysError as e:
                log.warning("guard: cannot report whether %s is serving: %s", group, e)

    def leader_uptime(self) -> float:
        """Return the seconds for which a leader has responded without interruption, or 0 if none does."""
        return time.monotonic() - self._leader_since if self.has_leader else 0.0

    def _set_has_leader(self, valid: bool) -> None:
        if valid and not self.has_leader:
            self._leader_since = time.monotonic()
        self.has_leader = valid

    async def set_standalone(self, group: str, standalone: bool) -> bool:
        """Declare whether this node continues without the other replica.

        See :class:`hasys.guard.protocol.SetStandalone`.
        """
        return await self._require_client().set_standalone(group, standalone)

    async def filter_addresses(self, addresses: Iterable[Address]) -> None:
        """Give the guard the complete set of addresses that the kernel must filter."""
        await self._require_client().submit(protocol.FilterAddresses(tuple(addresses)))

    async def set_stores(self, stores: Iterable[StoreEndpoint], level: int) -> None:
        """Give the guard the addresses of the stores and the cluster level."""
        await self._require_client().submit(protocol.Stores(tuple(stores), level))

    async def set_standby(self, groups: Mapping[str, StandbyGroup]) -> None:
        """Give the guard the groups that this node would take over in a two-node cluster."""
        await self._require_client().submit(protocol.Standby(groups))

    async def apply_policy(self, number: StepNumber, is_arming: bool) -> None:
        """Make the guard follow the saved mode. See :class:`hasys.guard.protocol.ApplyPolicy`."""
        await self._require_client().submit(protocol.ApplyPolicy(number.generation, number.step, is_arming))

    async def send_plan(self, plan: Plan) -> bool:
        """Have the guard persist what a fence of the group must remove, and return whether it permits the epoch."""
        permitted = await self._require_client().plan(plan)
        self._plans[plan.group] = plan
        self._record_permit(plan.group, plan.epoch, permitted)
        return permitted

    async def request_permit(self, group: str, epoch: int) -> bool:
        """Ask the guard whether it permits the group at ``epoch``."""
        permitted = await self._require_client().is_permitted(group, epoch)
        self._record_permit(group, epoch, permitted)
        return permitted

    async def release(self, group: str, epoch: int) -> None:
        """Tell the guard that nothing of the group is left here, up to and including ``epoch``."""
        await self._require_client().release(group, epoch)
        self._on_released(group, epoch)

    async def detach(self, group: str, epoch: int, addresses: Iterable[Address]) -> None:
        """Release the group without undoing anything. See :class:`hasys.guard.protocol.Detach`."""
        plan = self._plans.get(group)
        epoch = max(epoch, plan.epoch if plan is not None else 0)
        await self._require_client().submit(protocol.Detach(group, epoch, tuple(addresses)))
        self._on_released(group, epoch)

    def _on_released(self, group: str, epoch: int) -> None:
        self._released[group] = max(epoch, self.released_epoch(group))
        self._permitted.pop(group, None)
        self._plans.pop(group, None)
        self._serving.pop(group, None)
        self._end_override(group, epoch)

    def _end_override(self, group: str, epoch: int) -> None:
        override = self._overrides.get(group)
        if override is not None and override.epoch <= epoch:
            del self._overrides[group]
            self._reports_raised += 1

    def _require_client(self) -> GuardClient:
        if self._client is None:
            raise GuardUnavailable(
                msg("agent.guard_not_connected", "not connected to the guard; is 'hasys guard run' running?")
            )
        return self._client

    def _on_connect(self, client: GuardClient, snapshot: GuardSnapshot) -> None:
        self._client = client
        self.session += 1
        self.boot_id = snapshot.boot
        self._plans = {plan.group: plan for plan in snapshot.plans}
        self._permitted = dict(snapshot.permitted)
        self._released = dict(snapshot.released)
        self._overrides = {override.group: override for override in snapshot.overrides}
        self._tokens = snapshot.tokens
        self._frozen = {group: self._frozen.get(group, anyio.current_time()) for group in snapshot.frozen}
        self._stopping = set(snapshot.stopping)
        self._set_has_leader(snapshot.lease_valid)
        self._reports_raised += bool(snapshot.override_reports or snapshot.fence_reports)
        log.info(
            "guard: connected, %d group(s) planned, lease %s",
            len(snapshot.plans),
            _describe_lease(snapshot.lease_valid),
        )
        self._wake(None)

    def _on_event(self, event: GuardEvent) -> None:
        if isinstance(event, Permitted | Revoked) and event.group in self._frozen:
            del self._frozen[event.group]
            self._stopping.discard(event.group)
            self._wake(None)
        match event:
            case Permitted(group, epoch):
                self._permitted[group] = epoch
                self._wake(group)
            case Revoked(group, epoch, reason):
                self._permitted.pop(group, None)
                log.warning("guard: %s revoked at epoch %d: %s", group, epoch, reason)
                self._released[group] = max(epoch, self.released_epoch(group))
                self._serving.pop(group, None)
                self._end_override(group, epoch)
                self._wake(group)
            case OverrideStarted(group, epoch, leaving):
                log.warning("guard: %s %s without a majority, epoch %d", group, "left" if leaving else "held", epoch)
                self._overrides[group] = event
                self._reports_raised += 1
                self._wake(group)
            case OverrideEnded(group, epoch):
                self._end_override(group, epoch)
                self._wake(group)
            case StopRequested(group) if group in self._frozen:
                self._frozen[group] = -math.inf
                self._wake(group)
            case FenceReportAvailable():
                self._reports_raised += 1
                self._wake(None)
            case LeaseValidityChanged(valid):
                log.info("guard: lease %s", _describe_lease(valid))
                self._set_has_leader(valid)
                if not valid:
                    self._permitted.clear()
                self._wake(None)

    def _record_permit(self, group: str, epoch: int, permitted: bool) -> None:
        if permitted:
            self._permitted[group] = epoch
        else:
            self._permitted.pop(group, None)


def _describe_lease(valid: bool) -> str:
    return "valid" if valid else "not valid"
