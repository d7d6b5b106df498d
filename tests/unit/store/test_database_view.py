"""Test the status of a PostgreSQL database."""

import pytest

from hasys.store.leader.database_status import database_view
from hasys.v1 import objects_pb2 as pb
from tests.support.placement.views import make_node, make_view


@pytest.mark.parametrize(
    ("state", "is_stopped", "is_shown"),
    [("InStep", False, True), ("InStep", True, False), ("Following", True, False), ("Broken", True, True)],
)
def test_standby_of_a_stopped_group_does_not_complain_about_its_primary(
    state: str, is_stopped: bool, is_shown: bool
) -> None:
    group = pb.Group(spec={"nodes": [{"name": "n2"}]}, status={"assignment": {"stopped": is_stopped}})
    database = pb.PostgreSQL(status={"copies": {"n2": {"state": state, "message": "a complaint"}}})
    (replica,) = database_view(group, database, make_view(make_node("n2"))).replicas
    assert bool(replica.message) == is_shown
