"""Test that a restored group starts only from a replica that is proven to be the newest, or that a user chose."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import DatabaseReplica, DirectoryReplica, Group, Operation, OperationType
from hasys.model.database_replica_record import UNKNOWN_SYSTEM, DatabaseHistory, ReplicaRecord
from hasys.model.in_sync_set import CopySet, ReplicaMetadata, merge_offline_changes
from hasys.model.message_codes import ReasonKind
from hasys.model.placement_records import RECOVERY_JUMP, Assignment, GroupRecord, Phase
from tests.support.messages import has_message
from tests.support.placement.decisions import has_reason
from tests.support.placement.directories import BOOT, IN_SYNC_SET, INCARNATIONS, decide_for, make_group

RESTORED = Assignment(epoch=RECOVERY_JUMP + 4)
NO_DATA = DatabaseHistory()


def primary(timeline: int, *, by_hasys: bool = True, system: str = "7") -> DatabaseHistory:
    return DatabaseHistory(system, timeline, was_primary=True, was_promoted_by_hasys=by_hasys)


def standby(timeline: int) -> DatabaseHistory:
    return DatabaseHistory("7", timeline)


def database_group(system: str = "7", **histories: DatabaseHistory) -> Group:
    """Return a restored group with a database. It prefers n1."""
    replicas = {node: DatabaseReplica("Stopped", history=history) for node, history in histories.items()}
    record = GroupRecord(RESTORED, copies={"db": ReplicaRecord(system, line=2, number=102)})
    return make_group(reports={}, has_directories=False, record=record, replicas={"db": replicas})


def offered_command(node: str) -> str:
    return f"hasys failover shop --force --accept-loss --to {node}"


@pytest.mark.parametrize("system", ["7", UNKNOWN_SYSTEM])
@pytest.mark.parametrize(
    ("n1", "n2"),
    [
        (primary(2), primary(3)),  # n1 failed after the backup and never returned.
        (standby(3), primary(3)),
        (standby(2), primary(3)),
        (standby(3), primary(3, by_hasys=False)),  # The group was deleted.
    ],
)
def test_last_primary_is_chosen_although_another_node_is_preferred(
    system: str, n1: DatabaseHistory, n2: DatabaseHistory
) -> None:
    record = decide_for(database_group(system, n1=n1, n2=n2)).groups["shop"]
    assert (record.assignment.node, record.copies["db"].can_serve("n1")) == ("n2", False)
    assert record.copies["db"].known_system in ("", "7"), "the promotion compares it with the data"


@pytest.mark.parametrize(
    ("n1", "n2"),
    [
        (NO_DATA, primary(3)),  # n1 may have been the primary before it lost its disk.
        (primary(1, system="8"), standby(3)),  # The same, with a freshly installed PostgreSQL.
        (primary(2), standby(3)),  # The primary of timeline 3 is gone.
        (primary(2), primary(3, by_hasys=False)),  # Someone promoted a standby that may have been outdated.
    ],
)
def test_without_proof_the_group_is_blocked_and_the_best_replica_is_offered(
    n1: DatabaseHistory, n2: DatabaseHistory
) -> None:
    record = decide_for(database_group(n1=n1, n2=n2)).groups["shop"]
    assert (record.phase, record.assignment.node) == (Phase.BLOCKED, "")
    assert has_message(record.reason, "placement.restore_needs_choice", command=offered_command("n2"))
    assert has_reason(record, ReasonKind.REPLICA_CHOICE_NEEDED, "n2")


def test_database_waits_for_a_node_that_is_down() -> None:
    record = decide_for(database_group(n2=primary(3)), unreachable="n1").groups["shop"]
    assert (record.phase, record.assignment.node) == (Phase.BLOCKED, "")
    assert has_message(record.reason, "placement.restore_awaits_nodes", names="n1", command=offered_command("n2"))
    assert has_reason(record, ReasonKind.REPLICA_CHOICE_NEEDED)


def test_no_data_loss_is_suggested_while_a_ready_node_has_yet_to_report() -> None:
    record = decide_for(database_group(n1=primary(2))).groups["shop"]
    assert (record.assignment.node, "--accept-loss" in record.reason) == ("", False)


def test_directory_forced_without_a_node_is_not_superseded_when_that_node_returns() -> None:
    survivor = DirectoryReplica(INCARNATIONS["n2"], ReplicaMetadata(copies=IN_SYNC_SET, floor=3))
    group = make_group(reports={"n2": survivor}, record=GroupRecord(RESTORED, phase=Phase.BLOCKED))
    reason = decide_for(group, unreachable="n1").groups["shop"].reason
    assert has_message(reason, "placement.restore_awaits_nodes", names="n1", command=offered_command("n2"))

    failover = Operation("op", OperationType.FAILOVER, group="shop", node="n2", accept_loss=True)
    forced = decide_for(group, failover, unreachable="n1").groups["shop"].directories
    serving = replace(forced, members={"n2": INCARNATIONS["n2"]}, writer="n2", permitted="", begun=forced.generation)
    returning = ReplicaMetadata(copies=CopySet({"n1": "earlier"}, "n1", 1, 2, 500, "line"))
    assert forced.permitted == "n2"
    assert forced.generation > returning.copies.generation
    assert merge_offline_changes(serving, [returning]) is serving


def test_reinstalled_node_with_an_empty_directory_never_becomes_the_source() -> None:
    rebooted = DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=IN_SYNC_SET, line="line"))
    group = make_group(reports={"n1": DirectoryReplica(f"{BOOT}.8"), "n2": rebooted})
    assert decide_for(group).groups["shop"].directories.permitted == "n2"
    assert decide_for(group, unreachable="n2").groups["shop"].directories.permitted == ""
