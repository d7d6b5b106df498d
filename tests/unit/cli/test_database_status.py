"""Test the summary lines in the status of a PostgreSQL database."""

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


def test_commits_wait_for_no_standby_while_no_primary_runs() -> None:
    group = api.GroupView(name="db")
    resource = group.resources.add(kind="PostgreSQL", name="server")
    resource.database.replication, resource.database.primary = "Synchronous", "n1"
    resource.database.synchronous_standbys.append("n2")
    resource.database.replicas.add(node="n1", state="Stopped")

    assert "Replication: Synchronous; no primary is running" in map(str, render_database(group, resource))
