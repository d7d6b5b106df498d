"""Test that a group with replicated directories goes only to in-sync replicas.

A rebooted replica is used only when no in-sync replica is reachable.
"""

from dataclasses import replace

import pytest

from hasys.api.schema.kinds import Ref
from hasys.conversion.placement_input import group_of
from hasys.model.cluster_view import (
    Candidate,
    DirectoryReplica,
    Group,
    GroupObservation,
    Operation,
    OperationType,
)
from hasys.model.in_sync_set import (
    SITE_GENERATION_STEP,
    SURVIVOR_GENERATION_STEP,
    CopySet,
    Drop,
    ReplicaMetadata,
    apply_change_without_store,
)
from hasys.model.placement_records import Assignment, GroupRecord, Phase
from hasys.model.timing import PROFILES
from hasys.placement import directory_replica_eligibility, what_if
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english, has_message
from tests.support.placement.builders import with_changes
from tests.support.placement.decisions import DecisionSummary, decide
from tests.support.placement.directories import BOOT, IN_SYNC_SET, INCARNATIONS, NOW, decide_for, make_group, make_view


@proves("D6")
def test_d6_failover_goes_only_to_in_sync_replica() -> None:
    assert decide_for(make_group(), unreachable="n1").groups["shop"].assignment.node == "n2"
    lagging = make_group(CopySet({"n1": INCARNATIONS["n1"]}, "n1", 1, 2, 4, "line"))
    reason = english("placement.directories_in_sync_only_on", names="n1")
    assert decide_for(lagging, unreachable="n1").groups["shop"].assignment.node != "n2"
    assert directory_replica_eligibility.find_obstacle("n2", lagging, make_view(lagging)) == reason


def test_uncleanly_closed_replica_is_permitted_after_waiting_for_in_sync_ones() -> None:
    rebooted = make_group(reports={"n1": DirectoryReplica(INCARNATIONS["n1"]), "n2": DirectoryReplica(f"{BOOT}.9")})
    assert has_message(
        directory_replica_eligibility.find_obstacle("n2", rebooted, make_view(rebooted)),
        "placement.directory_replica_unsynced",
    )
    assert not decide_for(rebooted).groups["shop"].directories.permitted, "n1 is in sync and reachable"
    bound = PROFILES["default"].failover_bound
    early = decide_for(rebooted, unreachable="n1", since=NOW - bound * 0.9)
    assert not early.groups["shop"].directories.permitted
    late = decide_for(rebooted, unreachable="n1").groups["shop"].directories
    assert (late.permitted, late.lossy) == ("n2", True)


BEFORE_REBOOT = replace(IN_SYNC_SET, members={"n1": "earlier.1", "n2": INCARNATIONS["n2"]})
INTACT = ReplicaMetadata(copies=BEFORE_REBOOT, line=IN_SYNC_SET.line)


def after_site_shutdown(copies=BEFORE_REBOOT, notes=INTACT, assigned="", site="busan") -> DecisionSummary:
    """Return the decision after n1, the last primary, has rebooted.

    The node n2 received the final batch and never takes over automatically.
    """
    group = make_group(
        reports={"n1": DirectoryReplica(f"{BOOT}.9", notes), "n2": DirectoryReplica(INCARNATIONS["n2"])},
        candidates=(Candidate("n1", 100), Candidate("n2", 50, takeover=False)),
        record=GroupRecord(Assignment(assigned, 2, last_node="n1"), directories=copies),
    )
    view = make_view(group)
    return decide(replace(view, nodes={**view.nodes, "n2": replace(view.nodes["n2"], site=site)}), NOW)


@pytest.mark.parametrize("notes", [INTACT, replace(INTACT, line="")], ids=["untouched", "disk checked"])
def test_last_primary_starts_automatically_after_planned_site_shutdown(notes: ReplicaMetadata) -> None:
    decision = after_site_shutdown(notes=notes)
    in_sync_set = decision.groups["shop"].directories
    assert (in_sync_set.permitted, in_sync_set.lossy) == ("n1", True), "n2 must quarantine whatever n1 lacks"
    assert "CommitsGivenUp" not in [event.reason for event in decision.events]


@pytest.mark.parametrize(
    "difference",
    [
        pytest.param({"notes": None}, id="new disk"),
        pytest.param({"notes": replace(INTACT, line="other")}, id="other timeline"),
        pytest.param({"notes": replace(INTACT, joining=True)}, id="unfinished resync"),
        pytest.param({"notes": replace(INTACT, copies=replace(BEFORE_REBOOT, begun=1))}, id="old snapshot"),
        pytest.param(
            {"notes": replace(INTACT, copies=replace(IN_SYNC_SET, members={"n1": "earlier.1"}))}, id="late snapshot"
        ),
        pytest.param({"copies": IN_SYNC_SET}, id="disk error without a reboot"),
        pytest.param({"copies": replace(BEFORE_REBOOT, writer="n2")}, id="the other site wrote last"),
        pytest.param({"assigned": "n1"}, id="crash"),
        pytest.param({"site": ""}, id="complete replica at the same site"),
    ],
)
def test_user_must_choose_between_last_primary_and_complete_replica_otherwise(difference) -> None:
    assert not any(record.directories.permitted for record in after_site_shutdown(**difference).groups.values())


def test_replica_that_continued_alone_is_recognized_by_its_metadata() -> None:
    alone = replace(IN_SYNC_SET, members={"n1": INCARNATIONS["n1"]}, generation=19)
    reports = {
        "n1": DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=alone)),
        "n2": DirectoryReplica(INCARNATIONS["n2"], ReplicaMetadata(copies=IN_SYNC_SET)),
    }
    in_sync_set = decide_for(make_group(reports=reports)).groups["shop"].directories
    assert (set(in_sync_set.members), in_sync_set.generation) == ({"n1"}, 20)


def test_no_replica_is_waited_for_after_all_nodes_lost_power() -> None:
    all_rebooted = make_group(reports={name: DirectoryReplica(f"{BOOT}.9") for name in INCARNATIONS})
    in_sync_set = decide_for(all_rebooted).groups["shop"].directories
    assert (in_sync_set.permitted, in_sync_set.lossy) == ("n1", False)


@pytest.mark.parametrize(
    ("other", "is_stopped", "begins_anew"),
    [
        (DirectoryReplica(f"{BOOT}.9"), True, True),
        (DirectoryReplica(f"{BOOT}.9"), False, False),
        (DirectoryReplica(f"{BOOT}.9", INTACT), True, False),
        (DirectoryReplica(""), True, False),
    ],
)
def test_stopped_group_begins_anew_only_if_no_node_has_a_replica(
    other: DirectoryReplica, is_stopped: bool, begins_anew: bool
) -> None:
    group = make_group(reports={"n2": other, "n1": DirectoryReplica(f"{BOOT}.8")}, first_copy="n1")
    group = replace(group, record=replace(group.record, assignment=replace(group.assignment, stopped=is_stopped)))
    stored = decide_for(group).groups.get("shop", group.record).directories
    assert (stored.members == {"n1": ""}) == begins_anew
    assert decide_for(replace(group, first_copy="n2")).groups.get("shop", group.record).directories.members != {
        "n2": ""
    }


def test_initial_replica_is_the_one_with_files_or_the_operator_choice() -> None:
    empty, filled = DirectoryReplica(f"{BOOT}.1"), DirectoryReplica(f"{BOOT}.2", has_files=True)
    new = make_group(CopySet(), {"n1": empty, "n2": filled}, record=GroupRecord())
    assert decide_for(new).groups["shop"].directories.members == {"n2": ""}
    both_filled = replace(new, directory_replicas={"n1": filled, "n2": filled})
    assert has_message(
        directory_replica_eligibility.find_obstacle("n1", both_filled, make_view(both_filled)),
        "placement.directory_files_on_several_nodes",
    )
    assert decide_for(replace(both_filled, first_copy="n1")).groups["shop"].directories.members == {"n1": ""}
    unreported = replace(new, directory_replicas={"n2": filled})
    assert has_message(
        directory_replica_eligibility.find_obstacle("n2", unreported, make_view(unreported)),
        "placement.directory_reports_awaited",
        names="n1",
    )


def test_group_waiting_for_initial_replica_choice_becomes_and_stays_blocked() -> None:
    filled = {name: DirectoryReplica(incarnation, has_files=True) for name, incarnation in INCARNATIONS.items()}
    new = make_group(CopySet(), filled, record=GroupRecord(), seen=GroupObservation(phase_since=NOW - 1))
    assert decide_for(new).groups["shop"].phase is Phase.STOPPED, "its nodes have a moment to say what is there"
    late = decide_for(replace(new, seen=GroupObservation(phase_since=NOW - 11))).groups["shop"]
    assert late.phase is Phase.BLOCKED
    again = replace(new, record=late, seen=GroupObservation(phase_since=NOW - 1))
    assert decide_for(again).groups.get("shop", late).phase is Phase.BLOCKED


def test_forced_failover_to_lagging_replica_needs_accept_loss() -> None:
    lagging = make_group(CopySet({"n1": INCARNATIONS["n1"]}, "n1", 1, 2, 4, "line"))
    force = Operation("f", OperationType.FAILOVER, "shop", "n2")
    refused = decide_for(lagging, force, unreachable="n1")
    assert "--accept-loss" in refused.operations["f"].message
    forced = decide_for(lagging, replace(force, accept_loss=True), unreachable="n1").groups["shop"]
    assert (forced.assignment.node, forced.directories.members) == ("n2", {"n2": ""})


def test_forced_failover_to_inconsistent_replica_needs_second_flag() -> None:
    inconsistent = DirectoryReplica(INCARNATIONS["n2"], ReplicaMetadata(copies=IN_SYNC_SET, joining=True))
    lagging = make_group(
        CopySet({"n1": INCARNATIONS["n1"]}, "n1", 1, 2, 4, "line"),
        {"n1": DirectoryReplica(INCARNATIONS["n1"]), "n2": inconsistent},
    )
    force = Operation("f", OperationType.FAILOVER, "shop", "n2")
    lossy = replace(force, accept_loss=True)
    assert "--accept-loss" in decide_for(lagging, force, unreachable="n1").operations["f"].message
    assert "--accept-inconsistent" in decide_for(lagging, lossy, unreachable="n1").operations["f"].message
    view = make_view(lagging, unreachable="n1")
    assert [what_if.find_required_force_flag(operation, view) for operation in (force, lossy)] == [
        "acceptLoss",
        "acceptMixture",
    ]
    forced = decide_for(lagging, replace(lossy, accept_inconsistent=True), unreachable="n1").groups["shop"]
    assert (forced.assignment.node, forced.directories.members) == ("n2", {"n2": ""})


def test_replica_report_of_removed_node_is_ignored() -> None:
    members = {"n1": INCARNATIONS["n1"], "n2": INCARNATIONS["n2"], "n3": f"{BOOT}.3"}
    group = pb.Group(metadata=pb.Metadata(name="shop"), spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1")]))
    reports = {
        node: pb.CopyStatus(directory=pb.DirectoryCopy(life=incarnation)) for node, incarnation in members.items()
    }
    directory = pb.ReplicatedDirectory(status=pb.ResourceStatus(copies=reports))
    objects = {Ref("ReplicatedDirectory", "shop", "data"): pb.Object(replicated_directory=directory)}
    assert set(group_of(group, objects).directory_replicas) == {"n1"}


def test_new_group_is_not_blocked_immediately_after_another_was_deleted() -> None:
    """Epochs never repeat, so such a group starts with an epoch above zero."""
    new = make_group(CopySet(), {}, record=GroupRecord(Assignment(epoch=7)), seen=GroupObservation(phase_since=NOW - 1))
    assert decide_for(new).groups["shop"].phase is Phase.STOPPED


def test_running_node_gets_time_to_report_its_replica_after_blackout() -> None:
    booting = make_group(reports={"n1": DirectoryReplica("earlier-boot.1"), "n2": DirectoryReplica(f"{BOOT}.9")})

    def permitted(leads_for: float) -> str:
        record = decide(replace(make_view(booting), leader_since=NOW - leads_for), NOW).groups.get(
            "shop", booting.record
        )
        return record.directories.permitted

    assert permitted(directory_replica_eligibility.REPORT_GRACE_SECONDS - 1) == ""
    assert permitted(directory_replica_eligibility.REPORT_GRACE_SECONDS + 1) == "n2"


def test_replica_of_site_that_yielded_does_not_replace_in_sync_set() -> None:
    competing = replace(
        IN_SYNC_SET.force_primary("n2", generation_step=SITE_GENERATION_STEP),
        writer="n2",
        begun=SITE_GENERATION_STEP,
        line="other",
    )
    alone = replace(IN_SYNC_SET, members={"n1": INCARNATIONS["n1"]})
    group = make_group(
        alone,
        {
            "n1": DirectoryReplica(INCARNATIONS["n1"], ReplicaMetadata(copies=alone)),
            "n2": DirectoryReplica(INCARNATIONS["n2"], ReplicaMetadata(copies=competing)),
        },
    )
    assert (
        decide(replace(make_view(group), met_later_site=True), NOW).groups.get("shop", group.record).directories
        == alone
    )
    restored = decide_for(group).groups["shop"].directories
    assert set(restored.members) == {"n2"}, "after a restore from an old backup, the newest replica counts"


@pytest.mark.parametrize("since", [0, 1, 300], ids=["earlier survivor", "without quorum", "both"])
def test_replica_that_a_survivor_left_behind_does_not_replace_in_sync_set(since: int) -> None:
    alone = replace(IN_SYNC_SET, members={"n1": INCARNATIONS["n1"]}, generation=100)
    begun = 300 + 2 * SURVIVOR_GENERATION_STEP  # It continued alone, and was then forced.
    abandoned = CopySet({"n2": INCARNATIONS["n2"]}, "n2", begun=begun, generation=begun + 100, line="other")
    replicas = {
        "n1": DirectoryReplica(INCARNATIONS["n1"], ReplicaMetadata(copies=alone)),
        "n2": DirectoryReplica(INCARNATIONS["n2"], ReplicaMetadata(copies=abandoned, since=since)),
    }
    group = make_group(alone, replicas)
    assert decide_for(group).groups.get("shop", group.record).directories == alone


WROTE_ALONE = ReplicaMetadata(
    copies=CopySet({"n2": "earlier.1"}, "n2", 2, 70, 140, "line"), since=IN_SYNC_SET.generation
)


@pytest.mark.parametrize(
    ("report", "must_wait"),
    [
        (DirectoryReplica("earlier.1", INTACT), True),
        (DirectoryReplica(f"{BOOT}.9", WROTE_ALONE), True),
        (DirectoryReplica(f"{BOOT}.9", INTACT), False),
        (DirectoryReplica(""), False),
    ],
    ids=["before-reboot", "wrote-alone", "current", "broken"],
)
def test_primary_of_two_nodes_waits_for_a_current_report_of_its_peer(report: DirectoryReplica, must_wait: bool) -> None:
    group = make_group(reports={"n1": DirectoryReplica(INCARNATIONS["n1"]), "n2": report})
    assert directory_replica_eligibility.may_peer_have_diverged("n1", group, make_view(group)) == must_wait


def test_group_moves_at_an_epoch_that_the_new_node_has_not_released() -> None:
    view = make_view(make_group(), unreachable="n1")
    n2 = replace(view.nodes["n2"], seen=replace(view.nodes["n2"].seen, released={"shop": 7}))
    assignment = decide(replace(view, nodes={**view.nodes, "n2": n2}), NOW).groups["shop"].assignment
    assert (assignment.node, assignment.epoch) == ("n2", 8)


def test_rebooted_replica_is_not_permitted_while_a_peer_that_wrote_alone_is_being_inspected() -> None:
    group = make_group(reports={"n1": DirectoryReplica(f"{BOOT}.8", INTACT), "n2": DirectoryReplica("", WROTE_ALONE)})
    stored = decide(replace(make_view(group), two_node_takeover=True), NOW).groups["shop"].directories
    assert (set(stored.members), stored.permitted) == ({"n2"}, "")


@pytest.mark.parametrize(
    ("report", "first_copy", "is_off", "code"),
    [
        ({"has_files": True}, "", True, ""),
        ({}, "n1", True, ""),
        ({}, "", True, "placement.directory_may_be_on_absent_node"),
        ({"has_files": True}, "n2", True, "placement.directory_reports_awaited"),
        ({"has_files": True}, "n1", False, "placement.directory_reports_awaited"),
        ({"has_files": True, "metadata": INTACT}, "n1", True, "placement.directory_reports_awaited"),
    ],
)
def test_new_directories_start_on_a_survivor(report, first_copy: str, is_off: bool, code: str) -> None:
    reports = {"n1": DirectoryReplica(INCARNATIONS["n1"], **report)}
    group = make_group(reports=reports, record=GroupRecord(), first_copy=first_copy)
    view = make_view(group)
    absent = replace(view.nodes["n2"], record=replace(view.nodes["n2"].record, fence_confirmed=is_off))
    view = replace(view, nodes={**view.nodes, "n2": absent}, is_only_voter=True)
    obstacle = directory_replica_eligibility.find_obstacle("n1", group, view)
    assert has_message(obstacle, code) if code else not obstacle


@pytest.mark.parametrize(("primary_on_n2", "needs"), [("n2", True), ("n1", False)])
def test_stopped_group_can_be_forced_onto_a_node_that_has_written_alone(primary_on_n2: str, needs: bool) -> None:
    stored = CopySet({"n1": INCARNATIONS["n1"]}, "n1", 1, 2, 4, "line")
    own = ReplicaMetadata(copies=CopySet({primary_on_n2: ""}, primary_on_n2, kept=True))
    group = make_group(
        reports={"n1": DirectoryReplica(INCARNATIONS["n1"]), "n2": DirectoryReplica(INCARNATIONS["n2"], own)},
        record=GroupRecord(Assignment("", 2, stopped=True), directories=stored),
    )
    forced = Operation(name="forced", type=OperationType.FAILOVER, group="shop", node="n2")
    assert bool(what_if.find_required_force_flag(forced, make_view(group))) == needs


@pytest.mark.parametrize(("changing", "expected"), [({"shop"}, "n1"), ({"other"}, "n2")])
def test_drain_does_not_move_a_group_that_is_gaining_data(changing: set[str], expected: str) -> None:
    view = replace(make_view(make_group(new_data_node="n1")), changing_groups=frozenset(changing))
    _, predictions = what_if.predict_operation(Operation("op", OperationType.DRAIN, node="n1"), view)
    assert predictions["shop"].node == expected


FINAL_NOTE = replace(BEFORE_REBOOT, members={"n1": "earlier.1"}, permitted="n1", kept=True)


def after_frozen_stop(note: CopySet = FINAL_NOTE, peer: CopySet = BEFORE_REBOOT, assigned: str = "n1") -> Group:
    """Return a group whose primary n1 has saved its state alone and rebooted, while n2 has stayed up."""
    reports = {
        "n1": DirectoryReplica(f"{BOOT}.9", replace(INTACT, copies=note)),
        "n2": DirectoryReplica(INCARNATIONS["n2"], replace(INTACT, copies=peer)),
    }
    return make_group(reports=reports, record=GroupRecord(Assignment(assigned, 1), directories=BEFORE_REBOOT))


def test_replica_with_the_saved_state_is_preferred_to_one_that_has_not_rebooted() -> None:
    group = after_frozen_stop()
    assert directory_replica_eligibility.is_choice_pending("n1", f"{BOOT}.9", group, make_view(group))
    record = decide_for(group).groups["shop"].directories
    assert (set(record.members), record.permitted, record.lossy) == ({"n1"}, "n1", False)


@pytest.mark.parametrize(
    ("difference", "unreachable"),
    [
        pytest.param({"note": replace(FINAL_NOTE, permitted="")}, "", id="interrupted stop"),
        pytest.param({"note": replace(FINAL_NOTE, begun=1)}, "", id="earlier stop"),
        pytest.param({"peer": replace(BEFORE_REBOOT, writer="n2", begun=67)}, "", id="n2 has run the group"),
        pytest.param({"assigned": "n2"}, "", id="n2 is starting it"),
        pytest.param({}, "n2", id="n2 may have run it"),
    ],
)
def test_saved_state_removes_no_other_replica_from_the_set_otherwise(difference, unreachable: str) -> None:
    group = after_frozen_stop(**difference)
    assert "n2" in decide_for(group, unreachable=unreachable).groups.get("shop", group.record).directories.members


@pytest.mark.parametrize(
    ("shutdown_boot_id", "is_off", "waits"),
    [("old", False, True), ("old", True, False), ("older", False, False), ("", False, False)],
    ids=["shutdown", "confirmed off", "earlier shutdown", "power cut"],
)
def test_standby_that_was_shut_down_waits_for_the_saved_state(shutdown_boot_id: str, is_off: bool, waits: bool) -> None:
    stored = replace(IN_SYNC_SET, members={"n1": "other.1", "n2": "old.2"})
    report = DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=stored), shutdown_boot_id=shutdown_boot_id)
    group = make_group(stored, reports={"n2": report})
    view = make_view(group, unreachable="n1")
    view = view.with_node(with_changes(view.nodes["n1"], fence_confirmed=is_off))
    early = replace(view, leader_since=NOW - directory_replica_eligibility.FINAL_WRITES_SECONDS + 1)
    record = decide(early, NOW).groups["shop"]
    assert record.directories.permitted == ("" if waits else "n2")
    assert has_message(record.reason, "placement.final_writes_awaited", node="n1") == waits

    (cause,) = (event.cause for event in decide(view, NOW).events if event.reason == "CommitsGivenUp")
    assert has_message(cause, "placement.final_writes_given_up", node="n1") == (shutdown_boot_id == "old")


@pytest.mark.parametrize("is_kept", [False, True], ids=["witness", "pair"])
@pytest.mark.parametrize(
    ("checkpoints", "permitted"),
    [(("0a", "0b"), "n2"), (("0b", "0a"), "n1"), (("0b", "0b"), "n1"), (("", "0b"), "n1")],
    ids=["primary reverted", "standby reverted", "equal", "unknown"],
)
def test_rebooted_replica_with_the_newest_checkpoint_is_permitted(
    checkpoints: tuple[str, str], permitted: str, is_kept: bool
) -> None:
    reports = {
        node: DirectoryReplica(f"{BOOT}.9", checkpoint=checkpoint)
        for node, checkpoint in zip(("n1", "n2"), checkpoints, strict=True)
    }
    group = make_group(replace(IN_SYNC_SET, kept=is_kept), reports=reports)
    assert decide_for(group).groups["shop"].directories.permitted == permitted


def test_replica_that_was_reverted_into_its_first_resync_is_not_permitted() -> None:
    reports = {
        "n1": DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=IN_SYNC_SET, line="line", joining=True)),
        "n2": DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=IN_SYNC_SET, line="line"), checkpoint="0a"),
    }
    assert decide_for(make_group(reports=reports)).groups["shop"].directories.permitted == "n2"


def make_rebooted_group(
    record: CopySet, counts: tuple[int, int], n2_life: str = f"{BOOT}.9", seen=IN_SYNC_SET
) -> Group:
    """Return a group whose replicas have the same checkpoint. ``seen`` is the set in the metadata of n1."""
    reports = {
        "n1": DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=seen, line="line"), counts={"n2": counts[0]}),
        "n2": DirectoryReplica(n2_life, ReplicaMetadata(copies=IN_SYNC_SET, line="line"), counts={"n1": counts[1]}),
    }
    return make_group(record, reports=reports)


@pytest.mark.parametrize("is_kept", [False, True], ids=["witness", "pair"])
@pytest.mark.parametrize(
    ("counts", "permitted"),
    [((7, 9), "n2"), ((9, 7), "n1"), ((7, 8), "n1"), ((0, 9), "n1")],
    ids=["primary reverted", "standby reverted", "power loss", "unknown"],
)
def test_rebooted_replica_whose_counter_is_behind_is_not_permitted(
    counts: tuple[int, int], permitted: str, is_kept: bool
) -> None:
    group = make_rebooted_group(replace(IN_SYNC_SET, kept=is_kept), counts)
    assert decide_for(group).groups["shop"].directories.permitted == permitted


ALONE = replace(IN_SYNC_SET, members={"n1": INCARNATIONS["n1"]}, generation=IN_SYNC_SET.generation + 1)


@pytest.mark.parametrize(
    "group",
    [make_rebooted_group(IN_SYNC_SET, (7, 9), n2_life=""), make_rebooted_group(ALONE, (7, 9))],
    ids=["still being inspected", "dropped after the snapshot"],
)
def test_reverted_replica_waits_for_a_newer_one_that_cannot_start(group: Group) -> None:
    obstacle = directory_replica_eligibility.find_obstacle("n1", group, make_view(group))
    assert has_message(obstacle, "directory_replica.reverted", node="n1", newer="n2")
    assert not decide_for(group).groups.get("shop", group.record).directories.permitted


def test_reverted_replica_that_has_served_alone_since_starts_again() -> None:
    assert decide_for(make_rebooted_group(ALONE, (7, 9), seen=ALONE)).groups["shop"].directories.permitted == "n1"


@pytest.mark.parametrize("has_takeovers", [False, True], ids=["safe", "gateway"])
def test_primary_that_has_continued_alone_is_not_passed_over_for_a_later_checkpoint(has_takeovers: bool) -> None:
    """The last checkpoint became durable only on the standby, which the primary then dropped without the store."""
    record = replace(IN_SYNC_SET, kept=True)
    alone = apply_change_without_store(record, Drop(("n2",)), "n1", record.epoch)
    reports = {
        "n1": DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=alone, since=record.generation), checkpoint="0a"),
        "n2": DirectoryReplica(f"{BOOT}.9", ReplicaMetadata(copies=record), checkpoint="0b"),
    }
    for permitted in ("", "n1"):
        view = replace(make_view(make_group(record, reports=reports)), two_node_takeover=has_takeovers)
        record = decide(view, NOW).groups["shop"].directories
        assert (list(record.members), record.permitted) == (["n1"], permitted)
