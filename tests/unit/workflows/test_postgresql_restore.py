"""Test the choice of the node on which a database is restored."""

from __future__ import annotations

import pytest

from hasys.model.cluster_level import POSTGRESQL_OPERATIONS
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql_lookup import Database
from hasys.workflows.postgresql_restore import choose_node
from tests.support.messages import has_message


def database(*, has_backups: bool = True, level: int = POSTGRESQL_OPERATIONS) -> Database:
    """Return a database whose primary is on n2, and whose synchronous standby is on n3."""
    group = pb.Group(metadata=pb.Metadata(name="db"))
    group.spec.nodes.extend(pb.GroupNode(name=name) for name in ("n1", "n2", "n3"))
    group.status.copies["pg"].CopyFrom(pb.Copies(system="1", primary="n2", partner="n3"))
    spec = pb.PostgreSQLSpec(backup=pb.PostgreSQLBackup(stanza="db") if has_backups else None)
    return Database(group, pb.PostgreSQL(metadata=pb.Metadata(name="pg", group="db"), spec=spec), level)


@pytest.mark.parametrize(
    ("reachable", "requested", "expected"),
    [("n1 n2 n3", "", "n2"), ("n1 n3", "", "n3"), ("n1 n2 n3", "n3", "n3"), ("n1", "", "n1")],
)
def test_the_node_with_the_most_commits_is_preferred(reachable: str, requested: str, expected: str) -> None:
    assert choose_node(database(), set(reachable.split()), requested, accept_loss=True) == expected


@pytest.mark.parametrize(
    ("reachable", "requested", "code"),
    [
        ("n1", "", "postgresql_restore.needs_accept_loss"),
        ("n1 n2", "n1", "postgresql_restore.node_not_in_sync"),
        ("n1 n2", "n3", "replica_rebuild.node_lost"),
        ("n1 n2", "n9", "placement.node_not_in_group"),
    ],
)
def test_an_unsuitable_node_is_refused(reachable: str, requested: str, code: str) -> None:
    with pytest.raises(Refused) as raised:
        choose_node(database(), set(reachable.split()), requested, accept_loss=False)
    assert has_message(str(raised.value), code)


@pytest.mark.parametrize("unfit", [database(has_backups=False), database(level=POSTGRESQL_OPERATIONS - 1)])
def test_a_restore_needs_a_repository_and_upgraded_members(unfit: Database) -> None:
    with pytest.raises(Refused):
        choose_node(unfit, {"n2"}, "", accept_loss=False)
