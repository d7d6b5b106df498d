"""Test each rule of the Raft engine in a scenario in virtual time.

Times are exact up to a few milliseconds of latency.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

import pytest

from hasys.model.timing import PROFILES, Timing
from hasys.store.interfaces import ApplyResult
from hasys.store.log.transport import PATH_TIMEOUT_SECONDS
from hasys.store.raft.leader import ALL_NETWORKS_SECONDS
from hasys.store.raft.log import ProposalFailure
from hasys.store.raft.state import OutgoingMessage
from hasys.v1 import raft_pb2 as pb
from tests.proofs import proves
from tests.sim.raft_cluster import SLACK_SECONDS, core_of, leader_of, start_cluster, wait_for_new_leader
from tests.sim.raft_world import TIMING, World
from tests.support.messages import english, has_message


def followers(world: World) -> list[str]:
    return [n for n in world.machines if n != leader_of(world)]


def missing_voters(world: World, name: str) -> tuple[str, ...]:
    return core_of(world, name).admission.missing_voters(world.machines[name].to_local(world.now))


def write_latency(world: World, name: str, limit: float = 1.0) -> float:
    """Write through the member ``name`` and return the time until the write is acknowledged."""
    command = world.write(name)
    assert command is not None
    return world.run_until(lambda: command in world.acknowledged, limit)


# ---------------------------------------------------------------- Elections
@pytest.mark.parametrize("seed", range(10))
def test_isolated_leader_is_replaced_within_election_max(seed: int) -> None:
    world = start_cluster(seed=seed)
    old = leader_of(world)
    world.isolate(old)
    assert wait_for_new_leader(world, old, 2.0) <= TIMING.election_max * 1.02 + SLACK_SECONDS


@pytest.mark.parametrize("seed", range(10))
def test_crashed_leader_is_replaced_immediately_when_its_connections_close(seed: int) -> None:
    world = start_cluster(seed=seed)
    old = leader_of(world)
    world.crash(old, power=False)
    assert wait_for_new_leader(world, old, 2.0) < TIMING.election_max - TIMING.election_min + SLACK_SECONDS


@pytest.mark.parametrize("has_writes", [False, True])
@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize("seed", range(10))
def test_leader_that_receives_nothing_is_replaced_in_time_for_the_leases(
    seed: int, profile: str, has_writes: bool
) -> None:
    """Its heartbeats still arrive. The leases count from the last heartbeat that was answered."""
    timing = PROFILES[profile]
    world = start_cluster(seed=seed, timing=timing)
    old = leader_of(world)

    def write_repeatedly() -> None:
        if core_of(world, old).is_leader:
            world.write(old)
            world.at(timing.heartbeat / 7, write_repeatedly)

    if has_writes:
        write_repeatedly()
    world.run(timing.heartbeat * (1 + seed / 10))
    proof = core_of(world, old).heartbeats.leadership_proof()
    assert proof is not None
    proof_age = world.machines[old].to_local(world.now) - proof.t_q
    world.cuts |= {(name, old) for name in followers(world)}
    elapsed = wait_for_new_leader(world, old, 2 * timing.ttl)
    assert proof_age + elapsed <= (timing.heartbeat + timing.election_max) * 1.02 + SLACK_SECONDS


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize("size", [2, 3, 5])
@pytest.mark.parametrize("seed", range(5))
def test_leader_survives_the_loss_of_two_heartbeat_rounds(seed: int, size: int, profile: str) -> None:
    """The third round is marked as unanswered, so it does not restart the followers' election timers."""
    timing = PROFILES[profile]
    world = start_cluster(size, seed, timing)
    world.run(timing.ttl + timing.heartbeat * seed / 5)
    leader, term = leader_of(world), max(world.leaders)
    world.isolate(leader)
    world.run(1.8 * timing.heartbeat)
    world.heal()
    world.run(2 * timing.ttl)
    assert (leader_of(world), max(world.leaders)) == (leader, term)


def test_leader_without_quorum_steps_down_before_another_can_be_elected() -> None:
    world = start_cluster()
    old = leader_of(world)
    world.isolate(old)
    elapsed = world.run_until(lambda: world.leader() != old, 1.0)
    assert elapsed <= TIMING.leader_fallback * 1.02 + TIMING.heartbeat + SLACK_SECONDS


def test_frozen_leader_steps_down_immediately_after_thawing() -> None:
    world = start_cluster()
    old = leader_of(world)
    term = core_of(world, old).term
    world.freeze(old, 3.0)
    world.run(3.0)
    core = core_of(world, old)
    world.run(0.001)
    assert not (core.is_leader and core.term == term)


def test_partitioned_member_does_not_disrupt_leader_when_it_returns() -> None:
    world = start_cluster()
    leader = leader_of(world)
    core = core_of(world, leader)
    term = core.term
    world.isolate(followers(world)[0])
    world.run(5.0)
    world.heal()
    world.run(2.0)
    assert (world.leader(), core.term) == (leader, term)


def test_partial_partition_does_not_change_the_leader() -> None:
    world = start_cluster()
    leader = leader_of(world)
    a, b = followers(world)
    world.cuts |= {(leader, a), (a, leader)}
    world.run(5.0)
    assert world.leader() == leader
    assert write_latency(world, b) < 0.2


def test_voter_with_live_leader_refuses_pre_vote_and_vote() -> None:
    world = start_cluster()
    voter, other = followers(world)
    machine = world.machines[voter]
    core = machine.core
    assert core is not None
    now = machine.to_local(world.now)
    term = core.term
    pre_vote = pb.PreVote(attempt=1, last_index=10**6, last_term=10**6)
    core.receive(now, other, pb.Message(term=term, voting=True, pre_vote=pre_vote))
    responses = [out.message.pre_vote_answer for out in core.take_outgoing_messages()]
    assert [a.granted for a in responses] == [False]
    request = pb.VoteRequest(last_index=10**6, last_term=10**6)
    core.receive(now, other, pb.Message(term=term + 1, voting=True, vote_request=request))
    assert core.take_outgoing_messages() == []
    assert core.term == term


def test_vote_received_over_two_networks_counts_once() -> None:
    world = World(5, 1)
    machine = world.machines["n1"]
    world.start("n1")
    core = machine.core
    assert core is not None
    core.admission.become_voter()
    world._pump(machine)
    world.run(SLACK_SECONDS)
    for peer in core.members.peers:
        core.on_connected(machine.to_local(world.now), peer)
    core.become_candidate()
    vote = pb.Message(term=core.term, voting=True, vote=pb.Vote(silence=1.0))
    for _ in range(5):
        core.receive(machine.to_local(world.now), "n2", vote)
    assert not core.is_leader
    core.receive(machine.to_local(world.now), "n3", vote)
    assert core.is_leader


def test_leadership_transfer_does_not_wait_for_a_timeout() -> None:
    world = start_cluster()
    old = leader_of(world)
    core = core_of(world, old)
    core.transfer_leadership(world.machines[old].to_local(world.now))
    world._pump(world.machines[old])
    assert wait_for_new_leader(world, old, 1.0) < SLACK_SECONDS


# ---------------------------------------------------------------- Time since the last leader contact
def test_leadership_transfer_targets_one_follower_at_any_point_of_a_round(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Two targets would split the vote. This also holds while only one follower has answered the current round."""
    world, targets, transmit = start_cluster(), set[str](), World._transmit

    def record_targets(self: World, sender: str, out: OutgoingMessage) -> None:
        if out.message.WhichOneof("body") == "timeout_now":
            targets.add(out.peer)
        transmit(self, sender, out)

    monkeypatch.setattr(World, "_transmit", record_targets)
    for tenths in range(60):
        targets.clear()
        old, machine = leader_of(world), world.machines[leader_of(world)]
        core, term = core_of(world, old), core_of(world, old).term
        world.run(1.0)
        world.run(core.heartbeats.next_round_at - machine.to_local(world.now) + tenths / 10_000)
        core.transfer_leadership(machine.to_local(world.now))
        world._pump(machine)
        assert wait_for_new_leader(world, old, 1.0) < SLACK_SECONDS
        assert core_of(world, leader_of(world)).term == term + 1
        assert targets == {leader_of(world)}


@proves("row-36")
def test_new_leader_bounds_earlier_proofs_by_latest_voter_contact() -> None:
    """The candidate received nothing for a second, while the voter had contact with the old leader until it was
    isolated.
    """
    world = start_cluster()
    old = leader_of(world)
    candidate, voter = followers(world)
    world.cuts |= {(old, candidate), (voter, candidate)}
    world.run(1.0)
    last_contact = world.now
    world.isolate(old)
    world.cuts -= {(voter, candidate)}
    wait_for_new_leader(world, old, 2.0)
    since = world.silent_since[max(world.silent_since)]
    assert since >= last_contact - TIMING.heartbeat - SLACK_SECONDS


@proves("row-36")
def test_restarted_voter_reports_no_more_silence_than_its_uptime() -> None:
    world = start_cluster()
    for name in world.machines:
        world.crash(name, power=True)
    world.run(100.0)
    started = world.now
    world.start_all()
    world.run_until(lambda: world.leader() is not None, 2.0)
    assert world.silent_since[max(world.silent_since)] >= started - 1e-6


def test_former_leader_counts_its_own_last_round_as_leader_contact() -> None:
    world = start_cluster()
    old = leader_of(world)
    world.isolate(old)
    world.run(0.2)
    machine = world.machines[old]
    core = machine.core
    assert core is not None
    assert machine.to_local(world.now) - core.elections.last_ack <= TIMING.heartbeat * 1.02 + 1e-6


# ---------------------------------------------------------------- Disks
def test_slow_follower_disk_does_not_delay_writes() -> None:
    world = start_cluster()
    world.machines[followers(world)[0]].disk_delay = (1.0, 1.5)
    world.run(0.2)
    assert write_latency(world, leader_of(world)) < SLACK_SECONDS


@proves("L3", "row-33")
def test_hung_leader_disk_does_not_delay_writes_and_moves_leadership() -> None:
    world = start_cluster()
    old = leader_of(world)
    world.machines[old].disk_delay = (30.0, 30.0)
    assert write_latency(world, old) < SLACK_SECONDS
    assert wait_for_new_leader(world, old, 3.0) < TIMING.ttl + 2 * TIMING.heartbeat + SLACK_SECONDS
    moved_to = leader_of(world)
    world.run(5.0)
    assert world.leader() == moved_to
    assert write_latency(world, moved_to) < SLACK_SECONDS


def longest_proof_gap(world: World, seconds: float, *, writing: bool = True) -> float:
    """Run for ``seconds``, with or without writes, and return the longest time in which no member could grant a
    lease.
    """
    last, longest = world.now, 0.0
    for step in range(round(seconds / 0.01)):
        world.run(0.01)
        if writing and step % 10 == 0 and (leader := world.leader()) is not None:
            world.write(leader)
        for machine in world.machines.values():
            proof = machine.core.leadership_proof() if machine.core is not None else None
            if proof is not None:
                last = max(last, machine.to_true(proof.t_q))
        longest = max(longest, world.now - last)
    return longest


@pytest.mark.parametrize("seed", range(1, 6))
def test_follower_with_two_second_syncs_causes_no_election_or_lease_loss(seed: int) -> None:
    world = start_cluster(seed=seed)
    leader, term = leader_of(world), core_of(world, leader_of(world)).term
    world.machines[followers(world)[0]].disk_delay = (2.0, 2.0)
    assert longest_proof_gap(world, 12.0) < TIMING.heartbeat + SLACK_SECONDS
    assert [core_of(world, name).term for name in world.machines] == [term] * 3
    assert leader_of(world) == leader


@pytest.mark.parametrize("seed", range(1, 6))
def test_leader_with_two_second_syncs_transfers_once_without_lease_loss(seed: int) -> None:
    world = start_cluster(seed=seed)
    old, term = leader_of(world), core_of(world, leader_of(world)).term
    world.machines[old].disk_delay = (2.0, 2.0)
    assert longest_proof_gap(world, 12.0) < TIMING.heartbeat + SLACK_SECONDS
    assert leader_of(world) != old
    assert [core_of(world, name).term for name in world.machines] == [term + 1] * 3


def count_heartbeat_responses(
    world: World, seconds: float, monkeypatch: pytest.MonkeyPatch
) -> tuple[int, Counter[str]]:
    """Run for ``seconds`` and return the number of rounds sent and the number of heartbeats that each follower
    answered.
    """
    leader, responses, transmit = core_of(world, leader_of(world)), Counter[str](), World._transmit
    before = leader.heartbeats.round

    def count_responses(self: World, sender: str, out: OutgoingMessage) -> None:
        responses[sender] += out.message.WhichOneof("body") == "heartbeat_answer"
        transmit(self, sender, out)

    with monkeypatch.context() as patched:
        patched.setattr(World, "_transmit", count_responses)
        world.run(seconds)
    return leader.heartbeats.round - before, +responses


@pytest.mark.parametrize("count", [3, 5])
def test_idle_followers_take_turns_answering_heartbeats(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    world = start_cluster(count)
    world.run(2.0)
    rounds, responses = count_heartbeat_responses(world, 5.0, monkeypatch)
    # This includes rounds that go to all followers on both networks.
    assert rounds * TIMING.heartbeat > 3 * ALL_NETWORKS_SECONDS
    assert set(responses) == set(followers(world))
    assert all(rounds / 2 <= answered < 0.75 * rounds for answered in responses.values())
    assert longest_proof_gap(world, 5.0, writing=False) < TIMING.heartbeat + SLACK_SECONDS


@pytest.mark.parametrize("timing", PROFILES.values(), ids=list(PROFILES))
def test_every_network_gets_a_heartbeat_before_its_path_times_out(
    timing: Timing, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A response returns on the network of its heartbeat. Later heartbeats may use another one, but not for long."""
    world, transmit = start_cluster(timing=timing), World._transmit
    sent: list[float] = []

    def record_heartbeats(self: World, sender: str, out: OutgoingMessage) -> None:
        if out.message.WhichOneof("body") == "heartbeat" and out.all_networks and out.peer == followers(world)[0]:
            sent.append(self.now)
        transmit(self, sender, out)

    monkeypatch.setattr(World, "_transmit", record_heartbeats)
    world.run(20.0)
    assert sent, "no heartbeat went over every network"
    assert (
        max(after - before for before, after in pairwise([world.now - 20.0, *sent, world.now])) < PATH_TIMEOUT_SECONDS
    )


@pytest.mark.parametrize("writing", [True, False])
@pytest.mark.parametrize("seed", range(1, 6))
def test_follower_death_costs_one_round_and_survivor_answers_all_rounds(
    seed: int, *, writing: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = start_cluster(seed=seed)
    world.run(2.0)
    dead, survivor = followers(world)
    world.crash(dead, power=True)
    assert longest_proof_gap(world, 2.0, writing=writing) < 2 * TIMING.heartbeat + SLACK_SECONDS
    rounds, responses = count_heartbeat_responses(world, 3.0, monkeypatch)
    assert responses[survivor] >= rounds - 1
    world.start(dead)
    world.run(1.0)
    rounds, responses = count_heartbeat_responses(world, 5.0, monkeypatch)
    assert responses[survivor] < 0.75 * rounds, "by turns again"


def test_heartbeats_are_answered_while_the_disk_hangs() -> None:
    world = start_cluster()
    leader = leader_of(world)
    for name in followers(world):
        world.machines[name].disk_delay = (3.0, 3.0)
    assert world.write(leader) is not None
    world.run(2.5)
    proof = core_of(world, leader).leadership_proof()
    assert proof is not None
    assert world.machines[leader].to_local(world.now) - proof.t_q < TIMING.heartbeat + SLACK_SECONDS


@proves("S2")
def test_write_is_not_acknowledged_before_it_is_durable_on_a_majority() -> None:
    world = start_cluster()
    for machine in world.machines.values():
        machine.disk_delay = (0.5, 0.5)
    assert write_latency(world, leader_of(world), 3.0) >= 0.5


@proves("S2")
def test_write_that_only_the_leader_has_stored_is_not_acknowledged() -> None:
    world = start_cluster()
    for name in followers(world):
        world.machines[name].disk_delay = (0.5, 0.5)
    assert write_latency(world, leader_of(world), 3.0) >= 0.5


# ---------------------------------------------------------------- Replication
@pytest.mark.parametrize("seed", range(10))
def test_leader_killed_with_many_pending_batches_catches_up_within_a_second(seed: int) -> None:
    """In PySyncObj's own core, one of the two responses to such batches keeps undoing the other."""
    world = start_cluster(seed=seed)
    old = leader_of(world)
    machine = world.machines[old]
    core = machine.core
    assert core is not None
    world.isolate(old)
    for _ in range(40):
        core.propose(machine.to_local(world.now), b"lost " + b"x" * 10_000, lambda _: None)
    world._pump(machine)
    world.run(0.05)
    world.crash(old, power=False)
    wait_for_new_leader(world, old, 2.0)
    for _ in range(40):
        world.write(leader_of(world))
    world.run(0.1)
    world.heal()
    world.start(old)
    index = max(world.acknowledged.values())
    assert world.run_until(lambda: world._applied(machine) >= index, 1.0) < 1.0


@proves("L3")
def test_snapshot_is_built_in_parts_without_blocking_other_work(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = start_cluster()
    machine = world.machines[leader_of(world)]
    core, recorder, produced = core_of(world, machine.name), machine.recorder, list[int]()
    assert recorder is not None

    def snapshot_parts() -> Iterator[bytes]:
        state = recorder.snapshot()
        for number in range(50):
            produced.append(number)
            yield b"" if number else state

    monkeypatch.setattr(recorder, "snapshot_parts", snapshot_parts)
    core.compactor.threshold_entries, start_index, steps = 1, core.applied_index, 0
    while not produced or core.next_deadline() <= machine.to_local(world.now):
        before, steps = len(produced), steps + 1
        assert steps < 100
        core.advance(machine.to_local(world.now))
        assert len(produced) - before <= core.compactor.parts_per_step
        core.compactor.threshold_entries = 10**6
        if steps == 2:
            write_latency(world, machine.name)
    assert len(produced) == 50
    snapshot = core.journal.snapshot
    assert snapshot is not None
    assert snapshot.index == start_index < core.applied_index, "of the state at its beginning"


def test_follower_behind_the_compacted_log_receives_a_snapshot() -> None:
    world = start_cluster()
    lagging = followers(world)[0]
    world.crash(lagging, power=False)
    for _ in range(300):
        world.write(leader_of(world))
        world.run(0.01)
    assert core_of(world, leader_of(world)).journal.first_index > 100
    world.start(lagging)
    index = max(world.acknowledged.values())
    assert world.run_until(lambda: world._applied(world.machines[lagging]) >= index, 2.0) < 1.0


def test_command_larger_than_a_batch_is_replicated() -> None:
    world = start_cluster()
    machine = world.machines[leader_of(world)]
    results: list[ApplyResult | ProposalFailure] = []
    assert machine.core is not None
    machine.core.propose(machine.to_local(world.now), b"big " + b"x" * 2_000_000, results.append)
    world._pump(machine)
    world.run(0.5)
    assert [type(r) for r in results] == [ApplyResult]
    assert len({m.core.applied_index for m in world.machines.values() if m.core}) == 1


def test_follower_acknowledges_proposal_after_applying_it() -> None:
    world = start_cluster()
    name = followers(world)[0]
    assert write_latency(world, name) < SLACK_SECONDS
    assert world._applied(world.machines[name]) >= max(world.acknowledged.values())


def test_lost_forwarded_proposal_is_retried_and_applied_once() -> None:
    world = start_cluster()
    leader, name = leader_of(world), followers(world)[0]
    for lost in ((name, leader), (leader, name)):  # First the request, then the response.
        world.cuts.add(lost)
        command = world.write(name)
        assert command is not None
        world.run(0.02)
        world.heal()
        world.run(1.5)
        assert command in world.acknowledged
        assert list(world.applied_commands.values()).count(command) == 1


def test_proposal_without_a_leader_is_rejected() -> None:
    world = World(3, 1)
    world.start("n1")
    world.run(5.0)
    results: list[ApplyResult | ProposalFailure] = []
    machine = world.machines["n1"]
    assert machine.core is not None
    machine.core.propose(machine.to_local(world.now), b"x", results.append)
    assert results == [ProposalFailure.NOT_ACCEPTED]


def test_late_append_from_same_leader_truncates_nothing() -> None:
    world = start_cluster()
    leader, name = leader_of(world), followers(world)[0]
    machine = world.machines[name]
    core = machine.core
    assert core is not None
    write_latency(world, leader)
    world.run(0.2)
    last = core.journal.last_index
    prev = last - 1
    late = pb.Append(request=1, prev_index=prev, prev_term=core.journal.term_at(prev))
    core.receive(machine.to_local(world.now), leader, pb.Message(term=core.term, voting=True, append=late))
    assert core.journal.last_index == last


def test_reconnected_follower_learns_commit_index_without_another_write() -> None:
    world = start_cluster()
    leader, name = leader_of(world), followers(world)[0]
    core = core_of(world, name)
    assert world.write(leader) is not None
    last = core_of(world, leader).journal.last_index
    world.run_until(lambda: core.journal.last_index == last, SLACK_SECONDS)
    assert core.commit_index < last
    cut_from_leader(world, leader, name)
    world.heal()
    world.run(2 * TIMING.heartbeat)
    assert (core.leader, core.applied_index) == (leader, last)


def test_entry_received_before_losing_the_leader_is_acknowledged_afterwards() -> None:
    """The other follower's disk hangs, so the write depends on this follower."""
    world = start_cluster()
    leader, (name, other) = leader_of(world), followers(world)
    world.machines[other].disk_delay = (30.0, 30.0)
    world.machines[name].disk_delay = (0.2, 0.2)
    command = world.write(leader)
    last = core_of(world, leader).journal.last_index
    world.run_until(lambda: core_of(world, name).journal.last_index == last, SLACK_SECONDS)
    cut_from_leader(world, leader, name)
    world.heal()
    world.run(2 * TIMING.heartbeat)
    assert world.leader() == leader
    assert command in world.acknowledged


def cut_from_leader(world: World, leader: str, name: str) -> None:
    """Cut the follower off until it gives up on its leader, which the other members keep in office."""
    world.cuts |= {(leader, name), (name, leader)}
    world.run_until(lambda: core_of(world, name).leader is None, TIMING.election_max * 1.1)


# ---------------------------------------------------------------- Reads
def request_confirmation(world: World, name: str) -> list[bool]:
    """Ask a member to confirm its leadership. The result is appended to the returned list."""
    responses: list[bool] = []
    machine = world.machines[name]
    core_of(world, name).confirm_leadership(machine.to_local(world.now), responses.append)
    world._pump(machine)
    return responses


def test_leader_confirms_a_read_within_one_round() -> None:
    world = start_cluster()
    responses = request_confirmation(world, leader_of(world))
    assert world.run_until(lambda: responses == [True], 1.0) < SLACK_SECONDS


def test_follower_does_not_confirm_a_read() -> None:
    world = start_cluster()
    assert request_confirmation(world, followers(world)[0]) == [False]


@pytest.mark.parametrize("seed", range(10))
def test_deposed_leader_does_not_confirm_a_read(seed: int) -> None:
    """A transfer does not wait for the old leader's timeout, so it still considers itself leader while the new one
    writes.
    """
    world = start_cluster(seed=seed)
    old = leader_of(world)
    a, b = followers(world)
    machine = world.machines[old]
    core_of(world, old).transfer_leadership(machine.to_local(world.now))
    world._pump(machine)
    world.cuts |= {(a, old), (b, old)}  # It receives nothing more, but its own messages arrive.
    world.run_until(
        lambda: any(core_of(world, n).is_leader and core_of(world, n).leadership_proof() for n in (a, b)), 1.0
    )
    new = next(n for n in (a, b) if core_of(world, n).is_leader)
    assert write_latency(world, new) < SLACK_SECONDS
    assert core_of(world, old).leadership_proof() is not None, "the old leader must still believe in itself here"
    responses = request_confirmation(world, old)
    world.run(3.0)
    assert responses == [False]


def test_pending_reads_share_a_round() -> None:
    world = start_cluster()
    leader = leader_of(world)
    core = core_of(world, leader)
    machine = world.machines[leader]
    before = core.heartbeats.round
    responses: list[bool] = []
    for _ in range(100):
        core.confirm_leadership(machine.to_local(world.now), responses.append)
    world._pump(machine)
    world.run_until(lambda: len(responses) == 100, 1.0)
    assert all(responses)
    assert core.heartbeats.round - before <= 2


# ---------------------------------------------------------------- Voter admission
def test_single_member_of_three_never_leads_at_first_start() -> None:
    world = World(3, 1)
    world.start("n1")
    world.run(20.0)
    core = core_of(world, "n1")
    assert (core.role, core.term) == ("NonVoting", 0)
    assert missing_voters(world, "n1") == ("n2", "n3")
    assert core.non_voting_reason() == english("raft.first_election", names="n2, n3")


def test_first_election_waits_for_all_voters_and_names_the_missing_one() -> None:
    world = World(3, 1)
    world.start("n1")
    world.start("n2")
    world.run(20.0)
    assert world.leader() is None
    assert [missing_voters(world, n) for n in ("n1", "n2")] == [("n3",), ("n3",)]
    world.start("n3")
    assert world.run_until(lambda: world.leader() is not None, 5.0) < TIMING.election_max + 0.1 + SLACK_SECONDS
    assert missing_voters(world, "n1") == ()


def test_restart_needs_only_a_majority() -> None:
    world = start_cluster()
    for name in world.machines:
        world.crash(name, power=True)
    world.start("n1")
    world.start("n2")
    assert world.run_until(lambda: world.leader() is not None, 5.0) < TIMING.election_max + SLACK_SECONDS


def test_two_members_with_empty_disks_do_not_bootstrap_without_the_third() -> None:
    """Only the third member has the acknowledged writes."""
    world = start_cluster()
    leader = leader_of(world)
    wiped, never_started = followers(world)
    for name in (leader, wiped, never_started):
        world.crash(name, power=True, wipe=name != leader)
    world.start(wiped)
    world.start(never_started)
    world.run(20.0)
    assert world.leader() is None
    assert missing_voters(world, wiped) == (leader,)


def test_first_election_is_immediate_when_all_members_start_together() -> None:
    world = World(3, 1)
    world.start_all()
    assert world.run_until(lambda: world.leader() is not None, 5.0) < TIMING.election_max + SLACK_SECONDS


@proves("S2", "row-39")
def test_wiped_voter_does_not_vote_while_another_is_down() -> None:
    """Otherwise the two running members would elect one of themselves and lose the entries of the third (row 39)."""
    world = start_cluster()
    leader = leader_of(world)
    wiped, stale = followers(world)
    world.isolate(stale)
    # Only the leader and the member that will be wiped have this write.
    assert write_latency(world, leader) < SLACK_SECONDS
    world.crash(leader, power=True)
    world.crash(wiped, power=True, wipe=True)
    world.heal()
    world.start(wiped)
    world.run(20.0)
    assert world.leader() is None
    core = core_of(world, wiped)
    assert core.role == "NonVoting"
    world.settle()


def test_wiped_voter_votes_again_once_admitted() -> None:
    world = start_cluster()
    wiped = followers(world)[0]
    world.crash(wiped, power=True, wipe=True)
    world.start(wiped)
    core = core_of(world, wiped)
    assert not core.is_voting
    assert world.run_until(lambda: core.is_voting, 3.0) < 1.0
    world.crash(wiped, power=True)
    world.start(wiped)
    restarted = core_of(world, wiped)
    assert restarted.is_voting


@proves("S2")
def test_member_with_corrupt_journal_requests_admission() -> None:
    world = start_cluster()
    name = followers(world)[0]
    world.crash(name, power=True)
    world.machines[name].disk.corrupt("journal", 30)
    world.start(name)
    core = core_of(world, name)
    assert has_message(core.non_voting_reason(), "raft_journal.damaged")
    assert world.run_until(lambda: core.is_voting, 3.0) < 1.0


# ---------------------------------------------------------------- Bounds
@proves("bounds")
def test_leader_limits_uncommitted_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the memory of a leader without followers would grow for as long as clients write."""
    monkeypatch.setattr("hasys.store.raft.leader.MAX_UNCOMMITTED_BYTES", 10_000)
    world = start_cluster()
    leader = leader_of(world)
    core, now = core_of(world, leader), world.machines[leader].to_local(world.now)
    responses: list[ApplyResult | ProposalFailure] = []
    for _ in range(30):
        core.propose(now, bytes(1000), responses.append)
    assert responses == [ProposalFailure.NOT_ACCEPTED] * 21, "nine with their headers fit"
    assert write_latency(world, leader) < SLACK_SECONDS, "once they are committed there is room again"


def test_rebooted_member_does_not_reuse_proposal_numbers() -> None:
    """The monotonic clock restarts with the machine.

    A leader that mistook a new proposal for a retry of an old one would return the result of another command.
    """
    world = World(3, 1)
    world.start_all()
    world.run_until(lambda: world.leader() is not None, 10)
    leader = world.leader()
    name = next(n for n in world.machines if n != leader)
    machine = world.machines[name]
    assert machine.core is not None
    started_at = machine.core.admission.started_at
    world.write(name)
    world.run(0.2)
    world.crash(name, power=True)
    world.run(0.1)
    machine.offset += started_at - machine.to_local(world.now)  # The store starts at the same uptime as before.
    world.start(name)
    world.run(0.5)
    assert world.leader() == leader
    command = world.write(name)
    world.run(1.0)  # The world asserts that the acknowledged command is the one that was written.
    assert command in world.acknowledged
