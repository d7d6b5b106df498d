"""Test that a notification rule follows a business group whose groups get other labels."""

import pytest

from hasys.manager.notifications.business_group_references import follow_labels
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.business_groups import LABEL

BEFORE = {"mes": "Plant/Line 2, Sales", "erp": "Plant", "mail": "Office", "wiki": ""}


@pytest.mark.parametrize(
    ("path", "changes", "paths", "groups"),
    [
        ("Plant", {"mes": "East/Line 2, Sales", "erp": "East"}, ["East"], []),
        ("Plant/Line 2", {"mes": "East/Line 2, Sales", "erp": "East"}, ["East/Line 2"], []),
        ("Plant", {"mes": "Korea/Plant/Line 2, Sales", "erp": "Korea/Plant"}, ["Korea/Plant"], []),
        ("Plant/Line 2", {"mes": "Line 2, Sales"}, ["Line 2"], []),
        ("Plant", {"mes": "East/Line 2, Sales", "erp": "", "wiki": "East"}, ["East"], []),
        ("Plant", {"mes": "Plant/Line 3, Sales"}, ["Plant"], []),
        ("Plant", {"erp": "East"}, ["Plant"], []),
        ("Plant", {"mes": "Sales", "erp": ""}, ["Plant"], ["erp", "mes"]),
        ("Sales", {"mes": "Plant/Line 2, Office"}, ["Sales"], ["mes"]),
        ("Planned", {"mes": "East"}, ["Planned"], []),
    ],
    ids=[
        "renamed", "parent renamed", "moved down", "moved up", "renamed with other members", "child renamed",
        "one group leaves", "deleted", "merged into another", "never existed",
    ],
)  # fmt: skip
def test_rule_keeps_its_groups(path: str, changes: dict[str, str], paths: list[str], groups: list[str]) -> None:
    for rule, expected in (
        (pb.Rule(business_groups=[path]), pb.Rule(business_groups=paths, groups=groups)),
        (pb.Rule(labels=["a=b", f"{LABEL}={path}"]), pb.Rule(labels=["a=b", f"{LABEL}={paths[0]}"], groups=groups)),
    ):
        edits = follow_labels(rule, BEFORE, BEFORE | changes, lambda _: False)
        assert rule == expected
        assert len(edits) == (paths != [path] or bool(groups))


def test_old_name_stays_while_another_cluster_uses_it() -> None:
    rule = pb.Rule(business_groups=["Office"])
    follow_labels(rule, BEFORE, BEFORE | {"mail": "Head office"}, lambda path: path == "Office")
    assert rule.business_groups == ["Office", "Head office"]


def test_deleting_the_last_group_leaves_the_rule_for_later_groups() -> None:
    rule = pb.Rule(business_groups=["Office"])
    assert follow_labels(rule, BEFORE, {"erp": "Plant"}, lambda _: False) == []
    assert rule == pb.Rule(business_groups=["Office"])
