"""Test how the plan of an adoption takes the hasys cluster into account."""

import pytest

from hasys.features.migration.adoption.cluster_review import review_plan
from hasys.features.migration.adoption.product import AdoptionPlan
from hasys.features.migration.importing import keepalived
from hasys.features.migration.importing.result import ImportResult
from tests.support.messages import has_message

SITES = {"n1": "", "n2": ""}


def build_plan(fs_type: str = "nfs") -> AdoptionPlan:
    result = ImportResult()
    result.add_object("Group", "shop", {"nodes": [{"name": "n1"}, {"name": "n2"}]})
    result.add_object(
        "OcfResource", "fs", {"agent": "ocf:heartbeat:Filesystem", "parameters": {"fstype": fs_type}}, "shop"
    )
    for node in SITES:
        result.add_object("Fencing", node, {})
    return AdoptionPlan(result, holders={"shop": "n1"}, nodes=list(SITES))


def codes(texts: list[str]) -> list[str]:
    return [getattr(text, "code", "").removeprefix("adoption.") for text in texts]


@pytest.mark.parametrize(
    ("policy", "notes"),
    [
        ("", []),
        ("safe", ["policy_safe", "two_nodes", "two_nodes_fencing"]),
        ("arbiter", ["two_nodes", "two_nodes_fencing"]),
        ("alone-allowed", ["policy_alone_allowed", "two_nodes", "two_nodes_fencing"]),
    ],
)
def test_plan_states_what_the_two_node_policy_changes(policy: str, notes: list[str]) -> None:
    plan = build_plan()
    review_plan(plan, policy, SITES, ())
    assert (codes(plan.result.notes), plan.obstacles) == (notes, [])


@pytest.mark.parametrize("policy", ["", "safe", "arbiter", "gateway", "alone-allowed"])
def test_disk_is_refused_if_both_nodes_could_mount_it(policy: str) -> None:
    plan = build_plan("ext4")
    review_plan(plan, policy, SITES, ())
    assert codes(plan.obstacles) == (["disk_with_policy"] if policy in ("gateway", "alone-allowed") else [])


def test_plan_names_the_nodes_at_another_site() -> None:
    plan = build_plan()
    review_plan(plan, "", {"n1": "", "n2": "busan", "dr2": "busan"}, ())
    [note] = plan.result.notes
    assert has_message(note, "adoption.other_site", group="shop", names="n2")


def test_existing_fencing_object_is_not_replaced() -> None:
    plan = build_plan()
    review_plan(plan, "", SITES, ["n2"])
    assert [obj["metadata"]["name"] for obj in plan.result.objects if obj["kind"] == "Fencing"] == ["n1"]
    assert has_message(plan.result.skipped[0], "adoption.fencing_exists")


@pytest.mark.parametrize("policy", ["", "safe", "alone-allowed"])
@pytest.mark.parametrize("setting", ["notify", "notify_backup", "notify_master"])
def test_backup_script_is_refused_if_no_backup_would_be_promoted(policy: str, setting: str) -> None:
    text = f"vrrp_instance shop {{\n{setting} /switch\nvirtual_ipaddress {{\n192.0.2.1/24\n}}\n}}"
    plan = AdoptionPlan(keepalived.translate(text, list(SITES)), holders={"shop": "n1"}, nodes=list(SITES))
    review_plan(plan, policy, SITES, ())
    is_refused = policy == "safe" and setting != "notify_master"
    assert codes(plan.obstacles) == (["backup_script_with_safe"] if is_refused else [])
