"""Test feature levels, which keep all members' states equal during an upgrade.

Nothing is written to the log until every member understands it.
"""

import re
from collections.abc import Mapping

import pytest

from hasys.api.schema import max_supported_cluster_level
from hasys.api.schema.kinds import KINDS, wrap
from hasys.config import Member
from hasys.model import cluster_level
from hasys.store import cluster_and_node_object_updates, transaction
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests import ROOT
from tests.proofs import proves
from tests.support.store.builders import CommandLog, delay, group
from tests.support.store.controller_harness import MEMBERS, config

pytestmark = proves("row-26")

BASE_KINDS = {
    "Access", "Application", "Cluster", "Command", "ConfigFile", "Database", "Delay", "DnsName", "Event", "Fencing",
    "Group", "LoadBalancer", "Manager", "Monitor", "NetbiosName", "Node", "OcfResource", "Operation", "Pooler",
    "PostgreSQL", "ReplicatedDirectory", "ReplicatedVolume", "ScheduledJobs", "Share", "SharedDisk", "SystemdUnit",
    "VirtualIP",
}  # fmt: skip
BASE_OPERATIONS = {
    "Cancel", "Drain", "EndMaintenance", "Failover", "Fence", "FenceConfirm", "Pause", "Resolve", "Restart",
    "RestartProcess", "Resume", "Retry", "Run", "Start", "StartMaintenance", "Stop", "Switchover", "Undrain",
    "Unspecified",
}  # fmt: skip
OPERATIONS = pb.OperationSpec.Type.DESCRIPTOR.values_by_name
ALL_UPGRADED = {member.name: max_supported_cluster_level.LEVEL for member in MEMBERS}


@pytest.fixture
def log() -> CommandLog:
    """Return the store of a cluster that the oldest supported release created."""
    store = CommandLog()
    store.must_put(
        wrap(
            pb.Cluster(
                metadata=pb.Metadata(name="demo"),
                spec={"profile": "default"},
                status={"level": cluster_level.BASE_LEVEL},
            )
        )
    )
    return store


def try_raise_level(log: CommandLog, levels: Mapping[str, int], stores: tuple[Member, ...] | None = None) -> bool:
    """Return whether the leader raises the cluster's level when the members report ``levels``."""
    command = cluster_and_node_object_updates.build_raise_level_command(config(), log.machine, stores, levels)
    if command is None:
        return False
    log.index += 1
    return store_pb2.Outcome.FromString(log.machine.apply(log.index, command.SerializeToString())).done


def test_only_kinds_and_operations_of_the_oldest_release_have_base_level() -> None:
    """Anything added later needs a higher level. hasys/model/cluster_level.py explains how to add one."""
    assert {kind for kind in KINDS if KINDS[kind].level == cluster_level.BASE_LEVEL} == BASE_KINDS, (
        "it needs a level of its own"
    )
    assert set(OPERATIONS) == BASE_OPERATIONS, "the leader must refuse it below a level of its own"


def test_no_level_is_skipped() -> None:
    needed = {number for number in vars(cluster_level).values() if type(number) is int}
    needed |= {kind.level for kind in KINDS.values()}
    assert sorted(needed) == list(range(cluster_level.BASE_LEVEL, max_supported_cluster_level.LEVEL + 1)), (
        "use the next free level; a feature that is not a kind also raises HIGHEST_FEATURE_LEVEL"
    )


def test_documentation_lists_features_of_each_level() -> None:
    page = (ROOT / "docs/reference/levels.md").read_text("utf-8")
    rows = {int(number): features for number, features in re.findall(r"^\| [^|]+ \| (\d+) \| (.*)\|$", page, re.M)}
    assert list(rows) == list(range(cluster_level.BASE_LEVEL, max_supported_cluster_level.LEVEL + 1))
    assert [
        kind for kind in KINDS if KINDS[kind].level > cluster_level.BASE_LEVEL and kind not in rows[KINDS[kind].level]
    ] == []


def test_latest_upgrade_note_names_the_highest_level() -> None:
    levels = re.findall(r"The cluster level rises to (\d+)", (ROOT / "CHANGELOG.md").read_text("utf-8"))
    assert int(levels[0]) == max_supported_cluster_level.LEVEL


def test_level_is_raised_once_when_last_member_reports_it(log: CommandLog) -> None:
    assert log.machine.cluster_level == cluster_level.BASE_LEVEL
    assert not try_raise_level(log, {})
    assert not try_raise_level(log, {**ALL_UPGRADED, "w": cluster_level.BASE_LEVEL})
    assert not try_raise_level(
        log, {name: member_level for name, member_level in ALL_UPGRADED.items() if name != "w"}
    ), "w is unreachable"
    assert try_raise_level(log, ALL_UPGRADED)
    assert log.machine.cluster_level == max_supported_cluster_level.LEVEL
    assert [o.event.reason for o in log.machine.list("Event")] == ["LevelRaised"]
    assert not try_raise_level(log, ALL_UPGRADED)
    assert not try_raise_level(log, {**ALL_UPGRADED, "w": cluster_level.BASE_LEVEL}), "it never falls"
    assert log.machine.cluster_level == max_supported_cluster_level.LEVEL


def test_level_depends_on_members_in_log_not_in_node_yaml(log: CommandLog) -> None:
    added = Member("n3", "Voter", ("10.0.0.4",))
    assert not try_raise_level(log, ALL_UPGRADED, (*MEMBERS, added))
    assert try_raise_level(log, {**ALL_UPGRADED, "n3": max_supported_cluster_level.LEVEL}, (*MEMBERS, added))


def test_new_cluster_starts_at_lowest_level_of_reachable_members() -> None:
    for levels, expected in (
        (ALL_UPGRADED, max_supported_cluster_level.LEVEL),
        ({**ALL_UPGRADED, "w": cluster_level.BASE_LEVEL}, cluster_level.BASE_LEVEL),
    ):
        machine = ClusterStateMachine()
        command = cluster_and_node_object_updates.build_object_sync_command(config(), machine, None, levels)
        assert command is not None
        machine.apply(1, command.SerializeToString())
        assert machine.cluster_level == expected


@pytest.mark.parametrize("stored", [0, cluster_level.BASE_LEVEL - 1])
def test_level_of_an_old_release_rises_although_members_are_absent(stored: int) -> None:
    """Otherwise a member could be downgraded to a release that cannot read what this one has written."""
    log = CommandLog()
    log.must_put(wrap(pb.Cluster(metadata={"name": "demo"}, status={"level": stored})))
    assert log.machine.cluster_level == cluster_level.BASE_LEVEL
    assert try_raise_level(log, {"n1": max_supported_cluster_level.LEVEL})
    assert log.machine.list("Cluster")[0].cluster.status.level == cluster_level.BASE_LEVEL


def test_old_log_replays_under_the_rules_of_its_level() -> None:
    log = CommandLog()
    log.must_put(wrap(pb.Cluster(metadata={"name": "demo"})), group())
    log.must_put(*(delay(f"d{number}") for number in range(transaction.MAX_GROUP_MEMBERS + 1)))
    assert try_raise_level(log, ALL_UPGRADED)
    assert log.put(delay("one-more")).code == "TooLarge"


def test_level_is_restored_from_snapshot(log: CommandLog) -> None:
    assert try_raise_level(log, ALL_UPGRADED)
    other = ClusterStateMachine()
    other.restore(log.index, log.machine.snapshot())
    assert other.cluster_level == max_supported_cluster_level.LEVEL
