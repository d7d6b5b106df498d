"""What ``hasys doctor diff --fix`` takes from the comparison."""

from hasys.features.protect.workflow.repair import add_differences
from hasys.model.preparation import Needs
from hasys.v1 import api_pb2 as api


def test_data_newer_passwords_and_accepted_differences_are_not_repaired() -> None:
    differences = [
        api.DifferenceView(key="file:/etc/a", severity="Breaking"),
        api.DifferenceView(key="file:/etc/b", severity="Breaking", accepted=True),
        api.DifferenceView(key="data:/opt/crm/crm.db", severity="Breaking"),
        api.DifferenceView(key="password:mina", severity="Notable"),
    ]
    needs = add_differences(Needs("crm", "n2"), differences)
    assert (needs.differences, needs.accepted, needs.skipped) == (
        ("file:/etc/a",),
        ("file:/etc/b",),
        ("/opt/crm/crm.db",),
    )
