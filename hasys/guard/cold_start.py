"""Keep a group from starting beside a server that runs it without a store, as in standalone mode.

The leader takes such a server for dead. Standalone mode begins only while the other servers are off, so a guard that
has heard every server's store since its own start has nothing to fear, and an ordinary failover is not delayed. Any
other guard asks for the addresses of a granted group first. See docs/development/architecture/recovery.md.

The check only ever withholds a start. A group without an address in a local network cannot be checked.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass

from hasys.guard.clone_detection import AddressClaim
from hasys.guard.fence_plan_entries import Address, AddressEntry
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.state import GuardState
from hasys.guard.store_reachability_probe import StoreProber
from hasys.model.coded_messages import msg
from hasys.model.network_faults import FaultLevel, InterfaceFault

PROBE_INTERVAL_SECONDS = 0.1
FIRST_SILENT_PROBES = 3
"""The number of unanswered probes after which a group may start."""
LATER_SILENT_PROBES = 50
"""The same after an answer or a dead link. A busy machine or a restarting switch must not look like a stopped one."""


@dataclass(slots=True)
class _Inquiry:
    """The probes for one epoch of a group."""

    epoch: int
    remaining: int = FIRST_SILENT_PROBES
    claim: AddressClaim | None = None


class ColdStartCheck:
    """Probes the addresses of the granted groups while the store of another server has not answered."""

    def __init__(
        self,
        deps: GuardDependencies,
        state: GuardState,
        stores: StoreProber,
        get_faults: Callable[[], Collection[InterfaceFault]],
    ) -> None:
        self._deps, self._state, self._stores, self._get_faults = deps, state, stores, get_faults
        self._inquiries: dict[str, _Inquiry] = {}
        self._is_probing = False

    @property
    def problem(self) -> str:
        """Why a group does not start, or ""."""
        claims = {group: inquiry.claim for group, inquiry in self._inquiries.items() if inquiry.remaining}
        return next((_describe(group, claim) for group, claim in sorted(claims.items()) if claim), "")

    def is_start_withheld(self, group: str) -> bool:
        """Return whether a group that has a grant and a plan must wait. The first call begins its probes."""
        if (
            self._deps.cold_start_prober is None
            or not self._addresses_of(group)
            or not self._stores.list_unheard_servers()
        ):
            self._inquiries.pop(group, None)
            return False
        epoch = self._state.persistent.plans[group].plan.epoch
        if (inquiry := self._inquiries.get(group)) is None or inquiry.epoch != epoch:
            inquiry = self._inquiries[group] = _Inquiry(epoch)
        if not inquiry.remaining:
            del self._inquiries[group]
            return False
        if not self._is_probing:
            self._probe()
        return True

    def _addresses_of(self, group: str) -> set[Address]:
        stored = self._state.persistent.plans.get(group)
        entries = stored.plan.entries if stored else ()
        return {entry.key for entry in entries if isinstance(entry, AddressEntry) and entry.key.interface != "lo"}

    def _is_cut_off(self, addresses: Collection[Address]) -> bool:
        """Return whether no probe for these addresses can leave this machine, so that silence proves nothing.

        A node that has heard no member at all has its grant from an operator, who has checked the other servers.
        """
        dead = {fault.interface for fault in self._get_faults() if fault.fault is FaultLevel.LINK}
        return self._stores.has_heard_any and all(address.interface in dead for address in addresses)

    def _probe(self) -> None:
        deps, held = self._deps, self._deps.holder.held_groups()
        assert deps.cold_start_prober is not None
        self._inquiries = {g: i for g, i in self._inquiries.items() if g in held and held[g].permitted_version is None}
        targets = {group: self._addresses_of(group) for group in self._inquiries}
        was_probing, self._is_probing = self._is_probing, bool(targets)
        if not targets:
            return
        # A router with proxy ARP, or the network of a cloud, also answers for this node's own address.
        probed = set[Address]().union(*targets.values())
        controls = {Address(target.interface, own) for target in probed for own in deps.peer_addresses}
        claims = deps.cold_start_prober.exchange(probed | controls)
        proxies = {claim.mac for claim in claims if claim.address in deps.peer_addresses}
        for group, inquiry in self._inquiries.items() if was_probing else ():  # Older answers prove nothing.
            addresses = {target.address for target in targets[group]}
            if found := [claim for claim in claims if claim.address in addresses and claim.mac not in proxies]:
                inquiry.claim, inquiry.remaining = min(found), LATER_SILENT_PROBES
            elif self._is_cut_off(targets[group]):
                inquiry.remaining = LATER_SILENT_PROBES
            else:
                inquiry.remaining = max(0, inquiry.remaining - 1)
        deps.loop.call_at(deps.clock() + PROBE_INTERVAL_SECONDS, self._probe)


def _describe(group: str, claim: AddressClaim) -> str:
    return msg(
        "guard.address_in_use",
        "{group} is not started because machine {mac} answers for {address}; if it is in standalone mode, shut this "
        "node down; otherwise remove the address from it",
        group=group,
        mac=claim.mac,
        address=claim.address,
    )
