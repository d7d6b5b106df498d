"""Carry a change of the policy or of the third voter forward while this member is the leader.

This includes the changes into and out of the last-node mode, which the leader begins by itself.

All progress is in the replicated state, so the next leader continues where this one ended. The rules are in
:mod:`hasys.lease.policy_change`.
"""

import asyncio
import logging
import secrets
from collections.abc import Sequence
from contextlib import suppress

from hasys.api.schema.protobuf_time_conversion import now
from hasys.config import NodeConfig
from hasys.lease.grantor import Grantor
from hasys.lease.policy_change import MAJORITY_MODE, PolicyRecord, ThirdMember, Wait, advance
from hasys.model.errors import HasysError
from hasys.store import cluster_policy
from hasys.store.interfaces import ReconfigurableEngine
from hasys.store.leader.decision_writer import cluster_event
from hasys.store.leader.last_node_planner import LastNodePlanner
from hasys.store.member_list_resolution import MemberRegistry
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import store_pb2

log = logging.getLogger("hasys.controllers")

POLL_SECONDS = 0.1
"""The interval between two attempts to advance, while a change is in progress."""
ABSENCE_POLL_SECONDS, IDLE_POLL_SECONDS = 0.5, 5.0
"""The interval between two checks of the voters while one is absent, and while none is."""
WRITE_TIMEOUT_SECONDS = 3.0
MAX_GROUPS_PER_WRITE = 50


class PolicyChangeController:
    """Writes the steps of a change. Call :meth:`wake` whenever the Cluster object has changed."""

    def __init__(
        self,
        config: NodeConfig,
        machine: ClusterStateMachine,
        engine: ReconfigurableEngine,
        registry: MemberRegistry,
        grantor: Grantor,
    ) -> None:
        self._config, self._machine, self._engine = config, machine, engine
        self._registry, self._grantor = registry, grantor
        self._wakeup = asyncio.Event()
        self._planner: LastNodePlanner | None = None
        self._term = 0
        engine.on_change(self.wake)

    @property
    def last_node_warning(self) -> str:
        """See :attr:`LastNodePlanner.warning`."""
        return self._planner.warning if self._planner is not None else ""

    def wake(self) -> None:
        self._wakeup.set()

    async def run(self) -> None:
        """Advance every change until cancelled."""
        while True:
            self._wakeup.clear()
            record = cluster_policy.current_record(self._machine, self._config)
            self._update_planner(record)
            if self._engine.leadership_proof() is not None and self._engine.is_membership_committed():
                try:
                    await self._advance(record)
                except HasysError as e:
                    log.info("cannot advance the policy change yet: %s", e)
            await asyncio.sleep(POLL_SECONDS)
            if record.target is None:
                is_watching = self._planner is not None and (record.absent or self._planner.is_voter_absent)
                with suppress(TimeoutError):
                    async with asyncio.timeout(ABSENCE_POLL_SECONDS if is_watching else IDLE_POLL_SECONDS):
                        await self._wakeup.wait()

    def _update_planner(self, record: PolicyRecord) -> None:
        """Keep a planner for each term in which this member leads a majority that no operator is changing."""
        proof = self._engine.leadership_proof()
        has_majority = record.mode == MAJORITY_MODE and record.target is None and self._config.etcd is None
        if proof is None or self._machine.cluster() is None or not (record.absent or has_majority):
            self._planner = None
        elif self._planner is None or self._term != proof.term:
            started_at = asyncio.get_running_loop().time()
            self._planner = LastNodePlanner(self._machine, self._engine, self._grantor, started_at)
            self._term = proof.term

    async def _advance(self, record: PolicyRecord) -> None:
        if record.target is not None and (mutations := cluster_policy.transfer_replica_records(self._machine, record)):
            await self._write(mutations[:MAX_GROUPS_PER_WRITE])
        elif self._planner is not None:
            if mutations := self._planner.plan(record, self._registry.members, asyncio.get_running_loop().time()):
                await self._write(mutations)
        elif record.target is not None and not record.absent:
            await self._advance_requested_change(record)

    async def _advance_requested_change(self, record: PolicyRecord) -> None:
        self._registry.refresh()
        left_behind = cluster_policy.find_left_behind(self._machine, self._engine.learners())
        result = advance(
            record,
            cluster_policy.pair_of(record, self._registry.members) - left_behind,
            self._state_of(record.member),
            earlier_grants_expired=self._grantor.have_earlier_grants_expired(asyncio.get_running_loop().time()),
        )
        if isinstance(result, PolicyRecord):
            mutations = [cluster_policy.write_record(self._machine, result)]
            if result.target is None:
                event = cluster_event("PolicyChanged", name=self._config.cluster, policy=str(result.mode))
                mutations.append(store_pb2.Mutation(record=event))
            await self._write(mutations)
        elif result is Wait.REMOVAL and record.member == self._config.name:
            await self._engine.transfer_leadership()
        elif result is Wait.REMOVAL:
            await self._engine.remove_member(record.member, timeout=WRITE_TIMEOUT_SECONDS)
            self._registry.refresh()

    def _state_of(self, name: str) -> ThirdMember:
        if self._registry.get(name) is None:
            return ThirdMember.ABSENT
        if name not in self._engine.learners():
            return ThirdMember.VOTING
        return ThirdMember.READY if name in self._engine.live_voters() else ThirdMember.JOINING

    async def _write(self, mutations: Sequence[store_pb2.Mutation]) -> None:
        """Propose the mutations. After a conflict, the next attempt decides again."""
        command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now(), mutations=mutations)
        await self._engine.propose(command.SerializeToString(), timeout=WRITE_TIMEOUT_SECONDS)
