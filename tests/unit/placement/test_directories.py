"""A group with replicated directories goes to whole copies alone, and to a rebooted one when no whole one is heard."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hasys.api.schema.kinds import Ref
from hasys.model.copyset import SITE, CopySet, Notes
from hasys.model.records import Assignment, GroupRecord, Phase
from hasys.model.timing import PROFILES
from hasys.model.view import Candidate, Copied, Group, GroupSeen, Operation, OperationType, View
from hasys.placement import directories, whatif
from hasys.store.values import group_of
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.unit.placement.build import node
from tests.unit.placement.decided import Decided, decide

NOW = 100.0
BOOT = "boot"
WHOLE = {"n1": f"{BOOT}.1", "n2": f"{BOOT}.2"}
SET = CopySet(WHOLE, "n1", 1, 2, 3, "line")


def group(copies: CopySet = SET, told: dict[str, Copied] | None = None, **more: object) -> Group:
    made = Group(
        "shop", (Candidate("n1", 100), Candidate("n2", 50)), has_directories=True,
        copied={name: Copied(life, Notes(copies=SET)) for name, life in WHOLE.items()} if told is None else told,
        record=GroupRecord(Assignment("n1", 1), directories=copies), seen=GroupSeen(epoch_since=30.0),
    )  # fmt: skip
    return replace(made, **more)  # type: ignore[arg-type]


def view(made: Group, *operations: Operation, silent: str = "", since: float = 0.0) -> View:
    """``silent``: that node was last heard then."""
    nodes = {name: node(name, since if name == silent else NOW, boot_id=BOOT) for name in ("n1", "n2")}
    return View(
        PROFILES["default"], leader_since=0.0, silent_since=0.0, now=NOW, nodes=nodes, groups={"shop": made},
        operations=operations,
    )  # fmt: skip


def decided(made: Group, *operations: Operation, silent: str = "", since: float = 0.0) -> Decided:
    return decide(view(made, *operations, silent=silent, since=since), NOW)


@proves("D6")
def test_d6_a_lost_active_is_followed_by_a_copy_that_has_everything_and_by_no_other() -> None:
    assert decided(group(), silent="n1").groups["shop"].assignment.node == "n2"
    behind = group(CopySet({"n1": WHOLE["n1"]}, "n1", 1, 2, 4, "line"))
    why = "only the copy of its directories on n1 has everything"
    assert decided(behind, silent="n1").groups["shop"].assignment.node != "n2"
    assert directories.why_not("n2", behind, view(behind)) == why


def test_a_copy_that_was_not_closed_in_order_waits_for_whole_ones_and_is_then_let_in() -> None:
    rebooted = group(told={"n1": Copied(WHOLE["n1"]), "n2": Copied(f"{BOOT}.9")})
    assert "may lack" in directories.why_not("n2", rebooted, view(rebooted))
    assert not decided(rebooted).groups["shop"].directories.permitted, "n1 has everything, and is heard"
    bound = PROFILES["default"].failover_bound
    early = decided(rebooted, silent="n1", since=NOW - bound * 0.9)
    assert not early.groups["shop"].directories.permitted
    late = decided(rebooted, silent="n1").groups["shop"].directories
    assert (late.permitted, late.lossy) == ("n2", True)


BEFORE_REBOOT = replace(SET, members={"n1": "earlier.1", "n2": WHOLE["n2"]})
INTACT = Notes(copies=BEFORE_REBOOT, line=SET.line)


def after_site_shutdown(copies=BEFORE_REBOOT, notes=INTACT, assigned="", site="busan") -> Decided:
    """n1 wrote last and has rebooted. n2 got the last batch, and never takes over automatically."""
    made = group(
        told={"n1": Copied(f"{BOOT}.9", notes), "n2": Copied(WHOLE["n2"])},
        candidates=(Candidate("n1", 100), Candidate("n2", 50, takeover=False)),
        record=GroupRecord(Assignment(assigned, 2, last_node="n1"), directories=copies),
    )
    seen = view(made)
    return decide(replace(seen, nodes={**seen.nodes, "n2": replace(seen.nodes["n2"], site=site)}), NOW)


def test_after_a_planned_shutdown_of_its_site_the_last_writer_starts_without_a_command() -> None:
    decision = after_site_shutdown()
    found = decision.groups["shop"].directories
    assert (found.permitted, found.lossy) == ("n1", True), "n2 must quarantine whatever n1 lacks"
    assert "CommitsGivenUp" not in [event.reason for event in decision.events]


@pytest.mark.parametrize(
    "difference",
    [
        pytest.param({"notes": None}, id="new disk"),
        pytest.param({"notes": replace(INTACT, line="other")}, id="other timeline"),
        pytest.param({"notes": replace(INTACT, joining=True)}, id="unfinished resync"),
        pytest.param({"notes": replace(INTACT, copies=replace(BEFORE_REBOOT, begun=1))}, id="old snapshot"),
        pytest.param({"notes": replace(INTACT, copies=replace(SET, members={"n1": "earlier.1"}))}, id="late snapshot"),
        pytest.param({"copies": SET}, id="disk error without a reboot"),
        pytest.param({"copies": replace(BEFORE_REBOOT, writer="n2")}, id="the other site wrote last"),
        pytest.param({"assigned": "n1"}, id="crash"),
        pytest.param({"site": ""}, id="complete replica at the same site"),
    ],
)
def test_in_any_other_case_a_user_decides_between_the_last_writer_and_a_complete_replica(difference) -> None:
    assert not any(record.directories.permitted for record in after_site_shutdown(**difference).groups.values())


def test_a_copy_that_went_on_alone_and_died_is_known_by_its_notes() -> None:
    alone = replace(SET, members={"n1": WHOLE["n1"]}, generation=19)
    told = {"n1": Copied(f"{BOOT}.9", Notes(copies=alone)), "n2": Copied(WHOLE["n2"], Notes(copies=SET))}
    found = decided(group(told=told)).groups["shop"].directories
    assert (set(found.members), found.generation) == ({"n1"}, 20)


def test_after_a_power_cut_of_all_nobody_is_waited_for() -> None:
    both = group(told={name: Copied(f"{BOOT}.9") for name in WHOLE})
    found = decided(both).groups["shop"].directories
    assert (found.permitted, found.lossy) == ("n1", False)


def test_the_first_copy_is_where_files_are_and_of_two_the_operator_says_which() -> None:
    empty, filled = Copied(f"{BOOT}.1"), Copied(f"{BOOT}.2", files=True)
    new = group(CopySet(), {"n1": empty, "n2": filled}, record=GroupRecord())
    assert decided(new).groups["shop"].directories.members == {"n2": ""}
    two = replace(new, copied={"n1": filled, "n2": filled})
    assert "say whose count" in directories.why_not("n1", two, view(two))
    assert decided(replace(two, first_copy="n1")).groups["shop"].directories.members == {"n1": ""}
    silent = replace(new, copied={"n2": filled})
    assert "not known before n1 can say" in directories.why_not("n2", silent, view(silent))


def test_a_group_that_waits_for_the_word_whose_files_count_is_blocked_once() -> None:
    filled = {name: Copied(life, files=True) for name, life in WHOLE.items()}
    new = group(CopySet(), filled, record=GroupRecord(), seen=GroupSeen(phase_since=NOW - 1))
    assert decided(new).groups["shop"].phase is Phase.STOPPED, "its nodes have a moment to say what is there"
    late = decided(replace(new, seen=GroupSeen(phase_since=NOW - 11))).groups["shop"]
    assert late.phase is Phase.BLOCKED
    again = replace(new, record=late, seen=GroupSeen(phase_since=NOW - 1))
    assert decided(again).groups.get("shop", late).phase is Phase.BLOCKED


def test_force_names_what_may_be_lost_and_needs_a_second_word() -> None:
    behind = group(CopySet({"n1": WHOLE["n1"]}, "n1", 1, 2, 4, "line"))
    asked = Operation("f", OperationType.FAILOVER, "shop", "n2")
    refused = decided(behind, asked, silent="n1")
    assert "--accept-loss" in refused.operations["f"].message
    given_up = decided(behind, replace(asked, accept_loss=True), silent="n1").groups["shop"]
    assert (given_up.assignment.node, given_up.directories.members) == ("n2", {"n2": ""})


def test_force_on_a_mixture_of_old_and_new_files_asks_a_second_time() -> None:
    mixed = Copied(WHOLE["n2"], Notes(copies=SET, joining=True))
    behind = group(CopySet({"n1": WHOLE["n1"]}, "n1", 1, 2, 4, "line"), {"n1": Copied(WHOLE["n1"]), "n2": mixed})
    asked = Operation("f", OperationType.FAILOVER, "shop", "n2")
    lossy = replace(asked, accept_loss=True)
    assert "--accept-loss" in decided(behind, asked, silent="n1").operations["f"].message
    assert "--accept-mixture" in decided(behind, lossy, silent="n1").operations["f"].message
    seen = view(behind, silent="n1")
    assert [whatif.needs(one, seen) for one in (asked, lossy)] == ["acceptLoss", "acceptMixture"]
    given_up = decided(behind, replace(lossy, accept_mixture=True), silent="n1").groups["shop"]
    assert (given_up.assignment.node, given_up.directories.members) == ("n2", {"n2": ""})


def test_what_a_former_node_says_of_its_copy_counts_no_more() -> None:
    members = {"n1": WHOLE["n1"], "n2": WHOLE["n2"], "n3": f"{BOOT}.3"}
    listed = pb.Group(metadata=pb.Metadata(name="shop"), spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1")]))
    told = {node: pb.CopyStatus(directory=pb.DirectoryCopy(life=life)) for node, life in members.items()}
    directory = pb.ReplicatedDirectory(status=pb.ResourceStatus(copies=told))
    objects = {Ref("ReplicatedDirectory", "shop", "data"): pb.Object(replicated_directory=directory)}
    assert set(group_of(listed, objects).copied) == {"n1"}


def test_a_new_group_is_not_blocked_at_once_because_another_group_was_deleted_before() -> None:
    """Epochs never repeat, so such a group starts with an epoch above zero."""
    new = group(CopySet(), {}, record=GroupRecord(Assignment(epoch=7)), seen=GroupSeen(phase_since=NOW - 1))
    assert decided(new).groups["shop"].phase is Phase.STOPPED


def test_after_a_blackout_a_node_that_is_up_gets_time_to_report_its_replica() -> None:
    booting = group(told={"n1": Copied("earlier-boot.1"), "n2": Copied(f"{BOOT}.9")})

    def permitted(leads_for: float) -> str:
        record = decide(replace(view(booting), leader_since=NOW - leads_for), NOW).groups.get("shop", booting.record)
        return record.directories.permitted

    assert permitted(directories.GRACE - 1) == ""
    assert permitted(directories.GRACE + 1) == "n2"


def test_the_replica_of_a_site_that_has_yielded_does_not_replace_the_set() -> None:
    rival = replace(SET.forcing("n2", ahead=SITE), writer="n2", begun=SITE, line="other")
    alone = replace(SET, members={"n1": WHOLE["n1"]})
    met = group(alone, {"n1": Copied(WHOLE["n1"], Notes(copies=alone)), "n2": Copied(WHOLE["n2"], Notes(copies=rival))})
    assert decide(replace(view(met), met_later_site=True), NOW).groups.get("shop", met.record).directories == alone
    restored = decided(met).groups["shop"].directories
    assert set(restored.members) == {"n2"}, "after a restore from an old backup, the newest replica counts"
