"""Generate the plan of a history from its seed: a list of self-contained steps.

Each step undoes its own fault (a crashed member restarts, a partition heals). Any step can therefore be removed, which
is how a failing history is shrunk. The mix is biased toward rare situations: a power cut between a vote and its sync,
elections right after restarts, followers that lose contact with a leader shortly before it dies, and partial partitions
of five members.

The name of a step function is the kind of the step. Renaming one changes the sort order of the kinds, and with it the
plan of every seed.
"""

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import combinations

from hasys.config import Member as ClusterMember
from tests.sim.store.world import FAST_DISK_SECONDS, FAST_NETWORK_SECONDS, Member, StoreWorld

Numbers = tuple[float, ...]


@dataclass(frozen=True, slots=True)
class Step:
    """One fault or action. ``numbers`` are uniform in [0, 1), and each kind of step interprets them in its own way."""

    at: float
    kind: str
    target: str
    """``leader``, ``follower``, or an index into the list of members."""
    numbers: Numbers

    def __str__(self) -> str:
        return f"{self.at:7.3f} {self.kind} {self.target} {' '.join(f'{n:.2f}' for n in self.numbers)}"


@dataclass(frozen=True, slots=True)
class Plan:
    """The steps of a history, generated before it runs."""

    seed: int
    member_count: int
    seconds: float
    steps: tuple[Step, ...]


def _between(low: float, high: float, number: float) -> float:
    return low + (high - low) * number


def _pick(world: StoreWorld, number: float, *, but: str = "") -> str:
    names = [n for n in sorted(world.present) if n != but]
    return names[int(number * len(names))]


def resolve_target(world: StoreWorld, step: Step) -> Member:
    """Return the member that the step refers to at the time when it runs."""
    names = sorted(world.present)
    leading = [m.name for m in world.members() if m.core is not None and m.core.is_leader]
    if step.target == "leader" and leading:
        return world.machines[leading[-1]]
    if step.target == "follower":
        names = [n for n in names if n not in leading] or names
    position = int(step.target) if step.target.isdigit() else int(step.numbers[-1] * 97)
    return world.machines[names[position % len(names)]]


# ---------------------------------------------------------------------- Processes
def crash(world: StoreWorld, member: Member, n: Numbers) -> None:
    world.crash(member.name, power=n[0] < 0.7)
    world.restart_later(member.name, _between(0.001, 0.1, n[1]) if n[2] < 0.5 else _between(0.2, 4.0, n[1]))


def blackout(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Crash all members at once and restart them one after another."""
    power = n[0] < 0.8
    for name in sorted(world.present):
        world.crash(name, power=power)
    spread = (0.0, 0.05, 1.0)[int(n[1] * 3)]
    for other in world.members():
        world.restart_later(other.name, 0.01 + world.client_rng.uniform(0.0, spread))


def crash_twice(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Crash a process while its disk is slow, restart it, and cut the machine's power soon afterwards.

    The data that the new process found may have been only in the page cache.
    """
    name = member.name
    _slow_disk(world, member, 0.2, 1.0)
    for _ in range(4):
        world.workload.send(member, world.workload.random_mutation(member))
    crash_delay = _between(0.002, 0.05, n[0])

    def restart() -> None:
        world.crash(name, power=False)
        world.restart_later(name, 0.001)

    world.at(crash_delay, restart)
    world.at(crash_delay + _between(0.003, 0.15, n[1]), lambda: world.crash(name, power=True))
    world.at(crash_delay + 0.2 + n[2], lambda: world.start(name))


def trap(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Cut the power of the next member that sends a vote, a vote request or an acknowledgment, right after it has sent
    it.
    """
    kind = ("vote", "vote_request", "append_answer", "vote")[int(n[0] * 4)]
    for other in world.members():
        if n[1] < 0.7:
            _slow_disk(world, other, 0.02, 2.0)
    world.traps.append((kind, n[2] * 0.004))
    if "vote" in kind and n[1] < 0.8:
        depose(world, member, n)


def freeze(world: StoreWorld, member: Member, n: Numbers) -> None:
    world.freeze(member.name, _between(0.02, 1.5, n[0]))


def depose(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Suspend the leader for long enough to cause an election. A read is the first request that it sees afterwards."""
    leader = world.machines[world.leader() or member.name]
    seconds = _between(0.4, 1.2, n[0])
    world.freeze(leader.name, seconds)
    world.at(seconds, lambda: world.workload.read(leader))


def hand_over(world: StoreWorld, member: Member, n: Numbers) -> None:
    leader = world.leader()
    core = world.machines[leader].core if leader is not None else None
    if leader is not None and core is not None:
        core.transfer_leadership(world.machines[leader].to_local(world.now))


# ---------------------------------------------------------------------- Network
def _cut(world: StoreWorld, pairs: set[tuple[str, str]], seconds: float, label: str) -> None:
    world.log(f"{label}: {' '.join(f'{a}>{b}' for a, b in sorted(pairs))} cut for {seconds:.2f} s")
    world.cuts |= pairs
    world.at(seconds, lambda: world.cuts.difference_update(pairs))


def cut_one_way(world: StoreWorld, member: Member, n: Numbers) -> None:
    other = _pick(world, n[0], but=member.name)
    pairs = {(member.name, other)} | ({(other, member.name)} if n[1] < 0.5 else set())
    _cut(world, pairs, _between(0.1, 4.0, n[2]), "cut")


def isolate(world: StoreWorld, member: Member, n: Numbers) -> None:
    others = [o for o in world.machines if o != member.name]
    pairs = {(member.name, o) for o in others}
    if n[0] < 0.8:
        pairs |= {(o, member.name) for o in others}
    _cut(world, pairs, _between(0.2, 4.0, n[1]), "isolation")


def split(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Partition the members into two sides. Sometimes one member reaches both (a partial partition)."""
    names = sorted(world.present)
    side = {name for i, name in enumerate(names) if int(n[0] * 32) >> i & 1}
    bridge = {_pick(world, n[1])} if n[2] < 0.4 else set()
    pairs = {(a, b) for a in side - bridge for b in set(names) - side - bridge}
    _cut(world, pairs | {(b, a) for a, b in pairs}, _between(0.3, 3.0, n[3]), "partition")


def deaf_then_dead(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Stop one follower from receiving messages, and then kill the leader so that this follower takes part in the
    election.
    """
    leader = world.leader()
    if leader is None:
        return
    isolated = _pick(world, n[0], but=leader)
    others = {o for o in world.machines if o not in (leader, isolated)}
    wait = _between(0.15, 0.6, n[1])
    # Nearly stop the writes, or the isolated follower could not win.
    rate, world.workload.rate = world.workload.rate, 0.2
    _cut(world, {(leader, isolated)} | {(o, isolated) for o in others}, wait, "deaf")

    def kill_leader() -> None:
        world.workload.rate = rate
        if n[2] < 0.5 and world.machines[leader].core is not None:
            world.crash(leader, power=True)
            world.restart_later(leader, 1.0)
        else:
            _cut(world, {(leader, o) for o in world.machines} | {(o, leader) for o in world.machines}, 1.5, "its end")

    world.at(wait, kill_leader)


def bridge_dies(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Let the leader write while it reaches only one follower, and then kill it and restart it soon afterwards."""
    leader = world.leader()
    if leader is None:
        return
    only = _pick(world, n[0], but=leader)
    rest = {o for o in world.machines if o not in (leader, only)}
    _cut(world, {(leader, o) for o in rest} | {(o, leader) for o in rest}, 0.6, "one follower left")
    for _ in range(1 + int(n[1] * 4)):
        world.workload.send(world.machines[leader], world.workload.random_mutation(world.machines[leader]))

    def kill_leader() -> None:
        if world.machines[leader].core is not None:
            world.crash(leader, power=n[2] < 0.5)
            world.restart_later(leader, _between(0.02, 1.2, n[3]))

    world.at(_between(0.01, 0.35, n[2]), kill_leader)


def figure_8(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Reproduce figure 8 of the Raft paper.

    Two successive leaders write entries that no other member receives. The first one then leads again and continues
    with its old entries.
    """
    first = world.leader()
    if first is None or world.cuts:  # With other faults active, the sequence rarely completes.
        return
    return_time = world.now + 0.9
    _cut(world, _links_across(world, {first}), 0.9, "isolation")
    for _ in range(3 + int(n[0] * 6)):
        world.workload.send(world.machines[first], world.workload.random_mutation(world.machines[first]))

    def isolate_next_leader(attempts: int) -> None:
        """Drop the messages of the candidate that is about to win, and isolate it fully once the first leader is
        back.
        """
        voters = [m.core for m in world.members() if m.name != first and m.core is not None]
        names = [c.name for c in voters if c.raft.is_candidate and any(o is not c and o.term == c.term for o in voters)]
        if names:
            remaining = max(0.0, return_time - world.now) + 0.001
            _cut(world, {(names[0], o) for o in world.machines if o != names[0]}, remaining, "mute")
            world.at(remaining, lambda: _cut(world, _links_across(world, {names[0]}), 2.0, "isolation"))
        elif attempts:
            world.at(0.001, lambda: isolate_next_leader(attempts - 1))

    isolate_next_leader(900)


def _links_across(world: StoreWorld, side: set[str]) -> set[tuple[str, str]]:
    """Return all links, in both directions, between the members in ``side`` and the others."""
    pairs = {(a, b) for a in side for b in world.machines if b not in side}
    return pairs | {(b, a) for a, b in pairs}


def moves_at_election(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Isolate the leader together with the node that holds the group. The next leader moves the group immediately."""
    leader = world.machines[world.leader() or member.name]
    lost = {leader.name, world.workload.assigned_node(leader) or leader.name}
    _cut(world, _links_across(world, lost), 2.0, "isolation")

    def move_group(attempts: int) -> None:
        new = world.leader()
        if new is not None and new not in lost:
            for at in (0.0, 0.03, 0.06):
                world.at(at, lambda: world.workload.move(world.machines[new]))
        elif attempts:
            world.at(0.01, lambda: move_group(attempts - 1))

    move_group(200)


def late_answers(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Delay responses by about a second while leaders change, so that some reach a leader of a later term."""
    fraction, gap = _between(0.1, 0.6, n[0]), _between(0.3, 0.9, n[1])
    world.response_delay_probability = fraction
    world.log(f"{fraction:.0%} of the answers come late")

    def next_leader(remaining: int) -> None:
        leader = world.leader()
        if remaining == 0:
            world.response_delay_probability = 0.0
        elif leader is not None:
            others = [name for name in sorted(world.present) if name != leader]
            _cut(world, {(leader, o) for o in others} | {(o, leader) for o in others}, 0.5, "isolation")
        if remaining > 0:
            world.at(gap, lambda: next_leader(remaining - 1))

    next_leader(6)


def weather(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Make the network lose and delay messages for a while."""
    loss, delay = (
        (0.0, 0.0, 0.05, 0.3)[int(n[0] * 4)],
        (FAST_NETWORK_SECONDS, (0.001, 0.06), (0.01, 0.12))[int(n[1] * 3)],
    )
    late = (0.0, 0.01, 0.1)[int(n[2] * 3)]
    world.loss, world.delay, world.delay_probability = loss, delay, late
    world.log(f"weather: loss {loss}, delay {delay}, late {late}")

    def restore() -> None:
        if (world.loss, world.delay, world.delay_probability) == (loss, delay, late):
            world.loss, world.delay, world.delay_probability = 0.0, FAST_NETWORK_SECONDS, 0.0

    world.at(_between(0.5, 5.0, n[3]), restore)


def slow_link(world: StoreWorld, member: Member, n: Numbers) -> None:
    link = (member.name, _pick(world, n[0], but=member.name))
    world.slow_links[link] = _between(0.05, 1.5, n[1])
    world.log(f"{link[0]}>{link[1]} is slow: up to {world.slow_links[link]:.2f} s")

    def restore() -> None:
        world.slow_links.pop(link, None)

    world.at(_between(0.5, 4.0, n[2]), restore)


def late_grants(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Delay the grants to the node that holds the group, and then isolate that node and move the group."""
    leader = world.machines[world.leader() or member.name]
    holder = world.workload.assigned_node(leader)
    if holder in ("", leader.name):
        return
    link, max_delay = (leader.name, holder), _between(0.1, 0.8, n[0])
    world.slow_links[link] = max_delay
    world.log(f"grants from {leader.name} to {holder} come up to {max_delay:.2f} s late")

    def move_group() -> None:
        _cut(world, _links_across(world, {holder}), 2.5, "isolation")
        world.slow_links.pop(link, None)
        for at in (0.01, 0.2):
            world.at(at, lambda: world.workload.move(leader))

    world.at(_between(0.5, 1.5, n[1]), move_group)


def drop_line(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Break all connections between two members for a while."""
    world.drop_connections(member.name, _pick(world, n[0], but=member.name), _between(0.005, 1.0, n[1] ** 2))


# ---------------------------------------------------------------------- Disks
def _slow_disk(world: StoreWorld, member: Member, max_delay: float, seconds: float) -> None:
    member.disk_delay = slow = (max_delay / 10, max_delay)
    world.at(seconds, lambda: setattr(member, "disk_delay", FAST_DISK_SECONDS) if member.disk_delay == slow else None)


def slow_disk(world: StoreWorld, member: Member, n: Numbers) -> None:
    max_delay = (0.05, 0.2, 2.0)[int(n[0] * 3)]
    world.log(f"slow disk: {member.name} up to {max_delay} s")
    for other in world.members() if n[1] < 0.3 and max_delay < 1.0 else (member,):
        _slow_disk(world, other, max_delay, _between(0.5, 5.0, n[2]))


def disk_fails(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Make the next sync fail, or let the disk run out of space."""
    if n[0] < 0.5:
        member.disk.sync_fails = 1
    else:
        member.disk.full_after = int(n[1] * 2000)
    if n[2] < 0.5:
        name = member.name
        world.at(_between(0.01, 0.5, n[1]), lambda: crash(world, world.machines[name], (0.0, n[3], 0.0)))


def wipe(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Replace a member's disk. Only one is replaced at a time, because the cluster does not guarantee to survive
    two.
    """
    members = [world.machines[name] for name in world.membership()]
    for other in members:
        other.wiped = other.wiped and not world.is_voting(other)
    if world.leader() is not None and all(world.is_voting(o) and not o.wiped for o in members) and member in members:
        member.seed_members = world.membership()  # A reinstalled machine gets a current node.yaml.
        world.crash(member.name, power=True, wipe=True)
        world.restart_later(member.name, _between(0.01, 2.0, n[0]))


# ---------------------------------------------------------------------- Membership
def joins(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Add a machine with an empty disk to the cluster, first as a learner and then as a voter."""
    outside = [name for name in world.machines if name not in world.membership()]
    if world.leader() is None or not outside:
        return
    name = outside[int(n[0] * len(outside))]
    world.log(f"{name} joins")
    world.present.add(name)
    world.machines[name].seed_members = (*world.membership(), name)
    world.start(name)
    world.change_members(lambda core, now: core.add_member(now, ClusterMember(name, "Voter", ())))
    world.at(4.0, lambda: world.retire(name))


def leaves(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Remove a voter and power it off. At least three voters always remain."""
    leader = world.leader()
    core = world.machines[leader].core if leader is not None else None
    if core is None or len(core.voters) <= 3 or member.name == leader:
        return
    name = member.name
    world.log(f"{name} leaves")
    if world.change_members(lambda core, now: core.remove_member(now, name)):
        world.at(_between(0.05, 2.0, n[0]), lambda: world.retire(name))


def compact(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Take a snapshot now."""
    if member.core is not None and not world.is_frozen(member):
        world.snapshots += 1
        before = member.core.compactor.threshold_entries
        member.core.compactor.threshold_entries = 1
        world._pump(member)
        if member.core is not None:
            member.core.compactor.threshold_entries = before


# ---------------------------------------------------------------------- Workload
def load(world: StoreWorld, member: Member, n: Numbers) -> None:
    world.workload.rate = (0.5, 3.0, 6.0, 20.0)[int(n[0] * 4)]


def burst(world: StoreWorld, member: Member, n: Numbers) -> None:
    """Send many writes at once through one member."""
    for _ in range(5 + int(n[0] * 40)):
        world.workload.send(member, world.workload.random_mutation(member))


StepFunction = Callable[[StoreWorld, Member, Numbers], None]
STEP_KINDS: dict[str, tuple[StepFunction, int]] = {
    f.__name__: (f, weight)
    for f, weight in (
        (crash, 16), (blackout, 6), (crash_twice, 8), (trap, 12), (freeze, 6), (depose, 8), (hand_over, 4),
        (cut_one_way, 8), (isolate, 8), (split, 10), (deaf_then_dead, 8), (bridge_dies, 8), (weather, 8),
        (slow_link, 6), (drop_line, 5), (late_answers, 8), (late_grants, 6),
        (figure_8, 4), (moves_at_election, 4), (slow_disk, 8), (disk_fails, 5), (wipe, 3),
        (joins, 6), (leaves, 6), (compact, 8), (load, 8), (burst, 4),
    )
}  # fmt: skip


def generate_plan(seed: int, seconds: float = 60.0, only_kinds: tuple[str, ...] = ()) -> Plan:
    """Return the plan for ``seed``. If ``only_kinds`` is given, use only those kinds of step."""
    rng = random.Random(f"plan of {seed}")
    count = 3 if rng.random() < 0.6 else 5
    # Each history uses its own subset of the faults.
    kinds = sorted(rng.sample(sorted(STEP_KINDS), rng.choice((5, 9, len(STEP_KINDS)))))
    return Plan(seed, count, seconds, tuple(_generate_steps(rng, sorted(only_kinds) or kinds, count, seconds)))


def _generate_steps(rng: random.Random, kinds: list[str], count: int, seconds: float) -> Iterator[Step]:
    at = 0.5
    hectic = rng.random() < 0.6
    while at < seconds:
        (kind,) = rng.choices(kinds, [STEP_KINDS[k][1] for k in kinds])
        target = rng.choice(("leader", "leader", "follower", str(rng.randrange(count))))
        yield Step(at, kind, target, tuple(rng.random() for _ in range(4)))
        if rng.random() < 0.1:
            hectic = not hectic
        at += rng.uniform(0.01, 0.6) if hectic else rng.uniform(0.5, 4.0)


def shrink_candidates(steps: tuple[Step, ...]) -> Iterator[tuple[Step, ...]]:
    """Yield subsets of ``steps``: first without large chunks, then without single steps, and, if few are left, without
    pairs.
    """
    size = len(steps) // 2
    while size >= 1:
        for start in range(0, len(steps), size):
            yield steps[:start] + steps[start + size :]
        size //= 2
    if len(steps) <= 8:
        for a, b in combinations(range(len(steps)), 2):
            yield tuple(s for i, s in enumerate(steps) if i not in (a, b))
