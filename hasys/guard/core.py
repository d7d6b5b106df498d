"""The guard's core, which turns grants and plans into actions and ends them when the lease ends.

Everything runs in one thread. Every path follows the same order: persist the state, then act, then notify others. The
components share a :class:`~hasys.guard.state.GuardState` and return the effects that are needed; only :class:`Guard`
carries them out.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace

from hasys.config import SAFE, NodeConfig
from hasys.config.policy_mode import Mode, StepNumber
from hasys.guard import agent_restart, clone_detection, two_node_takeover, undelivered_reports
from hasys.guard.address_filter import FilterError
from hasys.guard.address_filter_controller import FilterController
from hasys.guard.arbiter_disk import Arbiter
from hasys.guard.clone_detection import CloneDetector
from hasys.guard.cold_start import ColdStartCheck
from hasys.guard.crash_log import CrashLog
from hasys.guard.event_loop import Timer
from hasys.guard.fence import FenceJob, describe_leftover, present_entries
from hasys.guard.fence_plan_entries import Address, AnyAddress, RelayEntry, rewrites_frames
from hasys.guard.fence_tracker import FenceTracker
from hasys.guard.freezer import Freezer
from hasys.guard.gateway import Gateway
from hasys.guard.injected_dependencies import GuardDependencies, PolicySource
from hasys.guard.ownership_tokens import TokenStore
from hasys.guard.program_watch import ProgramWatch
from hasys.guard.protocol import Plan, StoreEndpoint
from hasys.guard.quorum_override import OverrideManager
from hasys.guard.state import GuardState
from hasys.guard.state_file import PersistentState, StoredPlan
from hasys.guard.step_aside import StepAside
from hasys.guard.store_reachability_probe import StoreProber
from hasys.guard.two_node_takeover import TwoNodeTakeover
from hasys.guard.watchdog import WatchdogCallbacks
from hasys.lease import holder_actions as lease
from hasys.lease.arbiter_locks import ArbiterLocks
from hasys.lease.connectivity_probe import MAGIC, ProbeReply
from hasys.lease.connectivity_probe import decode as decode_probe
from hasys.lease.frozen_groups import FreezeScope
from hasys.lease.group_hold_rules import MAJORITY
from hasys.lease.wire import DISK_FAILURE_PREFIX, DatagramRefused, Grant, GuardHealth, LeaderHint, decode, encode
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.network_faults import InterfaceFault
from hasys.model.virtual_mac import egress_hook_message

RECONCILE_INTERVAL_SECONDS = 10.0
"""The interval between full checks of the kernel state. Events are only hints; the full check is authoritative."""
PING_INTERVAL_SECONDS = 1.0
"""The interval between two pings of the agent."""


class Guard:
    """Holds the node's lease, controls the address filter and fences groups.

    The request handler sets ``agent_connected``.
    """

    def __init__(self, deps: GuardDependencies, persistent: PersistentState) -> None:
        holder, loop = deps.holder, deps.loop
        self.deps = deps
        fence_jobs: list[FenceJob] = []
        self.counts: Counter[str] = Counter()
        """The number of refused datagrams and ignored grants, by reason."""
        self.crash_log = CrashLog(deps.crash_log_file, loop, deps.watchdog, fence_jobs, self.counts)
        self.state = GuardState(persistent, deps.state_file, self.crash_log.write_state_if_changed)
        self.filters = FilterController(deps, self.state)
        self.overrides = OverrideManager(self.state, holder, deps.push)
        self.fences = FenceTracker(
            deps, self.state, fence_jobs, self.crash_log, self.overrides, self._block_groups, self._on_fenced
        )  # fmt: skip
        self._freezer = Freezer(deps, self.state, self._block_groups)
        holder.get_freeze_scope = self._get_freeze_scope
        self.store_prober = StoreProber(deps, self.state)
        self._cold_start = ColdStartCheck(deps, self.state, self.store_prober, lambda: self.networks or ())
        holder.is_start_withheld = self._cold_start.is_start_withheld
        self.step_aside = StepAside(deps)
        self._programs = ProgramWatch(deps.machine.has_program)
        self.tokens: TokenStore | None = None
        self._create_policy_components()
        self._is_loading_policy, self._policy_error = False, ""
        self._is_polling_takeover = False
        self.agent_connected = False
        self.agent_seen_at = deps.clock()
        """When the agent last showed that it is responsive."""
        self.agent_connected_at = self._agent_killed_at = -math.inf
        self._ping_due_at = math.inf
        self.networks: tuple[InterfaceFault, ...] | None = None  # None until an agent reports them
        self.releasing: set[str] = set()
        """The groups whose release has started. Their addresses stay blocked until their next plan."""
        self._timer: Timer | None = None
        self._clone_detector: CloneDetector | None = None
        self._last_datagram, self._node_problem = b"", ""

    @property
    def persistent_state(self) -> PersistentState:
        return self.state.persistent

    # ---- Main loop
    def start(self) -> None:
        """Install the address filter, fence the groups that have no time left, and send the first keep-alive."""
        self.state.save_best_effort(self.crash_log.recover_undelivered_reports(self.persistent_state))
        self.filters.sync_table_with_plans()
        self.overrides.end_expired_on_startup()
        if self.tokens is not None:
            self.tokens.start()
        self.fence_frozen_groups()
        self._start_clone_detection()
        for stored in tuple(self.persistent_state.plans.values()):
            if not stored.permitted:
                plan = stored.plan
                self.apply(self.deps.holder.register_plan(plan.group, plan.epoch, plan.version, self.now())[1])
        self.deps.watchdog.start(
            WatchdogCallbacks(
                is_holding=lambda: bool(self.persistent_state.running),
                is_fencing=lambda: bool(self.fences.jobs),
                on_lost=lambda reason: self.apply(self.deps.holder.revoke_all_groups(reason)),
            )
        )
        self.tick()
        self._reconcile_filters_periodically()
        self._ping_agent()
        self.store_prober.start()
        if self.deps.disk_probe is not None:
            self.deps.disk_probe.start()
        self._start_takeover_policy()

    def now(self) -> float:
        return self.deps.clock()

    def tick(self) -> None:
        """Give up expired groups, send a keep-alive if one is due, and schedule the next call."""
        holder, now = self.deps.holder, self.now()
        self.apply(holder.expire(now))
        if holder.frozen:
            self.apply(self._freezer.check())
        now = self.now()
        if holder.schedule.is_due(now):
            message, targets = holder.make_keepalive(now, self.health())
            lingering = tuple(
                (group, epoch, self.fences.is_fencing(group))
                for group, epoch in self.persistent_state.held_groups_with_non_addresses
                if group not in holder.frozen
            )
            cannot_self_fence = self.fences.emergency_reset.is_disabled
            if lingering or cannot_self_fence:
                message = replace(message, lingering=lingering, cannot_self_fence=cannot_self_fence)
            if holder.instances:
                message = replace(
                    message, instances=holder.instances.states_for_keepalive(), share_seq=holder.instances.share_seq
                )
            message = holder.add_freeze_report(message, now)
            self.deps.sockets.send(
                targets, encode(message, self.deps.key), now, all_networks=holder.schedule.was_broadcast
            )
            self.apply(holder.self_renew(now))
            self.store_prober.on_keepalive_sent()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self.deps.loop.call_at(holder.next_wakeup(now), self.tick)

    def on_datagram(self, data: bytes, *, remote: bool = False) -> bool:
        """Handle one datagram from any network, and return True if it is a grant that was not seen before.

        ``remote`` says that another machine sent it. An invalid datagram, or one for another node, is counted and
        dropped.
        """
        if data == self._last_datagram:
            if remote and data:  # A hint names no sender, so that of another store equals that of the local one.
                self._on_member_seen()
            return False  # a duplicate that arrived over another network
        deps = self.deps

        def key_of(node: str) -> bytes | None:
            return deps.key if node == deps.node else None

        try:
            if data[:4] == MAGIC:
                reply = decode_probe(data, deps.cluster, key_of)
                if isinstance(reply, ProbeReply):
                    self.store_prober.on_reply(reply)
                return False
            message = decode(data, deps.cluster, key_of)
        except DatagramRefused as e:
            self.counts[e.reason] += 1
            return False
        self._last_datagram = data
        if remote:
            self._on_member_seen()
        if (
            isinstance(message, Grant)
            and self._clone_detector is not None
            and not self._clone_detector.record_grant_and_check_allowed(self.now())
        ):
            self.counts["own address not proved unique"] += 1
        elif isinstance(message, Grant):
            self.apply(deps.holder.on_grant(message, self.now()))
            deps.save_lease_end(deps.holder.revoked_rights_expire_at(""))
        elif isinstance(message, LeaderHint):
            deps.holder.schedule.on_not_leader_reply(message, self.now())
        self.tick()
        return isinstance(message, Grant)

    def _on_member_seen(self) -> None:
        self.takeover.on_peer_contact(self.now())
        if self._clone_detector is not None:
            self._clone_detector.member_seen_at = self.now()

    def health(self) -> GuardHealth:
        """Return the health report that every keep-alive carries."""
        stuck = (blocker for job in self.fences.jobs if job.attempts > 3 for blocker in job.blockers)
        message = join_texts(
            "; ", filter(None, (*self.state.problems.values(), self.deps.watchdog.hold_refusal_reason, *stuck))
        )
        agent_responsive = self.agent_connected and self.now() - self.agent_seen_at < self.deps.agent_grace / 2
        policy_problem = self.arbiter.problem if self.arbiter else self.gateway.error if self.gateway else ""
        return GuardHealth(
            armed=not message,
            watchdog=self.deps.watchdog.name,
            lag=self.deps.loop.lag.max_recent_lag,
            agent_connected=self.networks is not None and agent_responsive,
            version=self.deps.version,
            message=join_texts(
                "; ", filter(None, [message, policy_problem, self._node_problem, self._cold_start.problem])
            ),
            networks=self.networks or (),
            disk_failed=self._node_problem.startswith(DISK_FAILURE_PREFIX),
            takeover_groups=self.takeover.ready_groups(self.now()),
        )

    def set_network_faults(self, faults: tuple[InterfaceFault, ...]) -> None:
        """Record the interface faults that the agent reports, and pass a change on to the leader immediately."""
        if faults != self.networks:
            self.networks = faults
            self.deps.holder.schedule.expedite(self.now())
            self.tick()

    # ---- The two-node policy
    def _create_policy_components(self) -> None:
        deps, holder, loop = self.deps, self.deps.holder, self.deps.loop
        locks = None if deps.arbiter is None else ArbiterLocks(holder, up_to_date=self.persistent_state.up_to_date)
        self.takeover = TwoNodeTakeover(self.state, holder, locks, deps.gateway.rights if deps.gateway else None)
        if deps.token_writer is not None and self.tokens is None:
            self.tokens = TokenStore(self.state, holder, deps.token_writer, loop, self.tick)
        self.arbiter: Arbiter | None = None
        if deps.arbiter is not None and locks is not None:
            self.arbiter = Arbiter(locks, deps.arbiter, loop, self._on_arbiter_round)
        self.gateway: Gateway | None = None
        if deps.gateway is not None:
            self.gateway = Gateway(deps.gateway, deps.sockets, loop, self.counts, self._on_gateway_step)

    def _start_clone_detection(self) -> None:
        deps = self.deps
        self._clone_detector, self.state.problems["duplicate"] = None, ""
        deps.holder.contested = deps.holder.unprobed = frozenset()
        if deps.prober is not None:
            self._clone_detector = CloneDetector(self.state, deps.holder, deps.prober, deps.peer_addresses)
            self._check_for_clones(self._clone_detector)

    def _start_takeover_policy(self) -> None:
        self.takeover.on_peer_contact(self.now())
        if self.deps.holder.policy != MAJORITY and not self._is_polling_takeover:
            self._is_polling_takeover = True
            self._poll_takeover()
        if (tiebreaker := self.arbiter or self.gateway) is not None:
            tiebreaker.start()

    def apply_policy(self, number: StepNumber, *, is_arming: bool) -> None:
        """Follow the saved mode of this step, and raise ``Refused`` with the reason until the step is complete."""
        source, holder, tiebreaker = self.deps.policy_source, self.deps.holder, self.arbiter or self.gateway
        assert source is not None
        if source.config.policy_step != number:
            if not self._is_loading_policy:
                self._is_loading_policy = True
                source.load(lambda config: self._on_policy_loaded(source, config))
            raise Refused(self._policy_error or msg("policy_change.loading", "the policy is being loaded"))
        self.apply(holder.set_mode(holder.mode, self.now()))  # This guard may have restarted.
        obstacle = tiebreaker.arming_obstacle if is_arming and tiebreaker is not None else ""
        if obstacle := obstacle or source.obstacle or holder.find_mode_obstacle(self.now()):
            raise Refused(obstacle)

    def _on_policy_loaded(self, source: PolicySource, config: NodeConfig | Refused) -> None:
        self._is_loading_policy, self._policy_error = False, ""
        try:
            if isinstance(config, Refused):
                raise config
            self._switch_mode(source, config)
        except Refused as e:
            self._policy_error = str(e)

    def _switch_mode(self, source: PolicySource, config: NodeConfig) -> None:
        holder, old = self.deps.holder, source.config
        is_other_policy = (config.policy, config.arbiter, config.router) != (old.policy, old.arbiter, old.router)
        is_other_policy |= config.mode.ttl != old.mode.ttl
        # A node that has lost its saved mode can go directly from one arbiter to another, and must discard its locks.
        effects = holder.set_mode(Mode(SAFE), self.now()) if is_other_policy and config.policy == old.policy else []
        effects += holder.set_mode(config.mode, self.now())
        source.config = config
        if not is_other_policy:
            self.apply(effects)
            return
        if (tiebreaker := self.arbiter or self.gateway) is not None:
            tiebreaker.stop()
        source.provide(self.deps, config)
        self.state.save_best_effort(replace(self.persistent_state, up_to_date=False))
        standbys = self.takeover.standbys
        self._create_policy_components()
        self.takeover.standbys = standbys
        self.apply(effects)
        if MAJORITY in (config.policy, old.policy):
            self._start_clone_detection()
        self._start_takeover_policy()

    # ---- Lease effects
    def apply(self, effects: Iterable[lease.Effect], requested_group: str = "") -> None:
        """Carry out the lease holder's effects in order. All revocations in one batch form a single fence.

        No ``permitted`` event is pushed for ``requested_group``, because the agent learns of that permit from the
        reply to its request.
        """
        revoked: list[lease.Revoke] = []
        for effect in effects:
            match effect:
                case lease.Permit(group, epoch):
                    if self._permit_and_unblock_group(effect) and group != requested_group:
                        self.deps.push({"event": "permitted", "group": group, "epoch": epoch})
                case lease.Extend(until):
                    self._extend_in_kernel(until)
                    if until.keys() >= self.persistent_state.running:
                        self.deps.watchdog.on_grant()
                case lease.Revoke():
                    revoked.append(effect)
                case lease.Freeze(groups, reason):
                    self._expect_agent_restart()
                    self.apply(self._freezer.freeze(groups, reason))
                case lease.Thaw(permit):
                    self._thaw(permit)
                case lease.StopFrozen(group):
                    self._freezer.stop(group)
                case lease.SetBuckets():
                    self._fence_revoked_groups(self.filters.buckets.apply(effect))
                case lease.LeaseValidityChanged(valid):
                    self.deps.push({"event": "lease", "valid": valid})
                case lease.OverrideRenewalStopped(group, epoch):
                    if not self.state.save(self.overrides.with_self_renewal_stopped(group)):
                        self._fence_revoked_groups([lease.Revoke(group, epoch, self.state.problems["plan"])])
                case lease.TokenAcquired(group, epoch):
                    if self.tokens is not None and not self.tokens.add(effect):
                        self._fence_revoked_groups([lease.Revoke(group, epoch, self.state.problems["plan"])])
                case lease.TokenDropped():
                    if self.tokens is not None:
                        self.tokens.remove(effect)
                case lease.GrantIgnored(reason):
                    self.counts[reason] += 1
                case lease.SplitBrainDetected(group, epoch, loser):
                    self._add_report(self.crash_log.build_split_brain_report(group, epoch, loser))
        self._fence_revoked_groups(revoked)

    def _add_report(self, report: undelivered_reports.FenceReport) -> None:
        """Keep a report until the store has it, and notify the agent."""
        reports = undelivered_reports.append(self.persistent_state.reports, report)
        self.state.save_best_effort(self.persistent_state.with_reports(reports))
        self.deps.push({"event": "note"})

    def _permit_and_unblock_group(self, permit: lease.Permit) -> bool:
        """Persist the permit and then unblock the group's addresses. Return False if the group cannot be permitted."""
        stored = self.persistent_state.plans.get(permit.group)
        if stored is None or stored.plan.epoch != permit.epoch or permit.group in self.releasing:
            return False
        persistent = self.persistent_state if stored.permitted else self.persistent_state.with_permitted(permit.group)
        override = persistent.overrides.get(permit.group)
        if override is not None and override.epoch < permit.epoch:
            cause = msg("guard_override.adopted", t"the leader took it over as epoch {permit.epoch}")
            persistent = self.overrides.state_with_override_ended(persistent, permit.group, cause, adopted=True)
        if persistent is self.persistent_state or self.state.save(persistent):
            addresses = [e.address for e in stored.plan.entries if isinstance(e, AnyAddress)]
            relays = any(isinstance(e, RelayEntry) for e in stored.plan.entries)
            lost = self.filters.hold(permit, addresses, relays=relays)
        else:
            lost = [lease.Revoke(permit.group, permit.epoch, self.state.problems["plan"])]
        self._fence_revoked_groups(lost)
        return all(revoke.group != permit.group for revoke in lost)

    def _extend_in_kernel(self, until: Mapping[str, float]) -> None:
        if lost := self.filters.extend(until):
            self.apply(self.deps.holder.expire(self.now()))  # A stall in the middle of a renewal is an expiry too.
            self._fence_revoked_groups([revoke for revoke in lost if revoke.group not in self.deps.holder.frozen])

    # ---- Freezing
    def _get_freeze_scope(self, group: str) -> FreezeScope:
        is_ending = group in self.releasing or self.fences.is_fencing(group)
        return FreezeScope.NEVER if is_ending else self._freezer.scope_of(group)

    def _thaw(self, permit: lease.Permit) -> None:
        """Unblock the addresses first, because the kernel refuses that if this process has stalled since the grant."""
        if self.fences.is_fencing(permit.group) or not self._permit_and_unblock_group(permit):
            return
        if revoked := self._freezer.thaw(permit.group):
            self.apply(revoked)
        else:
            self.deps.push({"event": "permitted", "group": permit.group, "epoch": permit.epoch})

    def fence_frozen_groups(self) -> None:
        """Fence the frozen groups when the guard stops or starts. The evidence for a thaw is only in its memory."""
        reason = msg("guard_freeze.guard_stopped", "the guard stopped while the group was frozen")
        self.apply(self._freezer.revoke(self.persistent_state.frozen, reason))

    def thaw_to_stop(self, group: str, script_cgroup: str) -> None:
        """Let the programs of a frozen group run without a network. Raise ``Refused`` unless they do."""
        if group in self.deps.holder.frozen:
            self.apply(self._freezer.thaw_to_stop(group, script_cgroup))
        if group not in self.deps.holder.frozen:
            raise Refused(msg("guard_freeze.not_frozen", t"group {group} is no longer frozen"))

    def list_thawed_to_stop(self) -> list[str]:
        return [group for group in self.deps.holder.frozen if self._freezer.is_thawed_to_stop(group)]

    def fence_if_frozen(self, group: str, cause: str) -> None:
        if group in self.deps.holder.frozen:
            self.apply(self.deps.holder.revoke_group(group, cause))

    def _check_not_frozen(self, group: str) -> None:
        """Refuse a request that the agent sent just before the freeze killed it."""
        if group in self.deps.holder.frozen:
            raise Refused(msg("guard_freeze.refused", t"group {group} is frozen on this node"))

    # ---- Fencing
    def _fence_revoked_groups(self, revoked: list[lease.Revoke]) -> None:
        if not self.persistent_state.running.isdisjoint(revoke.group for revoke in revoked):
            self._expect_agent_restart()
        if revoked:
            self.fences.begin([(r.group, r.epoch) for r in revoked], revoked[0].reason)

    def _block_groups(self, groups: Iterable[str]) -> None:
        """Block the addresses of these groups, and stop serving their client hash buckets if they belong to a farm."""
        given_up = tuple(groups)
        had_open_buckets = self.filters.buckets.close(given_up)
        self._fence_revoked_groups(self.filters.drop(given_up))
        if had_open_buckets:  # other nodes of the farm can now take its clients
            self.deps.holder.schedule.send_now(self.now())
            self.deps.loop.call_at(self.now(), self.tick)

    def _on_fenced(self, job: FenceJob) -> None:
        for stored in job.groups:
            self._freezer.on_fenced(stored.plan.group)
            self.apply(self.deps.holder.on_released(stored.plan.group, stored.plan.epoch, self.now()))
        self.tick()

    # ---- Periodic checks of the machine, the agent and the peer
    def on_nft_change(self) -> None:
        """Check and repair the nftables tables, which another process may have changed."""
        self._fence_revoked_groups(self.filters.check())

    def on_link_change(self) -> None:
        try:
            self.filters.sync_table_with_plans()
        except Refused:
            self.counts["gate not installed"] += 1

    def _reconcile_filters_periodically(self) -> None:
        self.on_link_change()
        self.on_nft_change()
        self.deps.loop.call_at(self.now() + RECONCILE_INTERVAL_SECONDS, self._reconcile_filters_periodically)

    def _ping_agent(self) -> None:
        """Ping the agent, and act if it has been unresponsive for longer than the grace period."""
        self.deps.push({"event": "ping"})
        # The agent had no ping to answer while this process was stalled.
        self.agent_seen_at = min(self.now(), self.agent_seen_at + max(0.0, self.now() - self._ping_due_at))
        self._ping_due_at = self.now() + PING_INTERVAL_SECONDS
        disk_error = self.deps.disk_probe.error if self.deps.disk_probe else ""
        self._node_problem = concat(DISK_FAILURE_PREFIX, disk_error) if disk_error else self.deps.node_problem()
        self.apply(self.filters.buckets.open_all_buckets_if_alone(self.now(), self.takeover.owns_whole_farm))
        unresponsive_for = self.now() - self.agent_seen_at
        agent_error = ""
        if unresponsive_for > self.deps.agent_grace and not self._is_agent_restarting():
            agent_error = msg(
                "guard.agent_unresponsive", "the agent has not responded for {seconds:.1f} s", seconds=unresponsive_for
            )
        self._programs.update(self.persistent_state, self.now(), None if agent_error else self.agent_seen_at)
        self._step_aside_if_broken(agent_error)
        if agent_error and self.persistent_state.held:
            self._on_agent_unresponsive(agent_error)
        self.deps.loop.call_at(self._ping_due_at, self._ping_agent)

    def _on_agent_unresponsive(self, reason: str) -> None:
        """Fence the groups that should stop or that another node would start, and replace the agent."""
        holder, agent = self.deps.holder, self.persistent_state.agent
        is_requested = self.agent_connected_at < self.deps.agent_stop_announced_at() <= self.now()
        has_lease = holder.lease_status(self.now())[0]
        crashed = self._programs.find_crashed_groups(self.deps.read_service_report().vital)
        replaceable = (*holder.replaceable, *(g for g in holder.replaceable_after_crash if g in crashed))
        if is_requested:
            self.apply(holder.revoke_all_groups(reason))
        elif has_lease and (revoked := [e for group in replaceable for e in holder.revoke_group(group, reason)]):
            self.apply(revoked)
        elif self.agent_connected and agent is not None:
            self.deps.log(f"killing the agent: {reason}")
            with suppress(OSError):
                self.deps.machine.kill_agent(agent)

    def _step_aside_if_broken(self, agent_error: str) -> None:
        self.step_aside.assess(agent_error, self._node_problem)
        self.step_aside.stop_hung_store(
            self.store_prober.replied_at, self.now(), has_standby_groups=bool(self.takeover.standbys)
        )
        if (tiebreaker := self.takeover.tiebreaker) is None:
            self.apply(self.step_aside.fence_replaced_groups(self._clone_detector, self.now()))
        else:
            self.apply(self.step_aside.yield_groups(tiebreaker, self.now()))

    def _expect_agent_restart(self) -> None:
        """A fence or a freeze kills a healthy agent. The other groups must not pay if its successor starts slowly."""
        if self.agent_connected and self.now() - self.agent_seen_at < self.deps.agent_grace / 2:
            self._agent_killed_at = self.now()

    def _is_agent_restarting(self) -> bool:
        killed_at = -math.inf if self.agent_connected else self._agent_killed_at
        announced_at = max(self.deps.agent_restart_announced_at(), killed_at)
        return self.agent_connected_at < announced_at <= self.now() < announced_at + agent_restart.GRACE_SECONDS

    def _check_for_clones(self, detector: CloneDetector) -> None:
        if detector is not self._clone_detector:
            return
        detector.check(self.now(), self.networks or ())
        self.deps.loop.call_at(
            self.now() + clone_detection.PROBE_INTERVAL_SECONDS, lambda: self._check_for_clones(detector)
        )

    def _poll_takeover(self) -> None:
        self._take_over_eligible_groups()
        self.deps.loop.call_at(self.now() + two_node_takeover.CHECK_INTERVAL_SECONDS, self._poll_takeover)

    def _on_arbiter_round(self, effects: list[lease.Effect]) -> None:
        self.apply(effects)
        self._take_over_eligible_groups()
        self.tick()

    def _on_gateway_step(self, effects: list[lease.Effect]) -> None:
        self.apply(effects)
        if any(isinstance(effect, lease.Extend) for effect in effects):
            # The pair lease, the records and quorum overrides extend their groups at different moments.
            now, held = self.now(), self.deps.holder.held_groups()
            if {group for group in held if held[group].until > now} >= self.persistent_state.running:
                self.deps.watchdog.on_grant()
        if self.gateway is not None and self.gateway.rights.lease.is_peer_excluded:
            self._take_over_eligible_groups()  # The periodic check would add up to half a second to the outage.

    def _take_over_eligible_groups(self) -> None:
        """Take over the groups that the policy allows, provided that the agent, filter and network are healthy."""
        can_serve = self.agent_connected and self.deps.address_filter is not None
        can_serve = can_serve and not two_node_takeover.has_unhealthy_interface(
            self.persistent_state.candidate_addresses, self.networks or ()
        )
        for group, epoch, reason in self.takeover.check(self.now(), can_serve=can_serve):
            with suppress(Refused):  # the next check tries again
                self.start_override(group, epoch, reason, by_policy=True)

    # ---- Requests from the agent
    def plan(self, plan: Plan) -> str:
        """Store a group's plan, which lists what to remove when fencing, and put its addresses under the filter.

        Return ``permitted`` or ``pending``.

        Raise ``StaleEpoch`` or ``Refused`` if the plan cannot be accepted.
        """
        group = plan.group
        self._check_not_frozen(group)
        if self.fences.is_fencing(group):
            raise Refused(_being_fenced_message(group))
        if self.deps.address_filter is None and any(isinstance(e, AnyAddress) for e in plan.entries):
            raise Refused(
                msg(
                    "address_filter.unavailable",
                    "cannot filter addresses on this node: {error}",
                    error=self.deps.filter_error,
                )
            )
        lacks_egress_hook = self.deps.address_filter is not None and not self.deps.address_filter.has_egress_hook
        if lacks_egress_hook and any(map(rewrites_frames, plan.entries)):
            raise Refused(egress_hook_message())
        if self.deps.watchdog.hold_refusal_reason:
            raise Refused(self.deps.watchdog.hold_refusal_reason)
        stored = self.persistent_state.plans.get(group)
        if stored is None or stored.plan != plan or stored.leftovers:
            self._replace_plan(plan, stored)
        self.releasing.discard(group)
        state, effects = self.deps.holder.register_plan(group, plan.epoch, plan.version, self.now())
        gained = stored is not None and _plan_addresses(plan) - _plan_addresses(stored.plan)
        if gained and state == "permitted" and not any(isinstance(effect, lease.Permit) for effect in effects):
            # This version was permitted before, and the lease holder permits each version only once.
            effects.append(lease.Permit(group, plan.epoch, plan.version, self.deps.holder.held_groups()[group].until))
        self.apply(effects, requested_group=group)
        return self.permit_state(group, plan.epoch) if state == "permitted" else state

    def _replace_plan(self, plan: Plan, stored: StoredPlan | None) -> None:
        before = self.persistent_state
        dropped = [e for e in stored.entries if e not in plan.entries] if stored else []
        present = present_entries(self.deps.machine, dropped)
        persistent = before.with_plan(plan, [e for e in dropped if e not in present])
        if self.deps.holder.is_carried_over(plan.group):
            persistent = persistent.with_permitted(plan.group)
        self.state.save_or_raise(persistent)
        try:
            if stored is not None and not stored.entries:
                self._unblock_before_filtering(plan)
            self.filters.sync_table_with_plans()
            to_block = {e.address for e in dropped if isinstance(e, AnyAddress)} - _plan_addresses(plan)
            self.filters.block(plan.group, to_block)
        except (Refused, FilterError) as e:
            self.state.save(before)
            raise Refused(str(e)) from None

    def _unblock_before_filtering(self, plan: Plan) -> None:
        """Put addresses that serve clients without a filter under the lease, so that the filter drops no packet.

        This applies to an adoption, in which the agent obtains the permit for an empty plan first.
        """
        held = self.deps.holder.held_groups().get(plan.group)
        is_permitted = plan.group in self.persistent_state.held and plan.group not in self.releasing
        if is_permitted and held is not None and (held.epoch, held.version) == (plan.epoch, plan.version):
            self.filters.hold_unfiltered(plan.group, _plan_addresses(plan), held.until)

    def set_extra_filtered_addresses(self, addresses: frozenset[Address]) -> None:
        """Set all the addresses that must be filtered in addition to those in plans. May raise ``Refused``."""
        if addresses != self.persistent_state.candidate_addresses:
            self.state.save_or_raise(replace(self.persistent_state, candidate_addresses=addresses))
        self.filters.sync_table_with_plans()
        self.deps.save_filtered(addresses)

    def set_stores(self, stores: Collection[StoreEndpoint], cluster_level: int) -> None:
        """Send keep-alives to these stores from now on, and record the cluster level that they all support.

        The stores are not persisted. The agent sends them to each new guard, which uses those from node.yaml until
        then. That is safe because only a store that knows this node's key can answer. The level is persisted, because a
        restarted guard must be able to report what it holds.
        """
        if cluster_level != self.persistent_state.level:
            self.state.save_best_effort(replace(self.persistent_state, level=cluster_level))
        self.deps.sockets.set_stores(stores)
        self.deps.holder.schedule.stores = tuple(store.name for store in stores)

    def start_override(self, group: str, epoch: int, cause: str, *, by_policy: bool = False) -> int:
        """Hold a group without a majority, and return the epoch.

        ``by_policy`` says that the two-node policy requested this instead of an operator. If this raises ``Refused`` or
        ``StaleEpoch``, nothing has changed.
        """
        if self.fences.is_fencing(group):
            raise Refused(_being_fenced_message(group))
        if farm_epoch := self.filters.buckets.start_quorum_override(group, self.now()):
            return farm_epoch
        if self.gateway is not None and not by_policy:
            self.gateway.check_override(group)
            if self.gateway.rights.awaits_exclusion(group, self.now()):
                self.gateway.rights.confirm_peer_off(group)
                self.deps.log(f"continuing {group} without the peer: {cause}")
                return self.deps.holder.held_groups()[group].epoch
        epoch = self.overrides.start(group, epoch, cause, self.now(), by_policy=by_policy)
        self.fence_if_frozen(group, cause)
        self.tick()
        return epoch

    def end_override(self, group: str, cause: str) -> None:
        """Stop holding the group by a quorum override. May raise ``Refused``."""
        effects = self.overrides.stop_or_fence_group(group, cause, agent_connected=self.agent_connected)
        self.takeover.suppressed.add(group)
        self.apply(effects)
        self.fence_if_frozen(group, cause)

    def acknowledge_reports(self, kind: type[undelivered_reports.Report], serial: int) -> None:
        """Discard the reports of this kind up to ``serial``, which the store has received. May raise ``Refused``."""
        remaining = undelivered_reports.drop_acknowledged(self.persistent_state.reports, kind, serial)
        if remaining != self.persistent_state.reports:
            self.state.save_or_raise(self.persistent_state.with_reports(remaining))

    def permit_state(self, group: str, epoch: int) -> str:
        """Return ``permitted`` or ``pending`` for an action that is about to start. May raise ``StaleEpoch``."""
        if self.fences.is_fencing(group) or group in self.releasing:
            return "pending"
        return self.deps.holder.permit_state(group, epoch, self.now())

    def set_ready(self, group: str, epoch: int, *, ready: bool) -> None:
        """Record whether the application of a farm instance is ready. May raise ``StaleEpoch`` or ``Refused``."""
        ready = ready and not self.fences.is_fencing(group) and group not in self.releasing
        self.apply(self.filters.buckets.set_application_ready(group, epoch, ready=ready))
        self.tick()

    def release(self, group: str, epoch: int) -> list[str]:
        """Verify that nothing of the group is left and persist its release, or return descriptions of what is left.

        Raise ``Refused`` if the release cannot be persisted.
        """
        self._check_not_frozen(group)
        if self.fences.is_fencing(group):
            return [
                msg(
                    "guard.release_while_fencing",
                    "group {group} is being fenced: {cause}",
                    group=group,
                    cause=join_texts(", ", self.fences.blockers(group)),
                )
            ]
        stored = self.persistent_state.plans.get(group)
        if stored is not None and stored.plan.epoch <= epoch:
            self.releasing.add(group)
            self._block_groups([group])
            blockers = [describe_leftover(e) for e in present_entries(self.deps.machine, stored.entries)]
            if blockers:
                return blockers
        self.state.save_or_raise(
            self.overrides.state_with_group_released(
                self.persistent_state, group, epoch, msg("guard_override.stopped", "the group was stopped gracefully")
            )
        )
        self.releasing.discard(group)
        self.apply(self.deps.holder.on_released(group, epoch, self.now()))
        self.tick()
        return []

    def detach(self, group: str, epoch: int, addresses: Collection[str]) -> None:
        """Release a group and leave everything of it in place, with its addresses unfiltered. May raise ``Refused``."""
        self._check_not_frozen(group)
        if self.fences.is_fencing(group):
            raise Refused(_being_fenced_message(group))
        stored = self.persistent_state.plans.get(group)
        if stored is not None:
            epoch, addresses = max(epoch, stored.plan.epoch), {*addresses, *(a.address for a in stored.addresses)}
        cause = msg("guard_override.detached", "the group was handed to another cluster manager")
        self.state.save_or_raise(self.overrides.state_with_group_released(self.persistent_state, group, epoch, cause))
        self.releasing.discard(group)
        self.filters.sync_table_with_plans(detached=addresses)
        self._block_groups([group])  # Only the lease mark is left, because the addresses are no longer filtered.
        self.apply(self.deps.holder.on_released(group, epoch, self.now()))
        self.tick()


def _being_fenced_message(group: str) -> str:
    return msg(
        "guard.group_being_fenced", t"group {group} is being fenced on this node; wait until fencing has finished"
    )


def _plan_addresses(plan: Plan) -> set[str]:
    return {entry.address for entry in plan.entries if isinstance(entry, AnyAddress)}
