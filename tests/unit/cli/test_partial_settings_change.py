"""Test ``hasys config set cluster`` when a node is down or refuses the change."""

from unittest.mock import Mock

import pytest

from hasys.api.schema.node_steps.settings_steps import SettingsReport
from hasys.cli import exit_codes
from hasys.cli.commands.config import cluster_targets
from hasys.cli.commands.config.dialog import ChangeOptions
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.model.setting_changes import SettingChange
from hasys.v1 import api_pb2 as api
from tests.support.messages import has_message


def test_group_with_the_name_of_the_cluster_is_not_taken_for_it(monkeypatch: pytest.MonkeyPatch) -> None:
    status = api.StatusResponse(cluster=api.ClusterView(name="shop"))
    monkeypatch.setattr(cluster_targets, "context_path", lambda: None)
    monkeypatch.setattr(cluster_targets, "find_own_member", lambda _: None)
    monkeypatch.setattr(cluster_targets, "run_with_client", lambda _: (status, None))
    assert [cluster_targets.is_target(name) for name in ("shop", "cluster/shop", "cluster")] == [False, True, True]


@pytest.mark.parametrize(("active", "standby"), [("n1", "n2"), ("n2", "n1")])
@pytest.mark.parametrize(("failure", "status"), [(Refused, exit_codes.REFUSED), (TimedOut, exit_codes.TIMED_OUT)])
def test_one_evacuation_and_one_repetition_complete_the_change(
    monkeypatch: pytest.MonkeyPatch, active: str, standby: str, failure: type[HasysError], status: int
) -> None:
    nodes, changed = ["n1", "n2", "n3"], []
    members = Mock(roles=dict.fromkeys(nodes, "Voter"), cluster=None, status=api.StatusResponse())
    group = members.status.groups.add(active=active)

    def call(name: str, values: cluster_targets.Values, *, dry_run: bool = True) -> SettingsReport:
        if not dry_run:
            if name == group.active:
                raise failure("the watchdog is in use")
            changed.append(name)
        return SettingsReport(changes=() if name in changed else (SettingChange("watchdog.mode", "auto", "off"),))

    members.call, members.select.return_value, members.resolve.return_value = call, nodes, "cluster"
    members.is_reachable = lambda name: name != "n3"
    monkeypatch.setattr(cluster_targets, "_Members", lambda: members)
    with pytest.raises(HasysError, match="the watchdog is in use") as raised:
        cluster_targets.change("cluster", {"watchdog.mode": "off"}, ChangeOptions())
    assert changed == [standby]
    assert exit_codes.exit_code_for(raised.value) == status
    assert has_message(str(raised.value), "node_settings.incomplete", names=active)
    assert has_message(str(raised.value), "node_settings.skipped", node="n3")

    group.active, members.is_reachable = standby, lambda _: True
    cluster_targets.change("cluster", {"watchdog.mode": "off"}, ChangeOptions())
    assert changed == [standby, active, "n3"]
