"""The Maintenance service, with which administrators manage members, sites and backups."""

import asyncio
import hashlib
import ipaddress
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from functools import partial

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import wrap
from hasys.api.schema.proofs import forget_node, proof_monitors
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.server import divergence_updates
from hasys.api.server.call_context import CallContext, CommandWriter
from hasys.api.server.lone_leader import require_connected_leader
from hasys.api.server.policy_change_requests import PolicyChangePlanner
from hasys.api.server.resources_service import retry_write_on_errors
from hasys.config import API_PORT, DNS_LABEL, LEASE_PORT, MAX_MEMBERS, MAX_VOTERS, RAFT_PORT, Member, NodeConfig
from hasys.config.member_conversion import member_from_proto, member_to_node_spec
from hasys.config.state.divergences import DivergenceIndex
from hasys.lease.policy_change import MAJORITY_MODE, PolicyRecord
from hasys.model.cluster_view import ClusterView
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.errors import Conflict, HasysError, NotFound, Refused, TimedOut, Unavailable
from hasys.store import cluster_policy
from hasys.store.interfaces import ReconfigurableEngine
from hasys.store.leader.decision_writer import cluster_event
from hasys.store.member_list_resolution import MemberRegistry
from hasys.store.policy_record_conversion import mode_of
from hasys.store.sites import switchover
from hasys.store.state_machine import ClusterStateMachine
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

MEMBER_CHANGE_TIMEOUT = 10.0
"""The seconds that a membership change may wait for a majority."""
CONFIRM_TIMEOUT = 2.0
"""The seconds that a backup waits for a majority to confirm that this member leads."""
POLL_SECONDS = 0.05
MAX_POLICY_ATTEMPTS = 5
"""How often a request writes the policy record, which the steps of a change in progress write as well."""
BACKUP_CHUNK_BYTES = 256 * 1024
"""The size of one data message of a backup."""


class MaintenanceService:
    """The handlers of the Maintenance service. They run only on the leader."""

    def __init__(
        self, config: NodeConfig, machine: ClusterStateMachine, engine: ReconfigurableEngine,
        directory: MemberRegistry, writer: CommandWriter, view: Callable[[], ClusterView | None] = lambda: None,
    ) -> None:  # fmt: skip
        self._config = config
        self._machine = machine
        self._engine = engine
        self._directory = directory
        self._writer = writer
        self._view = view
        self._active_backups = 0

    # ------------------------------------------------------------ members
    async def list_members(self, request: api_pb2.ListMembersRequest, call: CallContext) -> api_pb2.ListMembersResponse:
        replaced = cluster.status.replaced_servers.values() if (cluster := self._machine.cluster()) is not None else ()
        return api_pb2.ListMembersResponse(
            members=self._member_views(), cluster_id=self._config.cluster_id, key_generation=max(replaced, default=0)
        )

    async def add_member(self, request: api_pb2.AddMemberRequest, call: CallContext) -> api_pb2.ChangeMemberResponse:
        """Add a member or change its addresses. Raise ``Invalid`` or ``Refused`` if that is not possible."""
        call.caller.require_admin(msg("permission.change_members", "change the membership"))
        member = self._validated_member(request)
        forget_proofs = partial(self._forget_proofs, member.name, call)
        if self._directory.get(member.name) is None:
            await retry_write_on_errors(forget_proofs, Conflict)
            await self._change_policy(call, lambda planner: planner.add(member))
        if member.has_store:
            await self._engine.add_member(member, timeout=MEMBER_CHANGE_TIMEOUT)
            call.committed = True
            self._directory.refresh()
        else:
            await self._store_observer_node(member, call)
        if request.new_machine:  # Only now, because a refused request leaves the old machine in its place.
            await retry_write_on_errors(forget_proofs, Conflict)
        return self._member_change_response()

    async def _forget_proofs(self, name: str, call: CallContext, attempt: int) -> None:
        """Discard what was proven on an earlier machine of this name."""
        mutations = []
        for monitor in proof_monitors(self._machine.list("Monitor")):
            if name in (monitor.status.proof.first_node, *monitor.status.proof.results):
                forget_node((new := wrap(monitor)).monitor.status.proof, name)
                mutations.append(store_pb2.Mutation(put_status=new, expect_version=monitor.metadata.resource_version))
        if mutations:  # The other writes of the call use the lower parts.
            await self._writer.write(call, mutations, part=MAX_POLICY_ATTEMPTS + attempt)

    async def _store_observer_node(self, member: Member, call: CallContext) -> None:
        stored = self._machine.node(member.name)
        spec = member_to_node_spec(member, drained=stored.spec.drained if stored is not None else False)
        node = pb.Node(metadata=pb.Metadata(name=member.name), spec=spec)
        await self._writer.write(call, [store_pb2.Mutation(put_spec=wrap(node), expect_absent=stored is None)])

    async def remove_member(
        self, request: api_pb2.RemoveMemberRequest, call: CallContext
    ) -> api_pb2.ChangeMemberResponse:
        """Remove a member. If it is the leader, it transfers leadership first and the caller must retry."""
        call.caller.require_admin(msg("permission.change_members", "change the membership"))
        member = self._directory.get(request.name)
        if member is None:
            if not self._engine.is_membership_committed():  # this may be a retry of the pending removal
                raise Unavailable(
                    msg("api.membership_change_pending", "a membership change is not committed yet: try again")
                )
            raise NotFound(
                msg("api.member_not_found", "{node!r} is not a member of this cluster", node=request.name[:80])
            )
        requested = mode_of(request.policy) if request.HasField("policy") else None
        leaves_two_nodes = self._planner().remove(member.name, requested) is not None
        self._check_node_not_used_by_groups(member.name)
        if not member.has_store:
            await self._writer.write(call, [store_pb2.Mutation(delete=pb.Key(kind="Node", name=member.name))])
            return self._member_change_response()
        if member.name == self._config.name:
            await self._step_down_before_removal()
        if leaves_two_nodes:
            self._engine.check_removal(member.name)
            await self._change_policy(call, lambda planner: planner.remove(member.name, requested))
            await self._wait_for_removal(member.name)
        else:
            await self._engine.remove_member(member.name, timeout=MEMBER_CHANGE_TIMEOUT)
        call.committed = True
        self._directory.refresh()
        return self._member_change_response()

    async def _wait_for_removal(self, name: str) -> None:
        """Wait until the policy change has removed its member, which it does once both nodes can do without it."""
        async for _ in Attempts(MEMBER_CHANGE_TIMEOUT, POLL_SECONDS):
            if self._directory.get(name) is None and self._engine.is_membership_committed():
                return
            if self._engine.leadership_proof() is None:
                raise Unavailable(msg("api.not_leader", "this server is no longer the leader: try again"))
        record, members = self._planner().record, self._directory.members
        change = cluster_policy.describe_change(record, members, self._engine.status().voters)
        raise TimedOut(msg("api.removal_continues", "{node} is still a member; {change}", node=name, change=change))

    async def set_policy(self, request: api_pb2.SetPolicyRequest, call: CallContext) -> api_pb2.SetPolicyResponse:
        """Begin or undo a change of the two-node policy. Raise ``Invalid`` or ``Refused`` if that is not possible."""
        call.caller.require_admin(msg("permission.change_policy", "change the two-node policy"))
        if not request.undo:
            mode = mode_of(request.policy)
            await self._change_policy(call, lambda planner: planner.set_policy(mode, accepts_loss=request.accept_loss))
            return api_pb2.SetPolicyResponse()
        record = self._planner().undo()
        if record.member and record.target != MAJORITY_MODE:
            self._check_node_not_used_by_groups(record.member)
        await self._change_policy(call, PolicyChangePlanner.undo)
        return api_pb2.SetPolicyResponse()

    def _planner(self) -> PolicyChangePlanner:
        return PolicyChangePlanner(self._config, self._machine, self._directory.members, self._engine.learners())

    async def _change_policy(
        self, call: CallContext, plan: Callable[[PolicyChangePlanner], PolicyRecord | None]
    ) -> None:
        """Store the record that ``plan`` returns, and plan again if the change in progress has advanced meanwhile."""
        for part in range(MAX_POLICY_ATTEMPTS):
            record = plan(planner := self._planner())
            if record is None or record == planner.record:
                return
            event = cluster_event(
                "PolicyChangeStarted", name=self._config.cluster, policy=str(record.target), actor=call.caller.actor
            )
            mutations = [cluster_policy.write_record(self._machine, record), store_pb2.Mutation(record=event)]
            with suppress(Conflict):
                await self._writer.write(call, mutations, part=part)
                return
        raise Unavailable(msg("api.membership_change_pending", "a membership change is not committed yet: try again"))

    async def _step_down_before_removal(self) -> None:
        name = self._config.name
        self._engine.check_removal(name)  # before leadership moves
        await self._engine.transfer_leadership()
        raise Unavailable(
            msg(
                "api.transferring_leadership", "{node} is transferring leadership: retry with the new leader", node=name
            )
        )

    def _check_node_not_used_by_groups(self, name: str) -> None:
        for obj in self._machine.list("Group"):
            group = obj.group.metadata.name
            assignment = obj.group.status.assignment
            if name == assignment.node:
                raise Refused(
                    msg(
                        "api.member_runs_group",
                        "group {group!r} runs on {node}: run 'hasys maintenance on {node} --evacuate' first",
                        group=group,
                        node=name,
                    )
                )
            if name in (assignment.previous_node, *(holder.node for holder in assignment.earlier)):
                raise Refused(
                    msg(
                        "api.member_not_released",
                        "group {group!r} has left {node}, which may still hold some of its resources: wait "
                        "until they are released or, if the node is certainly powered off, run 'hasys "
                        "fence-confirm {node}'",
                        group=group,
                        node=name,
                    )
                )
            if any(node.name == name for node in obj.group.spec.nodes):
                raise Refused(
                    msg(
                        "api.member_in_group_spec",
                        "group {group!r} can run on {node}: remove the node from the group's spec.nodes first",
                        group=group,
                        node=name,
                    )
                )

    def _validated_member(self, request: api_pb2.AddMemberRequest) -> Member:
        name, spec = request.name, request.spec
        if not DNS_LABEL.match(name):
            raise Invalid(
                (),
                msg(
                    "api.invalid_member_name",
                    "{name!r} is not a valid DNS label: use a-z, 0-9 and '-', at most 63 characters",
                    name=name[:80],
                ),
            )
        spec.api_port, spec.raft_port = spec.api_port or API_PORT, spec.raft_port or RAFT_PORT
        spec.lease_port = spec.lease_port or LEASE_PORT
        if not 1 <= len(spec.addresses) <= 8 or len(set(spec.addresses)) != len(spec.addresses):
            raise Invalid(
                (),
                msg(
                    "api.member_address_count", "{node}: specify 1 to 8 distinct addresses, one per network", node=name
                ),
            )
        for address in spec.addresses:
            try:
                ipaddress.ip_address(address)
            except ValueError:
                raise Invalid(
                    (),
                    msg(
                        "api.invalid_member_address",
                        "{node}: {address!r} is not a valid IP address",
                        node=name,
                        address=address[:60],
                    ),
                ) from None
        if max(spec.api_port, spec.raft_port, spec.lease_port) > 65535:
            raise Invalid((), msg("api.invalid_member_port", "{node}: a port is greater than 65535", node=name))
        if spec.role not in pb.NodeSpec.Role.values():
            roles = ", ".join(pb.NodeSpec.Role.keys())
            raise Invalid(
                (),
                msg(
                    "api.unknown_member_role",
                    "{node}: role {value} is unknown: use one of {names}",
                    node=name,
                    value=spec.role,
                    names=roles,
                ),
            )
        existing = self._directory.get(name)
        spec.copies = existing.copies if existing is not None else bool(spec.site) and spec.role == pb.NodeSpec.Observer
        member = member_from_proto(name, spec)
        self._check_against_members(member)
        return member

    def _check_against_members(self, member: Member) -> None:
        others = [m for m in self._directory.members if m.name != member.name]
        existing = self._directory.get(member.name)
        if existing is not None:
            existing.check_role_and_site_unchanged(member)
        if existing is None and len(others) >= MAX_MEMBERS:
            raise Refused(
                msg(
                    "api.too_many_members",
                    "the cluster already has {count} members: at most {maximum} are allowed",
                    count=len(others),
                    maximum=MAX_MEMBERS,
                )
            )
        if existing is None and member.is_voter and sum(m.is_voter for m in others) >= MAX_VOTERS:
            raise Refused(
                msg(
                    "api.too_many_voters",
                    "at most {maximum} voting members are allowed: add {node} as an Observer",
                    maximum=MAX_VOTERS,
                    node=member.name,
                )
            )
        for other in others:
            for address in set(member.addresses) & set(other.addresses):
                if {member.api_port, member.raft_port, member.lease_port} & {
                    other.api_port, other.raft_port, other.lease_port
                }:  # fmt: skip
                    raise Refused(
                        msg(
                            "api.member_port_conflict",
                            "{node} already uses one of these ports on {address}",
                            node=other.name,
                            address=address,
                        )
                    )

    def _member_change_response(self) -> api_pb2.ChangeMemberResponse:
        warnings = self._quorum_warnings()
        return api_pb2.ChangeMemberResponse(
            members=self._member_views(), warnings=warnings, codes=encode_codes(*warnings)
        )

    def _quorum_warnings(self) -> list[str]:
        learners = self._engine.learners()
        voters = [m.name for m in self._directory.members if m.is_voter and m.name not in learners]
        future_voters = len(voters) + len(learners)
        if future_voters == 2:
            if (record := self._planner().record).mode.policy and not record.absent:
                return []
            return [
                msg(
                    "api.two_voters",
                    "with two voters, the loss of either blocks all changes and failovers; add a third voter "
                    "or a witness",
                )
            ]
        if future_voters % 2 == 0:
            return [
                msg(
                    "api.even_voters",
                    "{count} voters tolerate no more failures than {fewer}: add or remove one",
                    count=future_voters,
                    fewer=future_voters - 1,
                )
            ]
        return []

    def _member_views(self) -> list[api_pb2.MemberView]:
        return [
            api_pb2.MemberView(
                name=m.name, role=m.role, state=self._member_state(m), addresses=m.addresses,
                api_port=m.api_port, raft_port=m.raft_port, lease_port=m.lease_port, site=m.site, copies=m.copies,
            )
            for m in sorted(self._directory.members, key=lambda m: (m.role == "Observer", m.name))
        ]  # fmt: skip

    def _member_state(self, member: Member) -> str:
        if not member.has_store or (not member.is_voter and member.name in self._engine.status().connected):
            return "Observer"
        if member.name == self._config.name:
            return "Leader"
        if member.name in self._engine.learners():
            return "Joining"
        return "Follower" if member.name in self._engine.live_voters() else "Silent"

    # ------------------------------------------------------------ sites
    async def confirm_site(self, request: api_pb2.ConfirmSiteRequest, call: CallContext) -> api_pb2.ConfirmSiteResponse:
        """Allow groups that could also run at another site to start. Raise ``Refused`` if another site is serving."""
        call.caller.require_admin(msg("permission.confirm_site", "confirm that no other site is serving"))
        await require_connected_leader(self._config, self._machine, self._engine)
        return api_pb2.ConfirmSiteResponse(silent=self._engine.confirm_no_takeover())

    async def yield_site(self, request: api_pb2.YieldSiteRequest, call: CallContext) -> api_pb2.YieldSiteResponse:
        """Make this site yield to another one. Raise ``Refused`` if no other site is serving."""
        call.caller.require_admin(msg("permission.yield_site", "yield to another site"))
        index = DivergenceIndex(self._config.data_dir)
        with suppress(OSError):  # The user is then asked once more. After the yield, this process may stop at once.
            await asyncio.to_thread(index.note_yield, now().seconds)
        try:
            return api_pb2.YieldSiteResponse(to=self._engine.yield_to_site())
        except HasysError:
            await asyncio.to_thread(index.note_yield, 0)  # Nothing was given up.
            raise

    async def resolve_divergence(
        self, request: api_pb2.ResolveDivergenceRequest, call: CallContext
    ) -> api_pb2.ResolveDivergenceResponse:
        """Record a user's choice between two sides of a group. Raise ``NotFound`` for writes that it does not have."""
        call.caller.require_admin(msg("permission.resolve", "choose which replica's data to keep"))

        async def write(attempt: int) -> None:
            mutations = divergence_updates.plan_resolution(request, call.caller.actor, self._machine, self._writer.name)
            if mutations:
                await self._writer.write(call, mutations, part=attempt)

        await retry_write_on_errors(write, Conflict)
        return api_pb2.ResolveDivergenceResponse()

    async def move_site(self, request: api_pb2.MoveSiteRequest, call: CallContext) -> api_pb2.MoveSiteResponse:
        """Switch over to the site of the given member. Raise ``Refused`` if the member cannot lead there."""
        call.caller.require_admin(msg("permission.move_site", "switch over to another site"))
        if self._machine.next_generation_starter == request.to and not request.check:
            return api_pb2.MoveSiteResponse()  # a retry after a lost response
        member, view = self._directory.get(request.to), self._view()
        if member is None:
            raise NotFound(
                msg("api.member_not_found", "{node!r} is not a member of this cluster", node=request.to[:80])
            )
        engine_status = self._engine.status()
        if member.site == self._machine.primary_site and not (
            self._machine.generations_behind or engine_status.generations_behind
        ):
            raise Refused(msg("api.already_primary_site", "{node} is already at the primary site", node=member.name))
        if not member.has_store or not member.runs_groups:
            raise Refused(
                msg(
                    "api.invalid_successor",
                    "{node} cannot lead its site: specify a node there that replicates the log",
                    node=member.name,
                )
            )
        if view is None:
            raise Unavailable(msg("api.not_leader", "this server is no longer the leader: try again"))
        assume_prepared = request.check and request.plan
        obstacles = list(
            switchover.list_blockers(member.site, view, groups_run=request.check, prepared=assume_prepared)
        )
        if member.name not in (self._config.name, *engine_status.connected):
            obstacles.insert(
                0, msg("api.successor_unreachable", "the store of {node} is unreachable", node=member.name)
            )
        if engine_status.competitor:  # after the switchover, this site would serve nothing and yield to it
            obstacles.insert(
                0,
                msg(
                    "api.competing_site",
                    "{node} has taken over and is also serving: run 'hasys cluster site yield'",
                    node=engine_status.competitor,
                ),
            )
        if request.check:
            response = api_pb2.MoveSiteResponse(
                waits=obstacles,
                codes=encode_codes(*obstacles),
                destinations=switchover.destinations_at(member.site, view),
            )
            if request.prepare and (mutations := switchover.build_destination_writes(self._machine, member.site, view)):
                await self._writer.write(call, mutations)
            return response
        if not obstacles:
            final_entry = switchover.build_end_of_generation_entry(
                self._machine, member.name, call.caller.actor, engine_status.generations_behind
            )
            await self._writer.write(call, final_entry)
        return api_pb2.MoveSiteResponse(waits=obstacles, codes=encode_codes(*obstacles))

    # ------------------------------------------------------------ backup
    async def backup(self, request: api_pb2.BackupRequest, call: CallContext) -> AsyncIterator[api_pb2.BackupResponse]:
        """Stream a consistent snapshot of the state. Backups run one at a time, because each holds a copy in memory."""
        call.caller.require_admin(msg("permission.backup", "create a backup"))
        if self._active_backups:
            raise Refused(msg("api.backup_in_progress", "another backup is in progress: only one can run at a time"))
        self._active_backups += 1
        try:
            await self._engine.confirm_leadership(timeout=CONFIRM_TIMEOUT)
            revision, status = self._machine.revision, self._engine.status()
            data, digest = await _concatenate_and_hash(self._machine.snapshot_parts())
            header = api_pb2.BackupHeader(
                cluster=self._config.cluster, cluster_id=self._config.cluster_id, time=now(), size=len(data),
                resource_version=revision, term=status.term, number=status.generation,
            )  # fmt: skip
            yield api_pb2.BackupResponse(header=header)
            for start in range(0, len(data), BACKUP_CHUNK_BYTES):
                yield api_pb2.BackupResponse(data=data[start : start + BACKUP_CHUNK_BYTES])
            yield api_pb2.BackupResponse(sha256=digest)
        finally:
            self._active_backups -= 1


async def _concatenate_and_hash(parts: Iterator[bytes]) -> tuple[bytes, bytes]:
    """Return the concatenated parts and their SHA-256.

    Yield to the event loop between parts, because the same loop renews leases.
    """
    chunks, hasher = [], hashlib.sha256()
    for part in parts:
        chunks.append(part)
        hasher.update(part)
        await asyncio.sleep(0)
    return b"".join(chunks), hasher.digest()
