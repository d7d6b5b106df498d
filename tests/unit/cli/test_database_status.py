"""Test that the commands which the status of a database suggests can be run as they are printed."""

from __future__ import annotations

import pytest

from hasys.cli.output.database_status import render_database
from hasys.v1 import api_pb2 as api


@pytest.mark.parametrize(("other_kind", "name"), [("VirtualIP", "db"), ("PostgreSQL", "db/server")])
def test_suggested_commands_name_the_database(other_kind: str, name: str) -> None:
    group = api.GroupView(name="db", resources=[{"kind": other_kind, "name": "other"}])
    resource = group.resources.add(kind="PostgreSQL", name="server")
    resource.database.primary, resource.database.previous_cluster = "n1", "15/main"
    details = resource.database.replicas.add(node="n1", state="Primary").details
    details.config.pending_restart.append("max_connections")
    details.slots.add(name="reports", type="logical")

    output = "\n".join(map(str, render_database(group, resource)))

    for command in (f"restart {name}", f"slots {name}", f"upgrade {name} --finish"):
        assert f"'hasys postgresql {command}'" in output
