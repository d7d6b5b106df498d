"""Tests that ``hasys cluster site recover`` reports the loss of every kind of data before it asks for confirmation."""

import re
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
from click.testing import CliRunner

from hasys.cli.commands import site
from hasys.cli.output import site_takeover_forecast
from hasys.cli.output.site_takeover_forecast import LocalReplicaState, TakeoverForecast, forecast_takeover
from hasys.config import NodeConfig
from hasys.directories.storage.local_replica import ReplicaLag
from hasys.node.recovery.site_takeover import TakeoverPlan
from hasys.v1 import api_pb2 as api
from tests.proofs import proves
from tests.support.messages import english, has_message, is_message, starts_with_message
from tests.support.store.two_sites import TwoSites

pytestmark = proves("A25")
DR1 = cast(NodeConfig, SimpleNamespace(name="dr1", me=SimpleNamespace(site="busan"), data_dir=Path("/unused")))


def forecast(
    sites: TwoSites, monkeypatch: pytest.MonkeyPatch, database: LocalReplicaState, directory: ReplicaLag | None = None
) -> TakeoverForecast:
    monkeypatch.setattr(site_takeover_forecast, "_inspect_database", lambda *_: database)
    monkeypatch.setattr(site_takeover_forecast, "read_lag", lambda *_: directory)
    (result,) = forecast_takeover(sites.machine, DR1)
    return result


@pytest.mark.parametrize(("directory_until", "time", "node"), [(120, "00:01:00", "n1"), (30, "00:00:30", "n2")])
def test_oldest_replica_of_group_determines_its_loss(
    monkeypatch: pytest.MonkeyPatch, directory_until: int, time: str, node: str
) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_database("n2", dr1="Following")
    sites.add_directory("n1", "n2", dr1=20)
    result = forecast(sites, monkeypatch, LocalReplicaState(60, "n1"), ReplicaLag(directory_until, "n2"))
    assert is_message(
        result.text,
        "takeover_forecast.loses_writes",
        starts=english("takeover_forecast.starts_here"),
        time=f"1970-01-01 {time}",
        node=node,
    )


def test_loss_of_unknown_size_is_reported_as_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_database("n2", dr1="Following")
    assert has_message(forecast(sites, monkeypatch, LocalReplicaState()).text, "takeover_forecast.unknown_loss")


def test_local_replica_time_is_not_reported_for_start_on_another_node(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "dr1", "dr2")
    sites.add_database("dr2", dr1="Following", dr2="InStep")
    result = forecast(sites, monkeypatch, LocalReplicaState(60, "n1"))
    assert result.text == english(
        "takeover_forecast.was_in_sync", starts=english("takeover_forecast.starts_on", node="dr2")
    )


def test_group_does_not_start_on_directory_that_was_never_replicated(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_directory("n1", "n2")
    result = forecast(sites, monkeypatch, LocalReplicaState())
    assert (starts_with_message(result.text, "takeover_forecast.does_not_start"), result.local_is_usable) == (
        True,
        False,
    )


def test_group_does_not_start_on_directory_modified_outside_hasys(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_directory("n1", "n2", dr1=20)
    result = forecast(sites, monkeypatch, LocalReplicaState(), ReplicaLag(60, "n1", mixed=True, modified=True))
    assert result.text == english(
        "takeover_forecast.does_not_start", cause=english("takeover_forecast.replica_modified")
    )
    assert not result.local_is_usable


def test_recover_prints_only_the_loss_time_of_the_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    """A replica lags, so it also lacks writes from before the last contact between the sites."""
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_directory("n1", "n2", dr1=20)
    status = api.StatusResponse(cluster=api.ClusterView(time={"seconds": 700}))
    plan = TakeoverPlan(status, sites.machine, unreachable_seconds=600.0, others_have_quorum=False)
    monkeypatch.setattr(site_takeover_forecast, "read_lag", lambda *_: ReplicaLag(60, "n1"))
    monkeypatch.setattr(site, "load_recovering_member", lambda _: DR1)
    monkeypatch.setattr(site, "require_context_path", lambda: Path("/unused"))
    monkeypatch.setattr(site, "plan_takeover", lambda *_, **__: plan)
    monkeypatch.setattr(site, "execute_takeover", lambda *_: None)
    result = CliRunner().invoke(site.recover, ["--yes"], catch_exceptions=False)
    assert re.findall(r"\d\d:\d\d:\d\d", result.output) == ["00:01:00"]
    monkeypatch.setattr(site, "execute_takeover", lambda *_: pytest.fail("a dry run must not take over"))
    dry_run = CliRunner().invoke(site.recover, ["--dry-run", "--yes"], catch_exceptions=False)
    assert (dry_run.exit_code, "00:01:00" in dry_run.output) == (0, True)
