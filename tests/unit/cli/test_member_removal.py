"""Test the warnings of ``hasys node remove`` when two servers remain."""

from contextlib import nullcontext
from unittest.mock import create_autospec

import pytest
from click.testing import CliRunner

from hasys.api.client import Client
from hasys.cli import cluster_connection
from hasys.cli.commands.member import remove
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message


@pytest.mark.parametrize("policy", ["safe", "arbiter"])
def test_removal_warns_about_a_replica_command_under_safe(monkeypatch: pytest.MonkeyPatch, policy: str) -> None:
    step = pb.CommandStep(metadata=pb.Metadata(name="notify"), spec=pb.CommandSpec(standby_needs_active=True))
    step.spec.standby.command.append("follow")
    client = create_autospec(Client, instance=True)
    client.remove_member.return_value = api.ChangeMemberResponse()
    client.status.return_value.cluster = api.ClusterView(quorum=True, policy=policy)
    client.list.return_value = api.ListResponse(objects=[pb.Object(command=step)])
    monkeypatch.setattr(cluster_connection, "connect", lambda: nullcontext(client))
    result = CliRunner().invoke(remove, ["w"], catch_exceptions=False)
    assert result.exit_code == 0
    assert has_message(result.output, "cli_member.data_at_risk", name="Command/notify") == (policy == "safe")
