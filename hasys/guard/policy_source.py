"""Provide the guard with the dependencies of its two-node policy, at its start and when the policy changes."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from hasys.config import GATEWAY, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.config.state import records
from hasys.guard import arbiter_worker, gateway, worker_thread
from hasys.guard.arp_ndp_address_probe import KernelAddressProber
from hasys.guard.event_loop import EventLoop
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.router_link import PacketRouterLink
from hasys.guard.worker_thread import FileWriter, WorkerThread
from hasys.lease.gateway_lease import PairLease
from hasys.lease.gateway_rights import GatewayRights
from hasys.lease.gateway_wire import GatewayCodec
from hasys.lease.sole_owner_records import RecordFile, SoleOwnerRecords
from hasys.lease.wire import parse_secret
from hasys.linux.netlink import RouteNetlink
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.files import read_regular

_REMOVE: Mapping[str, Any] = {}
"""The content, compared by identity, that makes the writer of the sole-owner records remove its file."""


def nonce() -> int:
    """Return 64 unpredictable bits."""
    return int.from_bytes(os.urandom(8), "big")


class NodePolicySource:
    """A :class:`hasys.guard.injected_dependencies.PolicySource` for this machine.

    Only the constructor and the first call of :meth:`provide` may wait for the disk.
    """

    def __init__(self, config: NodeConfig, loop: EventLoop, route: RouteNetlink) -> None:
        self.config = config
        self.obstacle = ""
        self._loop, self._route = loop, route
        self._records_path = config.data_dir / gateway.RECORDS_FILE
        self._records = RecordFile()
        if config.policy == GATEWAY:
            self._records = gateway.load_records(self._records_path, config.ownership_tokens_path)
        self._may_have_records = config.policy == GATEWAY or records.exists(self._records_path)
        self._secret = parse_secret(read_regular(config.lease_secret)) if config.policy == GATEWAY else b""
        self._records_writer: FileWriter | None = None
        self._loader: WorkerThread[None, NodeConfig | Refused] | None = None
        self._prober: KernelAddressProber | None = None

    def load(self, on_loaded: Callable[[NodeConfig | Refused], None]) -> None:
        if self._loader is None:
            self._loader = WorkerThread("policy", self._loop, self._read_settings, lambda error: Refused(str(error)))
        self._loader.submit(None, on_loaded)

    def _read_settings(self, _: None) -> NodeConfig | Refused:
        config = load(self.config.path)
        if config.policy == GATEWAY:
            self._secret = parse_secret(read_regular(config.lease_secret))
        return config

    def provide(self, deps: GuardDependencies, config: NodeConfig) -> None:
        if deps.token_writer is None and (config.policy or deps.holder.tokens()):
            deps.token_writer = worker_thread.start_file_writer(config.ownership_tokens_path, self._loop)
        if config.policy:
            self._prober = self._prober or KernelAddressProber(self._route)
        deps.prober = self._prober if config.policy else None
        deps.cold_start_prober = deps.cold_start_prober or KernelAddressProber(self._route)
        deps.witnesses = {member.name for member in config.voters if not member.runs_groups}
        others = (member for member in config.voters if member.name != config.name and member.runs_groups)
        peer = min(others, key=lambda member: member.name == config.absent_voter, default=config.me)
        deps.peer_addresses = dict(zip(config.me.addresses, peer.addresses, strict=False))
        deps.outside_pair = {m.name for m in config.voters if not m.runs_groups or m.name == config.absent_voter}
        deps.arbiter = arbiter_worker.start_worker(config, self._loop, deps.clock)
        deps.gateway = self._build_gateway(deps, config, peer.name) if config.policy == GATEWAY else None
        if self._may_have_records and deps.gateway is None:
            self._remove_records()

    def _build_gateway(self, deps: GuardDependencies, config: NodeConfig, peer: str) -> gateway.GatewayDependencies:
        holder, owner_records = deps.holder, SoleOwnerRecords(self._records)
        self._records, self._may_have_records = (
            RecordFile(),
            True,
        )  # A later return to this policy begins without records.
        codec = GatewayCodec(config.cluster_id, config.name, peer, self._secret)
        codec.set_key_generation(deps.key_generation)
        return gateway.GatewayDependencies(
            rights=GatewayRights(holder, peer, PairLease(holder.granted_ttl, nonce), owner_records, deps.clock()),
            codec=codec,
            link=PacketRouterLink(config, self._loop),
            router_address=config.router,
            writer=self._get_records_writer(),
        )

    def _get_records_writer(self) -> FileWriter:
        """Return the only writer of the sole-owner records, so that their removal follows every earlier write."""
        if self._records_writer is None:
            self._records_writer = worker_thread.start_file_writer(self._records_path, self._loop, _save_or_remove)
        return self._records_writer

    def _remove_records(self) -> None:
        def on_done(error: OSError | None) -> None:
            if error is None:
                self.obstacle = ""
            else:
                self._loop.call_at(self._loop.now() + gateway.RETRY_SECONDS, self._remove_records)

        if self.config.policy == GATEWAY:  # The change has been undone, and the next write replaces the file.
            self.obstacle = ""
            return
        self._may_have_records = False
        self.obstacle = msg("policy_change.removing_file", "{path} has not been removed yet", path=self._records_path)
        self._get_records_writer().submit(_REMOVE, on_done)


def _save_or_remove(path: Path, content: Mapping[str, Any]) -> None:
    if content is _REMOVE:
        records.remove(path)
    else:
        worker_thread.save(path, content)
