"""Run the ``gateway`` policy in the guard: send heartbeats and echoes, and keep the sole-owner records on disk.

The rules are in :mod:`hasys.lease.gateway_rights`, and the design is in docs/development/architecture/pairs.md.
"""

import json
import os
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from hasys.config.state import records
from hasys.guard.event_loop import EventLoop, Timer
from hasys.guard.lease_sockets import LeaseSockets
from hasys.guard.router_link import RouterLink
from hasys.guard.worker_thread import FileWriter, WriteRejected
from hasys.lease.gateway_lease import SILENCE_TTLS
from hasys.lease.gateway_rights import GatewayRights
from hasys.lease.gateway_wire import NO_ROUTER, Echo, GatewayCodec
from hasys.lease.holder_actions import Effect
from hasys.lease.sole_owner_records import RecordFile
from hasys.lease.wire import DatagramRefused
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.gateway_limits import MAX_GROUPS
from hasys.model.value_class import value_class
from hasys.util.files import sync_directory

RECORDS_FILE = "gateway"
"""The name of the file in the data directory that holds the sole-owner records."""
RETRY_SECONDS = 1.0
"""The delay before a failed write is retried."""
PROBLEM_DELAY_TTLS = 2
"""The number of TTLs for which heartbeats or echoes must be missing before that is reported."""


def load_records(path: Path, tokens_path: Path) -> RecordFile:
    """Return the content of the file with the sole-owner records.

    Raise :class:`Refused` if the file is unreadable, because it is then unknown which node has the latest data.
    An administrator who takes this node's rights away removes it together with the tokens, so it is then not restored.
    """
    if_removed = records.IfRemoved.RESTORE if os.path.exists(tokens_path) else records.IfRemoved.ACCEPT
    try:
        # The previous guard may have replaced the file without syncing the directory, and the old content could return.
        sync_directory(path.parent)
        return records.read(path, _parse_records, if_removed, is_writer=True) or RecordFile()
    except FileNotFoundError:
        return RecordFile()
    except (OSError, records.Damaged) as e:
        raise Refused(
            msg(
                "gateway.records_unreadable",
                "cannot read {path}, which records the groups that this node runs without its peer: {error}; "
                "remove the file while the peer is running and reachable",
                path=path,
                error=e,
            )
        ) from None


def _parse_records(content: bytes) -> RecordFile:
    entries = json.loads(content)
    superseded = frozenset(group for group, entry in entries.items() if entry.get("superseded"))
    return RecordFile({g: bool(entry["standalone"]) for g, entry in entries.items() if g not in superseded}, superseded)


@value_class
class GatewayDependencies:
    """What the ``gateway`` policy needs from the guard's environment."""

    rights: GatewayRights
    codec: GatewayCodec
    link: RouterLink
    router_address: str
    writer: FileWriter


class Gateway:
    """Drives :class:`GatewayRights` in the guard's thread, and passes the effects of each step to ``on_effects``."""

    def __init__(
        self,
        deps: GatewayDependencies,
        sockets: LeaseSockets,
        loop: EventLoop,
        counts: Counter[str],
        on_effects: Callable[[list[Effect]], None],
    ) -> None:
        self.rights, self._deps, self._sockets, self._loop = deps.rights, deps, sockets, loop
        self._counts, self._on_effects = counts, on_effects
        self._timer: Timer | None = None
        self._timer_at = self._retry_write_at = 0.0
        self._echoes_seen_at = self._peer_echoes_seen_at = self._peer_missed_at = self._started_at = loop.now()
        self._forwarded_count, self._forwarded_at = 0, loop.now()
        self._is_filtered = False
        """Whether the router returns echoes but does not forward the peer's heartbeats, which violates assumption G."""
        self._unarmed_since: dict[str, float] = {}
        self._last_datagram, self._write_error = b"", ""
        self._is_stopped = False

    def start(self) -> None:
        self._deps.link.open(self._on_datagram)
        self._send()

    def stop(self) -> None:
        """Stop sending and receiving, because the node has left the policy. The caller removes the records."""
        self._is_stopped = True
        self._deps.link.close()
        if self._timer is not None:
            self._timer.cancel()

    @property
    def arming_obstacle(self) -> str:
        """Why takeovers cannot rely on this router yet, or ""."""
        if self.rights.holder.is_peer_off:  # Echoes count only with the peer, and no takeover is armed without them.
            return self._write_error or self._deps.link.problem
        if self.error or self.rights.lease.has_echoes(self._loop.now()):
            return self.error
        return msg(
            "gateway.no_echoes", "router {router} does not return this node's echoes", router=self._deps.router_address
        )

    def set_standalone(self, group: str, standalone: bool) -> bool:
        """Set whether this node continues without the peer's replica, and return whether that has taken effect.

        Raise ``Refused`` if it cannot take effect although a leader grants, so that the agent uses the store instead.
        """
        now = self._loop.now()
        published = self.rights.set_standalone(group, standalone, now)
        self._finish_step(self.rights.update(now))
        if not published and self.rights.holder.lease_status(now)[0] and (self._write_error or self._is_peer_lost(now)):
            raise Refused(self.error)
        return published

    def check_override(self, group: str) -> None:
        """Raise ``Refused`` if an operator's quorum override would certainly run the group twice."""
        if self.rights.is_running_on_peer(group, self._loop.now()):
            raise Refused(
                msg(
                    "gateway.running_on_peer",
                    "group {group} is running on {node}, whose heartbeats arrive; stop hasys there or power it off "
                    "first",
                    group=group,
                    node=self.rights.peer_name,
                )
            )

    # ------------------------------------------------------------------ Status
    @property
    def error(self) -> str:
        """Why this pair cannot fail over automatically, as far as this node knows, or ""."""
        cause = self._write_error or self._deps.link.problem or self._protocol_problem(self._loop.now())
        return msg("gateway.no_failover", t"no automatic failover: {cause}") if cause else ""

    def is_cut_off(self, now: float) -> bool:
        """Return whether both the peer and the router have fallen silent. Before any contact, no echo counts."""
        lease = self.rights.lease
        return lease.shares_router and not (lease.has_echoes(now) or lease.is_peer_heard(now))

    def _protocol_problem(self, now: float) -> str:
        lease, peer, router = self.rights.lease, self.rights.peer_name, self._deps.router_address
        if now - lease.wrong_key_at < PROBLEM_DELAY_TTLS * lease.ttl:
            return msg("gateway.wrong_key", "{node} has another lease secret", node=peer)
        if self._is_peer_lost(now):
            return msg("gateway.no_heartbeats", "no heartbeats are exchanged with {node}", node=peer)
        if self._is_filtered:
            return msg(
                "gateway.not_forwarded",
                "router {router} does not forward the heartbeats of {node}; remove the ACL between the nodes",
                router=router,
                node=peer,
            )
        # Echoes count only with the peer, so they resume some heartbeats after its return.
        if lease.peer is None or now - max(self._echoes_seen_at, self._peer_missed_at) < PROBLEM_DELAY_TTLS * lease.ttl:
            if now - self._peer_echoes_seen_at > PROBLEM_DELAY_TTLS * lease.ttl:
                return msg("gateway.peer_without_echoes", "{node} receives no echoes from the router", node=peer)
            return self._loss_problem() or self._capacity_problem() or self._arming_problem(now)
        if lease.peer.router not in (lease.router, NO_ROUTER):
            return msg(
                "gateway.other_router",
                "router {router} has the MAC address {mac} here and {peer_mac} on {node}",
                router=router,
                mac=lease.router.hex(":"),
                peer_mac=lease.peer.router.hex(":"),
                node=peer,
            )
        if lease.peer.router == NO_ROUTER:
            return msg("gateway.peer_without_router", "{node} cannot reach router {router}", node=peer, router=router)
        return msg("gateway.no_echoes", t"router {router} does not return this node's echoes")

    def _loss_problem(self) -> str:
        if not self.rights.lease.is_lossy:
            return ""
        return msg(
            "gateway.lossy_echoes",
            "router {router} keeps losing some of this node's echoes; check its rate limits and the cables",
            router=self._deps.router_address,
        )

    def _capacity_problem(self) -> str:
        if len({*self.rights.holder.retained_groups(), *self.rights.standbys}) <= MAX_GROUPS:
            return ""
        return msg("gateway.too_many_groups", "policy gateway supports at most {count} groups", count=MAX_GROUPS)

    def _arming_problem(self, now: float) -> str:
        overdue = [g for g, since in self._unarmed_since.items() if now - since > SILENCE_TTLS * self.rights.lease.ttl]
        if not overdue:
            return ""
        return msg(
            "gateway.not_offered",
            "{node} has not allowed this node to take over {groups}",
            node=self.rights.peer_name,
            groups=", ".join(sorted(overdue)),
        )

    def _is_peer_lost(self, now: float) -> bool:
        lease = self.rights.lease
        return now - max(lease.applied_at, self._started_at) > PROBLEM_DELAY_TTLS * lease.ttl

    def to_json(self) -> dict[str, Any]:
        """Return the state of the protocol for the guard's status."""
        rights, lease, now = self.rights, self.rights.lease, self._loop.now()
        return {
            "problem": self.error,
            "write_error": self._write_error,
            "router": self._deps.router_address,
            "router_mac": "" if lease.router == NO_ROUTER else lease.router.hex(":"),
            "echoes": lease.has_echoes(now),
            "peer_heard": lease.is_peer_heard(now),
            "lease_valid": lease.until > now,
            "armed": rights.ready_groups(now),
            "standby": sorted(rights.standbys),
            "offered": sorted(rights.offered_groups),
            "awaiting_exclusion": sorted(g for g in rights.holder.tokens() if rights.awaits_exclusion(g, now)),
            "excludes_in": lease.estimate_exclusion(now),
            "peer_standalone": sorted(rights.peer_standalone_groups),
            "sole_owner": sorted(filter(rights.records.is_durable, rights.records.desired)),
        }

    # ------------------------------------------------------------------ Protocol steps
    def _send(self) -> None:
        rights, link, codec, now = self.rights, self._deps.link, self._deps.codec, self._loop.now()
        self._timer = None
        self._observe_router(now)
        self._observe_arming(now)
        link.maintain(now, may_change_router=now - self._echoes_seen_at > SILENCE_TTLS * rights.lease.ttl)
        rights.lease.router = link.router_mac
        effects = rights.update(now)
        heartbeat, echo = rights.next_datagrams(now)
        datagram = codec.encode_heartbeat(heartbeat)
        # An echo vouches for the heartbeat before it, so it must not travel alone.
        if link.send_to_peer(datagram) and echo is not None and not self._is_filtered:
            link.send_to_self(codec.encode_echo(echo, len(datagram)))
        self._sockets.send([rights.peer_name], datagram, now)
        self._finish_step(effects)

    def _observe_arming(self, now: float) -> None:
        """Record since when each Standby group has waited for its offer although echoes return on both nodes."""
        rights, peer = self.rights, self.rights.lease.peer
        is_working = peer is not None and peer.has_echoes and rights.lease.has_echoes(now)
        waiting = rights.standbys.keys() - rights.armed_groups() - rights.holder.retained_groups().keys()
        self._unarmed_since = {group: self._unarmed_since.get(group, now) for group in waiting if is_working}

    def _observe_router(self, now: float) -> None:
        """Record when each node last had echoes, and whether the router filters the peer's heartbeats.

        A filter is visible only while the heartbeats still arrive directly. This node then sends no echoes until a
        heartbeat passes the router again, so that the later loss of the direct paths causes no takeover.
        """
        lease, forwarded_count = self.rights.lease, self._deps.link.forwarded_heartbeats
        peer = lease.peer if lease.is_peer_heard(now) else None
        if lease.has_echoes(now):
            self._echoes_seen_at = now
        if peer is None:
            self._peer_missed_at = now
        if peer is None or peer.has_echoes:
            self._peer_echoes_seen_at = now
        if forwarded_count != self._forwarded_count:
            self._forwarded_count, self._forwarded_at, self._is_filtered = forwarded_count, now, False
        elif peer is None or not peer.has_echoes or not lease.has_echoes(now):
            self._forwarded_at = now
        elif now - self._forwarded_at > PROBLEM_DELAY_TTLS * lease.ttl:
            self._is_filtered = True

    def _on_datagram(self, data: bytes) -> None:
        if data == self._last_datagram:
            return  # The same heartbeat arrives on every path.
        self._last_datagram, now = data, self._loop.now()
        try:
            message = self._deps.codec.decode(data)
        except DatagramRefused as e:
            self._counts[e.reason] += 1
            if e.reason == "peer-key":
                self.rights.lease.on_wrong_key(now)
            return
        if isinstance(message, Echo):
            self._finish_step(self.rights.on_echo(message, now))
        elif self.rights.lease.is_new(message):
            self._finish_step(self.rights.on_heartbeat(message, now))

    def _finish_step(self, effects: list[Effect]) -> None:
        self._on_effects(effects)
        if self._loop.now() >= self._retry_write_at and (content := self.rights.records.next_write()) is not None:
            self._deps.writer.submit(_records_to_json(content), self._on_written)
        if self._timer is None or self.rights.next_send_at < self._timer_at:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_at = max(self.rights.next_send_at, self._loop.now())
            self._timer = self._loop.call_at(self._timer_at, self._send)

    def _on_written(self, error: OSError | None) -> None:
        if self._is_stopped:
            return
        now = self._loop.now()
        self._write_error = ""
        if error is not None:
            self._retry_write_at = now + RETRY_SECONDS
            self._write_error = msg(
                "gateway.save_failed", "cannot save the sole-owner records: {output}", output=error.strerror
            )
        if isinstance(error, WriteRejected):
            self.rights.records.on_write_rejected()
        else:
            self.rights.records.on_written(succeeded=error is None)
        self._finish_step(self.rights.update(now))


def _records_to_json(content: RecordFile) -> dict[str, Any]:
    entries = {group: {"superseded": True} for group in sorted(content.superseded)}
    return entries | {group: {"standalone": standalone} for group, standalone in content.records.items()}
