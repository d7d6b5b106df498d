"""Test that ``hasys config`` arms no watchdog that is too short for the cluster's lease."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from hasys.api.schema.node_steps.settings_steps import SettingsReport
from hasys.cli.commands.config import cluster_targets
from hasys.model.errors import Refused
from hasys.model.setting_changes import Setting, SettingChange
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern


@pytest.mark.parametrize(
    ("ttl", "mode", "timeout", "change", "is_refused"),
    [
        (20, "off", "10s", "watchdog.mode=auto", True),
        (20, "auto", "1m", "watchdog.timeout=39s", True),
        (20, "auto", "1m", "watchdog.timeout=10s", True),
        (20, "auto", "10s", "watchdog.timeout=40s", False),
        (20, "off", "1m", "watchdog.mode=auto", False),
        (20, "auto", "10s", "watchdog.mode=off", False),
        (20, "auto", "10s", "autoRestart=false", False),
        (5, "off", "10s", "watchdog.mode=auto", False),
    ],
)
def test_timeout_must_be_twice_the_present_lease(
    monkeypatch: pytest.MonkeyPatch, ttl: int, mode: str, timeout: str, change: str, is_refused: bool
) -> None:
    key, value = change.split("=")
    members = Mock(roles={"n1": "Node"}, cluster=pb.Cluster(spec=pb.ClusterSpec(profile="wan")))
    members.cluster.spec.timing.ttl.seconds = ttl
    members.select.return_value = ["n1"]
    settings = Setting("watchdog.mode", mode, False), Setting("watchdog.timeout", timeout, False)
    members.call.side_effect = [SettingsReport(changes=(SettingChange(key, "", value),)), SettingsReport(settings)]
    monkeypatch.setattr(cluster_targets, "_Members", lambda: members)
    options = Mock(confirm=Mock(return_value=False))
    with pytest.raises(Refused, match=pattern("node_settings.watchdog_too_short")) if is_refused else nullcontext():
        cluster_targets.change("n1", {key: value or None}, options)
    assert options.confirm.called != is_refused
