"""Tests that ``hasys site recover`` reports the loss of every kind of data before it prompts for confirmation."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.cli.output import site_takeover_forecast
from hasys.cli.output.site_takeover_forecast import LocalReplicaState, TakeoverForecast, forecast_takeover
from hasys.config import NodeConfig
from hasys.directories.storage.local_replica import ReplicaLag
from tests.proofs import proves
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


@pytest.mark.parametrize(("directory_until", "loss"), [(120, "00:01:00 UTC (n1's"), (30, "00:00:30 UTC (n2's")])
def test_oldest_replica_of_group_determines_its_loss(
    monkeypatch: pytest.MonkeyPatch, directory_until: int, loss: str
) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_database("n2", dr1="Following")
    sites.add_directory("n1", "n2", dr1=20)
    result = forecast(sites, monkeypatch, LocalReplicaState(60, "n1"), ReplicaLag(directory_until, "n2"))
    assert result.text == f"starts here; lost is everything after 1970-01-01 {loss} clock)"


def test_loss_of_unknown_size_is_reported_as_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_database("n2", dr1="Following")
    assert "an unknown amount of data is lost" in forecast(sites, monkeypatch, LocalReplicaState()).text


def test_local_replica_time_is_not_reported_for_start_on_another_node(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "dr1", "dr2")
    sites.add_database("dr2", dr1="Following", dr2="InStep")
    result = forecast(sites, monkeypatch, LocalReplicaState(60, "n1"))
    assert result.text == "starts on dr2; its replicas were in sync at the last contact"


def test_group_does_not_start_on_directory_that_was_never_replicated(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_directory("n1", "n2")
    result = forecast(sites, monkeypatch, LocalReplicaState())
    assert (result.text.startswith("does not start"), result.local_is_usable) == (True, False)


def test_group_does_not_start_on_directory_modified_outside_hasys(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_directory("n1", "n2", dr1=20)
    result = forecast(sites, monkeypatch, LocalReplicaState(), ReplicaLag(60, "n1", mixed=True, modified=True))
    assert result.text == "does not start: its replica here was modified while hasys was not running"
    assert not result.local_is_usable
