"""Prevent a cloned machine from starting the groups of its original (two nodes without a witness).

An ownership token on the disk lets a node start a group without its peer. A clone or an old disk image has the same
token, and no protocol state distinguishes it from the original. The network does: another machine answers for this
node's own address, or for the group's. While a group with a token waits to start, the guard therefore probes those
addresses.

A clone must not report on behalf of its original either: the leader would accept its report that the group is stopped,
and start the group on the peer. So a guard that boots with a token ignores all grants until its own address has proved
unique. Its keep-alives then confirm no grant and have no effect, but still let the leader report two machines with the
same name.

The check only ever withholds a start. It never applies to the target of a failover, which has no token yet.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple, Protocol

from hasys.config.policy_mode import TOKENS
from hasys.guard.fence_plan_entries import Address, AddressEntry, RelayEntry
from hasys.guard.state import GuardState
from hasys.lease.holder import LeaseHolder
from hasys.model.coded_messages import msg
from hasys.model.network_faults import FaultLevel, InterfaceFault

PROBE_INTERVAL_SECONDS = 0.25
"""The interval between two probes."""


class AddressClaim(NamedTuple):
    """Another machine's answer to a probe for an IP address, which suggests that it uses the address."""

    address: str
    mac: str


class AddressProber(Protocol):
    """The network operations that clone detection needs."""

    def interfaces_of(self, addresses: Collection[str]) -> Mapping[str, str]:
        """Return the interface of each of these addresses that is configured on this machine."""

    def exchange(self, targets: Collection[Address]) -> list[AddressClaim]:
        """Probe the addresses, and return other machines' answers to earlier probes. Never blocks or raises."""


class CloneDetector:
    """Prevents a cloned machine from starting the groups of its original, by probing for duplicate addresses.

    It maintains ``LeaseHolder.contested``.

    ``peers`` maps each address of this node to the peer's address in the same network.
    """

    def __init__(self, state: GuardState, holder: LeaseHolder, prober: AddressProber, peers: Mapping[str, str]) -> None:
        self._state, self._holder, self._prober, self._peers = state, holder, prober, peers
        self._last_seen: dict[AddressClaim, float] = {}
        self.watched: Collection[str] = ()
        """The running groups whose addresses are probed too, for :meth:`find_replaced_groups`."""
        self._probing = False
        self._cut_off_at: dict[str, float] = {}
        """When the probes for each waiting group last reached nobody."""
        self.member_seen_at = float("-inf")
        """When the store of another member last answered a keep-alive."""
        self._planned: set[str] = set()
        """The groups whose addresses were known at the last probe.

        After a boot, the agent has yet to send their plans.
        """
        self._own_address_probed = False
        self._leader_answered = False
        self._may_be_clone = True
        """Once false, this stays false, because a guard that serves groups must always accept its leader's grants."""

    def record_grant_and_check_allowed(self, now: float) -> bool:
        """Note that a lease grant has arrived, and return False to ignore it while this machine may be a clone."""
        self._leader_answered = True
        if self._may_be_clone:
            self._holder.on_grant_ignored(now)
        return not self._may_be_clone

    def check(self, now: float, faults: Collection[InterfaceFault] = ()) -> None:
        """Probe once, and withhold the groups that another machine may be running."""
        waiting = {group: self._exclusive_addresses(group) for group in self._holder.idle_groups_with_token()}
        answers_are_due = self._own_address_probed
        if probed := [*waiting, *self.watched]:
            self._probe({address for group in probed for address in self._exclusive_addresses(group)}, now)
        else:
            self._last_seen.clear()
        self._probing = bool(probed)
        network_problem = self._track_cut_off_groups(waiting, faults, now)
        awaiting_leader = self._find_groups_awaiting_leader(waiting, now)
        if awaiting_leader and self._holder.is_isolated(now):
            network_problem = network_problem or _describe_wait_for_leader(min(awaiting_leader))
        self._holder.unprobed = frozenset((waiting.keys() - self._planned) | self._cut_off_at.keys() | awaiting_leader)
        self._planned = waiting.keys() & self._state.persistent.plans.keys()
        unique = answers_are_due and not any(claim.address in self._peers for claim in self._recent_address_claims())
        if unique or not waiting or self._holder.held_groups():
            self._may_be_clone = False
        # With a lease the leader knows what the peer runs, so only a second instance of this node is a reason to wait.
        leased = self._holder.lease_status(now)[0]
        contested = {
            group: claim
            for group, addresses in waiting.items()
            for claim in self._recent_address_claims()
            if claim.address in self._peers or (not leased and any(claim.address == a.address for a in addresses))
        }
        self._holder.contested = frozenset(contested)
        conflict = self._describe_address_conflict(contested)
        self._state.problems["duplicate"] = conflict or ("" if leased else network_problem)

    def _describe_address_conflict(self, contested: Mapping[str, AddressClaim]) -> str:
        """Suspect a clone only if this node's own address is taken. The peer has the group's after every failover."""
        if not contested:
            return ""
        group = min(contested)
        if own := next((claim for claim in self._recent_address_claims() if claim.address in self._peers), None):
            return msg(
                "guard.clone_detected",
                "{group} is not started because machine {mac} answers for {address}; if one of the two machines is "
                "a clone, power off the clone",
                group=group,
                mac=own.mac,
                address=own.address,
            )
        return msg(
            "guard.group_address_answered",
            "{group} is not started here because machine {mac} answers for {address}, which is normal if the other "
            "node has taken the group over",
            group=group,
            mac=contested[group].mac,
            address=contested[group].address,
        )

    def _track_cut_off_groups(
        self, waiting: Mapping[str, list[Address]], faults: Collection[InterfaceFault], now: float
    ) -> str:
        """Withhold the groups of a last node that has booted without a network, and return a message about that.

        An operator may have moved them. Neither the new holder nor a leader can object until the network works.
        """
        dead = {fault.interface: fault.text for fault in faults if fault.fault is FaultLevel.LINK or fault.gateway}
        stopped = waiting.keys() - self._state.persistent.held if self._holder.stage == TOKENS else set()
        cut_off = sorted(g for g in stopped if waiting[g] and all(address.interface in dead for address in waiting[g]))
        unchecked = stopped - self._planned  # The agent, which checks the network, may start long after the guard.
        self._cut_off_at = {
            group: at
            for group, at in (self._cut_off_at | dict.fromkeys((*cut_off, *unchecked), now)).items()
            if group in stopped and now - at < self._holder.isolation_timeout
        }
        if not cut_off:
            return ""
        return msg(
            "guard.awaits_network",
            "{group} is not started because another node may run it unseen: {reason}; repair the network, or run "
            "'hasys recover'",
            group=cut_off[0],
            reason=dead[waiting[cut_off[0]][0].interface],
        )

    def _find_groups_awaiting_leader(self, waiting: Mapping[str, list[Address]], now: float) -> set[str]:
        """Return the groups without an address to probe, if this is a booted last node that reaches another member.

        An operator may have moved them, and has powered this node on because its network works. If its store cannot
        join, there may be no leader to tell it so.
        """
        if self._holder.stage != TOKENS or now - self.member_seen_at >= self._holder.isolation_timeout:
            return set()
        stopped = (waiting.keys() & self._planned).difference(self._state.persistent.held)
        return {group for group in stopped if all(address.interface == "lo" for address in waiting[group])}

    def find_replaced_groups(self) -> list[str]:
        """Return the watched groups for whose address another machine answers."""
        claimed = {claim.address for claim in self._recent_address_claims()}
        return [group for group in self.watched if any(a.address in claimed for a in self._exclusive_addresses(group))]

    def _exclusive_addresses(self, group: str) -> list[Address]:
        stored = self._state.persistent.plans.get(group)
        return [e.key for e in stored.plan.entries if isinstance(e, AddressEntry | RelayEntry)] if stored else []

    def _probe(self, virtual: set[Address], now: float) -> None:
        # This node's addresses are probed only on their own links, because other clusters may use the same private
        # heartbeat addresses.
        interfaces = self._prober.interfaces_of(self._peers.keys())
        members = {Address(name, a) for own, name in interfaces.items() for a in (own, self._peers[own])}
        targets = virtual | members
        # An unanswered probe proves nothing until a grant has shown that the network carries packets.
        self._own_address_probed = self._leader_answered
        answers = self._prober.exchange(targets)
        if self._probing:  # otherwise the answers were queued at some unknown time
            probed = {target.address for target in targets}
            self._last_seen |= {claim: now for claim in answers if claim.address in probed}
        self._last_seen = {
            claim: at for claim, at in self._last_seen.items() if now - at < self._holder.isolation_timeout
        }

    def _recent_address_claims(self) -> Iterator[AddressClaim]:
        """Yield the recent claims, except those of a router with proxy ARP, which answers for both nodes."""
        seen = self._last_seen
        for claim in sorted(seen):
            if not any(
                AddressClaim(a, claim.mac) in seen and AddressClaim(b, claim.mac) in seen
                for a, b in self._peers.items()
            ):
                yield claim


def _describe_wait_for_leader(group: str) -> str:
    return msg(
        "guard.awaits_leader",
        t"{group} is not started because another node may run it unseen: a member answers, but no leader does; repair "
        t"the store of this node, or power the other members off",
    )
