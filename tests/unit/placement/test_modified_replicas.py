"""Test that a replica that other programs modified is not promoted.

The replica metadata that a deleted group left behind must not overrule the user's choice.
"""

import re
from dataclasses import replace
from typing import Any

import pytest

from hasys.model.cluster_view import DirectoryReplica, Group, Operation, OperationType
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.model.placement_records import Assignment, GroupRecord
from hasys.placement import directory_replica_eligibility
from tests.support.messages import has_message, pattern
from tests.support.placement.directories import BOOT, IN_SYNC_SET, INCARNATIONS, decide_for, make_group, make_view

CLEAN = DirectoryReplica(f"{BOOT}.8", ReplicaMetadata(copies=IN_SYNC_SET, line="line"))
DOUBTFUL = DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=IN_SYNC_SET))
MODIFIED = DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=IN_SYNC_SET, modified=True))


def next_in_sync_set(group: Group) -> CopySet:
    return decide_for(group).groups["shop"].directories


@pytest.mark.parametrize(
    "in_sync_set", [IN_SYNC_SET, replace(IN_SYNC_SET, kept=True), replace(IN_SYNC_SET, permitted="n1")]
)
def test_unmodified_replica_is_promoted_instead_of_modified_last_primary(in_sync_set: CopySet) -> None:
    group = make_group(in_sync_set, {"n1": MODIFIED, "n2": CLEAN})
    assert has_message(
        directory_replica_eligibility.find_obstacle("n1", group, make_view(group)),
        "placement.directory_replica_modified",
    )
    assert (next_in_sync_set(group).permitted, next_in_sync_set(group).lossy) == ("n2", False)


def test_user_must_choose_when_every_replica_is_modified() -> None:
    reports = {"n1": MODIFIED, "n2": MODIFIED}
    assert not next_in_sync_set(make_group(IN_SYNC_SET, reports)).permitted
    chosen = make_group(IN_SYNC_SET.force_primary("n2"), reports)
    assert not directory_replica_eligibility.find_obstacle("n2", chosen, make_view(chosen))
    assert next_in_sync_set(chosen).permitted == "n2"


def test_stopped_group_can_be_forced_only_when_no_node_could_start_it() -> None:
    stopped = GroupRecord(Assignment("", 2, stopped=True), directories=IN_SYNC_SET)
    force = Operation("f", OperationType.FAILOVER, "shop", "n1", accept_loss=True)
    refused = decide_for(
        make_group(reports={"n1": MODIFIED, "n2": DirectoryReplica(INCARNATIONS["n2"])}, record=stopped), force
    )
    assert has_message(refused.operations["f"].message, "placement.group_is_stopped", group="shop")
    forced = decide_for(make_group(reports={"n1": MODIFIED, "n2": MODIFIED}, record=stopped), force).groups["shop"]
    assert forced.assignment.node == "n1"
    assert forced.directories.is_forced_by_user("n1")


def test_report_from_before_resync_is_ignored_once_replica_is_in_sync() -> None:
    group = make_group(
        IN_SYNC_SET,
        {"n1": DirectoryReplica(INCARNATIONS["n1"]), "n2": replace(MODIFIED, incarnation=INCARNATIONS["n2"])},
    )
    assert not directory_replica_eligibility.find_obstacle("n2", group, make_view(group))


def test_doubtful_replica_is_last_resort_and_starts_new_timeline() -> None:
    assert next_in_sync_set(make_group(IN_SYNC_SET, {"n1": DOUBTFUL, "n2": CLEAN})).permitted == "n2"
    last = next_in_sync_set(make_group(IN_SYNC_SET, {"n1": DOUBTFUL, "n2": MODIFIED}))
    assert (last.permitted, last.lossy) == ("n1", True)


def recreated_group(
    first: str, modified: str = "", in_sync_set: CopySet = IN_SYNC_SET, **metadata_changes: Any
) -> Group:
    """Return a new group that uses the directories of a deleted group."""
    metadata = ReplicaMetadata(copies=in_sync_set, **{"released": True, **metadata_changes})
    reports = {
        node: DirectoryReplica(f"{BOOT}.9", replace(metadata, modified=node in modified)) for node in INCARNATIONS
    }
    return make_group(reports=reports, record=GroupRecord(), first_copy=first)


@pytest.mark.parametrize(
    ("first", "modified", "members"),
    [("n2", "n2", ["n2"]), ("n2", "", ["n2"]), ("n2", "n1 n2", ["n2"]), ("", "n1", ["n1"]), ("", "", ["n1", "n2"])],
)
def test_recreated_group_starts_on_the_files_the_user_intends(first: str, modified: str, members: list[str]) -> None:
    formed = next_in_sync_set(recreated_group(first, modified))
    assert sorted(formed.members) == members
    assert formed.generation > IN_SYNC_SET.generation
    assert bool(formed.line) == (len(members) == 2), "a new line makes the other node quarantine its files"


@pytest.mark.parametrize(
    ("group", "reason"),
    [
        (recreated_group("", "n2"), pattern("in_sync_set.modified_after_deletion", names="n2")),
        (
            recreated_group("n2", in_sync_set=replace(IN_SYNC_SET, members={"n1": "x"})),
            pattern("in_sync_set.first_copy_outdated", names="n1"),
        ),
    ],
    ids=["modified after deletion", "first replica outdated"],
)
def test_recreated_group_waits_when_choice_of_replica_is_unclear(group: Group, reason: str) -> None:
    assert not next_in_sync_set(group).members
    assert re.search(reason, directory_replica_eligibility.find_obstacle("n1", group, make_view(group)))


def test_first_copy_is_ignored_when_only_store_was_lost() -> None:
    assert next_in_sync_set(recreated_group("n2", released=False, line="line")).members == IN_SYNC_SET.members
