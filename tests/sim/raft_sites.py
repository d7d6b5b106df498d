"""A simulated Raft cluster with two sites."""

from hasys.config import Member
from tests.sim.raft_membership import MembershipWorld, commit_write, core_of, start_cluster

PRIMARY_SITE = ("n1", "n2", "n3")


def start_two_sites(seed: int, world_class: type[MembershipWorld] = MembershipWorld) -> MembershipWorld:
    """Return a cluster with three voters at the primary site, and n4 at the site busan replicating the log."""
    world = start_cluster(seed=seed, world_class=world_class)
    world.start("n4")
    world.change(lambda core, now: core.add_member(now, Member("n4", "Observer", (), site="busan", copies=True)))
    commit_write(world)
    return world


def awaited_members(world: MembershipWorld) -> tuple[str, ...]:
    """Return the members whose answer the leader is waiting for."""
    world.run_until(lambda: world.leader() is not None, 5.0)
    return core_of(world, str(world.leader())).competitors.awaited_members()
