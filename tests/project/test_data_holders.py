"""Check that only the owners of a record read it, so that all other code gets one answer to who has the data."""

import re

import pytest

from tests import ROOT

COMMON_OWNERS = ("conversion/", "placement/", "store/", "api/server/")
"""The leader converts, changes, stores and displays every kind of record."""
RECORDS = {
    "in-sync set": (
        r"\b(status|record)\.directories\b(?!\.writer = )|\.directories\.members\b|\bin_sync_set_of\(",
        ("api/schema/kinds/replicated_directory.py", "reconciler/replicas/directory/"),
    ),
    "replica record": (
        r"\.(partner|standby_set)\b|\b(record|copies\[.*\])\.standbys\b|\breplica_record_of\(",
        (
            "model/",
            "node/recovery/database_override.py",  # It overrides the copy of the record on the node itself.
            "reconciler/replicas/",
            "resources/postgresql/",
            "resources/volume/",
            "workflows/postgresql/replication.py",  # It changes the mode of replication, which the record states.
        ),
    ),
    "promotion record": (
        r"\bstatus\.promotion\b|\b(promotion_)?record_of\(\w+\.status\b",
        ("api/schema/promotion.py", "api/schema/kinds/ocf_resource.py", "resources/ocf_promotable/"),
    ),
}
"""For each record, what a read looks like, and the modules that maintain the record or interpret it for the others."""


@pytest.mark.parametrize("record", RECORDS)
def test_only_owners_read_record(record: str) -> None:
    (expression, owners), package = RECORDS[record], ROOT / "hasys"
    found = (path for path in package.rglob("*.py") if re.search(expression, path.read_text("utf-8")))
    readers = [path.relative_to(package).as_posix() for path in found]
    assert [path for path in readers if not path.startswith((*COMMON_OWNERS, *owners))] == [], (
        "ask hasys/api/schema/data_holders.py"
    )
    assert [owner for owner in owners if not any(path.startswith(owner) for path in readers)] == [], "not an owner"


@pytest.mark.parametrize(
    ("record", "source"),
    [
        ("in-sync set", "node in group.status.directories.members"),
        ("in-sync set", "in_sync = group.status.directories"),
        ("in-sync set", "node in state.directories.members"),
        ("replica record", "node in (item.partner, *item.standbys)"),
        ("replica record", "replica_record_of(stored).can_serve(node)"),
        ("promotion record", "resource.status.promotion.instances[node].data"),
        ("promotion record", "node in promotion_record_of(resource.status).current"),
    ],
)
def test_rules_recognize_direct_reads(record: str, source: str) -> None:
    assert re.search(RECORDS[record][0], source)
