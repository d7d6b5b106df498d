"""Run random histories of replicated directories with the real primary, receiver and in-sync set on disks that lose
power.
"""

import random
from stat import S_IFDIR, S_IFREG

import pytest

from hasys.config import ALONE_ALLOWED, TAKEOVER_POLICIES
from hasys.directories.protocol.changes import ROOT, Created, Linked
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord
from hasys.directories.protocol.messages import Listing, ListingReply, ListingStep, PutObject, ToReceiver
from hasys.directories.protocol.resync_object_location_tracker import ObjectLocations
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.resync_sender import ResyncSender
from tests.proofs import proves
from tests.sim.directories.filesystem import Disk, FakeObjectStore
from tests.sim.directories.history import Violation
from tests.sim.directories.mutations import (
    MUTATIONS,
    SCRIPTED_MUTATIONS,
    SEEDS,
    TAKEOVER_MUTATIONS,
    take_over_on_same_timeline,
)
from tests.sim.directories.world import World, override_constants, run_simulation
from tests.sim.seeds import seed_range


@proves("D2")
@pytest.mark.parametrize("first", range(3))
def test_confirmed_writes_survive_and_all_replicas_converge(first: int) -> None:
    confirmed = sum(run_simulation(3 * seed + first).history.confirmations for seed in seed_range(10))
    assert confirmed > 300


def test_overriding_an_unknown_constant_raises() -> None:
    with pytest.raises(AttributeError, match="NO_SUCH_CONSTANT"):
        override_constants({"NO_SUCH_CONSTANT": 1})


def test_hard_link_stays_one_file_when_full_disk_refuses_its_new_directory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert not _is_recreated_before_a_search()
    monkeypatch.setattr(ObjectLocations, "reset_hard_links", lambda _: None)
    assert _is_recreated_before_a_search()


def _is_recreated_before_a_search() -> bool:
    """Run the first round of a resync in which the replica cannot create the directory with a file's second name.

    Return whether the second round allows the replica to create the file. The replica may still have the file under an
    old name, so creating it again could split it into two files.
    """
    objects, sent = FakeObjectStore(Disk(random.Random(1)), lambda _, callback: callback()), list[ToReceiver]()
    directory, file, newest = b"1" * 16, b"2" * 16, b"9" * 16
    objects.apply(Created(ROOT, b"directory", directory, S_IFDIR | 0o755, 0, 0, 1))
    objects.apply(Created(ROOT, b"first", file, S_IFREG | 0o644, 0, 0, 1))
    objects.apply(Linked(file, directory, b"second"))
    resync = ResyncSender(objects, sent.append, set(), Checkpoint(b"list", newest), [IntentRecord(ROOT)], newest)
    answered = 0
    for _ in range(100):
        resync.step()
        requests = [message for message in sent if isinstance(message, Listing)]
        for request in requests[answered:]:
            if request.step == ListingStep.CLEAR and answered:
                return any(
                    isinstance(sent_message, PutObject) and sent_message.state.id == file and sent_message.may_create
                    for sent_message in sent
                )
            if request.directory == directory:
                resync.on_apply_failed([IntentRecord(directory, extent_count=ALL_EXTENTS)], "no space left")
            resync.on_reply(
                ListingReply(request.directory, (b"directory", b"first") if request.directory == ROOT else (), ())
            )
            answered += 1
    raise AssertionError("the second round did not begin")


def test_replicas_restored_from_same_backup_converge() -> None:
    def restore(world: World) -> None:
        for node in world.nodes.values():
            node.disk.restore_backup(is_original=node.name == "n1")

    confirmed = sum(run_simulation(seed, 20, prepare=restore).history.confirmations for seed in seed_range(5))
    assert confirmed > 100


@proves("D2", "arbiter-10", "alone-1")
@pytest.mark.parametrize("policy", TAKEOVER_POLICIES)
def test_takeover_without_quorum_loses_nothing_or_backs_it_up(policy: str) -> None:
    confirmed = sum(run_simulation(seed, node_count=2, policy=policy).history.confirmations for seed in seed_range(5))
    assert confirmed > 150


def test_writes_are_preserved_when_both_nodes_wrote_on_one_timeline() -> None:
    """A change of the simulation changes the history of each seed, so the test searches for one that needs the rule."""
    *_, without_rule = TAKEOVER_MUTATIONS["a node that wrote alone leaves the timeline"]
    with without_rule():
        needs_rule = next(seed for seed in range(10, 110) if _has_violation(seed, ALONE_ALLOWED))
    with take_over_on_same_timeline():
        assert not any(_has_violation(seed, ALONE_ALLOWED) for seed in (needs_rule, *range(11, 15)))


@pytest.mark.parametrize("rule", TAKEOVER_MUTATIONS)
def test_takeover_mutation_is_detected(rule: str) -> None:
    policy, first_seed, mutation = TAKEOVER_MUTATIONS[rule]
    with mutation():
        assert any(_has_violation(seed, policy) for seed in range(first_seed, first_seed + 100))


@pytest.mark.deep
@pytest.mark.parametrize("rule", sorted(MUTATIONS.keys() - SCRIPTED_MUTATIONS))
def test_mutation_is_detected(rule: str) -> None:
    first_seed = SEEDS.get(rule, 0)
    with MUTATIONS[rule]():
        assert any(_has_violation(seed) for seed in range(first_seed, first_seed + 100))


def _has_violation(seed: int, policy: str = "") -> bool:
    try:
        run_simulation(seed, node_count=2 if policy else 0, policy=policy)
    except Violation:
        return True
    return False
