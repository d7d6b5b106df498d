"""Test that ``hasys node invite`` does not replace a node that may hold groups in the last-node mode."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.cli.commands import invite
from hasys.config import Member
from hasys.model.errors import Refused, Unavailable
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern


@pytest.mark.parametrize(
    ("name", "absent", "has_leader", "code"),
    [
        ("n1", "w", True, "member_workflow.may_serve_unseen"),
        ("n1", "w", False, "cli_member.invite_last_node"),
        ("w", "w", True, ""),
        ("w", "w", False, ""),
        ("n1", "", True, ""),
        ("n1", "", False, ""),
    ],
)
def test_possible_token_holder_is_refused(tmp_path: Path, monkeypatch, name, absent, has_leader, code) -> None:
    client, issue = AsyncMock(), Mock(return_value=[])
    client.status.return_value = api.StatusResponse(cluster={"absent_voter": absent})
    client.list.return_value.objects = [pb.Object(group={"status": {"assignment": {"node": "n1"}}})]
    client.list.side_effect = None if has_leader else Unavailable("no leader")
    members = [Member("n1", "Voter", ()), Member("n2", "Voter", ()), Member("w", "Witness", ())]
    config = SimpleNamespace(object_cache_file=tmp_path, absent_voter=absent, members=members)
    monkeypatch.setattr(invite.cluster_connection, "connect", lambda: nullcontext(client))
    monkeypatch.setattr(invite, "current_cluster_dir", lambda: tmp_path)
    monkeypatch.setattr(invite, "load_local_members", lambda _: [config])
    monkeypatch.setattr(invite, "recreate_member_dir", AsyncMock())
    monkeypatch.setattr(invite, "invite_members", issue)
    with pytest.raises(Refused, match=pattern(code)) if code else nullcontext():
        invite.invite.callback([name], None, "json")
    assert issue.called == (not code)
