"""``hasys site recover`` announces the loss of every kind of data before it asks."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.cli import siteloss
from hasys.cli.siteloss import Forecast, LocalReplica, forecasts
from hasys.config import NodeConfig
from hasys.directories.holding import AtSite
from tests.proofs import proves
from tests.unit.store.two_sites import TwoSites

pytestmark = proves("A25")
DR1 = cast(NodeConfig, SimpleNamespace(name="dr1", me=SimpleNamespace(site="busan"), data_dir=Path("/unused")))


def forecast(
    sites: TwoSites, monkeypatch: pytest.MonkeyPatch, database: LocalReplica, directory: AtSite | None = None
) -> Forecast:
    monkeypatch.setattr(siteloss, "_database", lambda *_: database)
    monkeypatch.setattr(siteloss, "at_site", lambda *_: directory)
    (found,) = forecasts(sites.machine, DR1)
    return found


@pytest.mark.parametrize(("directory_until", "loss"), [(120, "00:01:00 UTC (n1's"), (30, "00:00:30 UTC (n2's")])
def test_the_oldest_replica_of_a_group_determines_its_loss(
    monkeypatch: pytest.MonkeyPatch, directory_until: int, loss: str
) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.postgresql("n2", dr1="Following")
    sites.directory("n1", "n2", dr1=20)
    found = forecast(sites, monkeypatch, LocalReplica(60, "n1"), AtSite(directory_until, "n2"))
    assert found.text == f"starts here; lost is everything after 1970-01-01 {loss} clock)"


def test_a_loss_of_unknown_size_is_announced_as_such(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.postgresql("n2", dr1="Following")
    assert "an unknown amount of data is lost" in forecast(sites, monkeypatch, LocalReplica()).text


def test_the_local_time_is_not_announced_for_a_start_on_another_node(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "dr1", "dr2")
    sites.postgresql("dr2", dr1="Following", dr2="InStep")
    found = forecast(sites, monkeypatch, LocalReplica(60, "n1"))
    assert found.text == "starts on dr2; its replicas were in sync at the last contact"


def test_a_group_does_not_start_on_a_directory_that_was_never_replicated(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.directory("n1", "n2")
    found = forecast(sites, monkeypatch, LocalReplica())
    assert (found.text.startswith("does not start"), found.local_is_usable) == (True, False)


def test_a_group_does_not_start_on_a_directory_that_was_modified_outside_hasys(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = TwoSites("n1", "n2", "dr1")
    sites.directory("n1", "n2", dr1=20)
    found = forecast(sites, monkeypatch, LocalReplica(), AtSite(60, "n1", mixed=True, modified=True))
    assert found.text == "does not start: its replica here was modified while hasys was not running"
    assert not found.local_is_usable
