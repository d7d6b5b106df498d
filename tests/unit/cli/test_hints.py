"""Test that hints name the recommended command, in a form that works when it is typed."""

import re
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest

from hasys.node.membership.join_summary import wait_for_cluster
from hasys.util.i18n import korean_catalog
from hasys.v1 import api_pb2 as api
from tests.support.messages import english, has_message


@pytest.mark.parametrize(
    "code", ["join.next_step", "status_view.no_groups_yet", "cli_data.none", "command_hint.create"]
)
def test_hints_for_a_first_group_name_the_recommended_command(code: str) -> None:
    assert "hasys protect" in english(code)


@pytest.mark.parametrize("groups", [[], ["web"]])
def test_join_suggests_a_first_group_only_if_there_is_none(groups: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    status = api.StatusResponse(groups=[api.GroupView(name=name) for name in groups])
    status.cluster.quorum = True
    client = MagicMock()
    client.return_value.__aenter__.return_value.status = AsyncMock(return_value=status)
    monkeypatch.setattr("hasys.api.client.Client", client)
    monkeypatch.setattr("hasys.api.client.from_node_config", lambda config: None)
    monkeypatch.setattr("hasys.node.membership.join_summary.replace", lambda context, **changes: context)
    config: Any = SimpleNamespace(cluster="shop", name="n3", me=SimpleNamespace(runs_groups=True))
    summary = wait_for_cluster(config)
    assert has_message(summary, "join.cluster_ready", cluster="shop")
    assert has_message(summary, "join.next_step") == (not groups)
    assert has_message(summary, "join.groups_without_node", node="n3", groups="web") == bool(groups)


def test_hints_pass_the_required_config_option_to_install() -> None:
    hints = re.findall(r"hasys install -[^'&\n]*", "\n".join(korean_catalog().templates.values()))
    assert hints
    assert [hint for hint in hints if "--config" not in hint] == []
