"""The agent's lasting connection to the guard: connects again for ever, remembers what the guard last said."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager

import anyio

from hasys.guard import protocol
from hasys.guard.client import (
    FenceReport,
    GuardClient,
    GuardEvent,
    GuardSnapshot,
    GuardUnavailable,
    LeaseChanged,
    OverrideEnded,
    OverrideReport,
    OverrideStarted,
    Permitted,
    ReportAvailable,
    Revoked,
    StaleEpoch,
    parse_fence_reports,
    parse_override_reports,
)
from hasys.guard.entries import Address
from hasys.guard.protocol import Plan, StandbyGroup, StoreEndpoint
from hasys.model.errors import HasysError
from hasys.model.networks import InterfaceFault

log = logging.getLogger(__name__)

RECONNECT_SECONDS = 0.1
"""Seconds between attempts: a guard that was killed is back in less than a second."""
RESEND_SECONDS = 1.0
"""Seconds until a guard that is there and did not take a word hears it again."""

Connector = Callable[[], AbstractAsyncContextManager[GuardClient]]


class GuardConnection:
    """The gate of all effects; calls raise ``GuardUnavailable`` while there is no guard (hasys/guard/client.py).

    ``wake`` is called with a group's name when the guard said something about it, with None when it concerns all.
    """

    def __init__(self, connect: Connector, pid: int, cgroup: str, wake: Callable[[str | None], None]) -> None:
        self.session = 0
        """Grows with each connection: what was told before must be told again. 0: never connected."""
        self.boot_id = ""
        """Of the guard that was connected last."""
        self._reports_raised = self._reports_fetched = self._reports_stored = 0
        """Times that the guard had something to report: in all, when it was last asked for it, when that was told."""
        self.has_leader = False
        """A leader answers the guard."""
        self._leader_since = 0.0
        self._connect = connect
        self._hello_args = (pid, cgroup)
        self._network_faults: tuple[InterfaceFault, ...] | None = None
        self._wake = wake
        self._client: GuardClient | None = None
        self._permitted: dict[str, int] = {}
        self._plans: dict[str, Plan] = {}
        self._released: dict[str, int] = {}
        self._overrides: dict[str, OverrideStarted] = {}
        self._tokens: frozenset[str] = frozenset()
        self._serving: dict[str, protocol.Serving] = {}

    @property
    def is_connected(self) -> bool:
        return self._client is not None

    async def run(self) -> None:
        """Stay connected until cancelled."""
        last_error = ""
        while True:
            try:
                async with self._connect() as client:
                    sent_faults = self._network_faults
                    self._on_connect(client, await client.hello(*self._hello_args, sent_faults))
                    last_error = ""
                    if self._network_faults != sent_faults:  # found while the guard answered
                        await self._send_network_faults()
                    await self._send_serving(*self._serving)
                    async for event in client.events:
                        self._on_event(event)
            except HasysError as e:
                if str(e) != last_error:
                    log.warning("%s", e)
                last_error = str(e)
            finally:
                self._client = None
                self._permitted.clear()
            self._wake(None)
            await anyio.sleep(RECONNECT_SECONDS)

    @property
    def has_unreported(self) -> bool:
        """The guard has reports or notes that the store may not know."""
        return self._reports_raised != self._reports_stored

    def is_permitted(self, group: str, epoch: int) -> bool:
        """As the guard last said."""
        return self._permitted.get(group) == epoch

    def plan_of(self, group: str) -> Plan | None:
        """The plan that the guard has for the group: what this node may hold of it."""
        return self._plans.get(group)

    def planned_groups(self) -> frozenset[str]:
        """Groups of which this node may hold something."""
        return frozenset(self._plans)

    def released_epoch(self, group: str) -> int:
        """Epoch up to which the group is released here."""
        return self._released.get(group, 0)

    def override_of(self, group: str) -> OverrideStarted | None:
        """By which an operator gave the group to this node while there is no majority; None: there is none."""
        return self._overrides.get(group)

    def is_policy_takeover(self, group: str) -> bool:
        """This node took it over by itself."""
        override = self._overrides.get(group)
        return override is not None and override.by_policy

    def overridden_groups(self) -> frozenset[str]:
        """Groups that an operator's oath gives to this node."""
        return frozenset(self._overrides)

    def has_token(self, group: str) -> bool:
        """This node held the group last, and may hold it though no store answers."""
        return group in self._tokens

    async def fetch_override_reports(self) -> Sequence[OverrideReport]:
        """What happened under oaths and the store may not know."""
        self._reports_fetched = self._reports_raised  # what comes from now on may be missing in the answer
        return parse_override_reports(await self._require_client().status())

    async def fetch_notes(self) -> Sequence[FenceReport]:
        """What the guard did, or found after a reset, and the store may not know."""
        return parse_fence_reports(await self._require_client().status())

    async def ack_notes(self, serial: int) -> None:
        await self._require_client().submit(protocol.Noted(serial))

    async def ack_override_reports(self, serial: int) -> None:
        await self._require_client().submit(protocol.Told(serial))
        self._reports_stored = self._reports_fetched

    async def set_network_faults(self, faults: tuple[InterfaceFault, ...]) -> None:
        """Every interface that is not well. A guard that is not there hears it when it comes."""
        self._network_faults = faults
        await self._send_network_faults()

    async def _send_network_faults(self) -> None:
        """Until the guard has taken it, or goes: the next one hears it in the greeting."""
        while self._client is not None and self._network_faults is not None:
            try:
                await self._client.submit(protocol.Networks(self._network_faults))
                return
            except GuardUnavailable:
                return
            except HasysError as e:
                log.warning("guard: not told of the networks yet: %s", e)
                await anyio.sleep(RESEND_SECONDS)

    async def set_serving(self, group: str, epoch: int, ready: bool) -> None:
        """Whether the application of a farm's seat serves clients, at the epoch of its plan: the guard opens its
        buckets only then, and closes them at once when not. Say it when it changes; a guard that is not
        there, or comes anew, hears the last word in time."""
        self._serving[group] = protocol.Serving(group, epoch, ready)
        await self._send_serving(group)

    async def _send_serving(self, *groups: str) -> None:
        for group in groups:
            try:
                if self._client is not None and group in self._serving:
                    await self._client.submit(self._serving[group])
            except (GuardUnavailable, StaleEpoch):  # the next one hears it; its epoch is over, and an event says so
                pass
            except HasysError as e:
                log.warning("guard: not told whether %s serves: %s", group, e)

    def leader_uptime(self) -> float:
        """Seconds for which a leader has answered without a break; 0: none does."""
        return time.monotonic() - self._leader_since if self.has_leader else 0.0

    def _set_has_leader(self, valid: bool) -> None:
        if valid and not self.has_leader:
            self._leader_since = time.monotonic()
        self.has_leader = valid

    async def declare_alone(self, group: str, alone: bool) -> bool:
        """See :class:`hasys.guard.protocol.GoesAlone`."""
        return await self._require_client().set_standalone(group, alone)

    async def filter_addresses(self, addresses: Iterable[Address]) -> None:
        await self._require_client().submit(protocol.Gate(tuple(addresses)))

    async def set_stores(self, stores: Iterable[StoreEndpoint], level: int) -> None:
        await self._require_client().submit(protocol.Stores(tuple(stores), level))

    async def set_standby(self, groups: Mapping[str, StandbyGroup]) -> None:
        await self._require_client().submit(protocol.Standby(groups))

    async def send_plan(self, plan: Plan) -> bool:
        permitted = await self._require_client().plan(plan)
        self._plans[plan.group] = plan
        self._record_permit(plan.group, plan.epoch, permitted)
        return permitted

    async def request_permit(self, group: str, epoch: int) -> bool:
        permitted = await self._require_client().is_permitted(group, epoch)
        self._record_permit(group, epoch, permitted)
        return permitted

    async def release(self, group: str, epoch: int) -> None:
        await self._require_client().release(group, epoch)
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
            raise GuardUnavailable("guard: not connected: is 'hasys guard run' running?")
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
        self._set_has_leader(snapshot.lease_valid)
        self._reports_raised += bool(snapshot.override_reports or snapshot.fence_reports)
        log.info(
            "guard: connected, %d groups planned, lease %s", len(snapshot.plans), _describe_lease(snapshot.lease_valid)
        )
        self._wake(None)

    def _on_event(self, event: GuardEvent) -> None:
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
            case ReportAvailable():
                self._reports_raised += 1
                self._wake(None)
            case LeaseChanged(valid):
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
