"""Tests for the automatic renewal of a member's certificate and for the expiry reports to the cluster."""

from __future__ import annotations

import datetime
import shutil
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Unavailable
from hasys.node.certificates import renewal
from hasys.node.certificates.renewal import (
    SECONDS_PER_DAY,
    ExpiryReport,
    expiry_warning_stage,
    is_renewal_or_report_due,
    read_expiry_report,
    renew_and_report,
)
from hasys.util.certificate_validity import Validity
from tests.support.cli.fixtures import Run

LIFETIME_SECONDS = 731 * SECONDS_PER_DAY
VALID = Validity(0.0, LIFETIME_SECONDS)


@pytest.mark.parametrize(("days_left", "stage"), [(61, 0), (60, 1), (31, 1), (13.5, 3), (0.5, 7), (-3, 8)])
def test_warning_stage_rises_as_expiry_approaches(days_left: float, stage: int) -> None:
    assert expiry_warning_stage(LIFETIME_SECONDS, LIFETIME_SECONDS - days_left * SECONDS_PER_DAY) == stage


@pytest.mark.parametrize(
    ("last_report", "day", "expected"),
    [
        (None, 100, False),
        (None, 700, True),  # First member of a cluster that is almost two years old.
        (ExpiryReport(LIFETIME_SECONDS, 2), 702, False),
        (ExpiryReport(LIFETIME_SECONDS, 2), 720, True),
        (ExpiryReport(LIFETIME_SECONDS - 700 * SECONDS_PER_DAY, 3), 100, True),  # Renewed manually.
        (ExpiryReport(LIFETIME_SECONDS, 2), -1, False),  # The clock is wrong.
    ],
)
def test_each_warning_stage_and_each_renewal_is_reported_once(
    last_report: ExpiryReport | None, day: float, expected: bool
) -> None:
    assert is_renewal_or_report_due(VALID, last_report, day * SECONDS_PER_DAY) == expected


@pytest.fixture
def config(hasys: Run, tmp_path: Path) -> NodeConfig:
    hasys("init", "--cluster", "shop", "--node", "n1=192.0.2.1", "--out", str(tmp_path / "c"))
    loaded = load(tmp_path / "c" / "n1")
    loaded.data_dir.mkdir()
    return replace(loaded, run_dir=tmp_path / "run")


class ReportRecorder:
    """A replacement for the API call that records the expiry reports to the cluster."""

    def __init__(self) -> None:
        self.reports: list[tuple[int, bool]] = []

    def __call__(self, _ends: object, days: int, renewed: bool) -> None:
        self.reports.append((days, renewed))


def advance_days(monkeypatch: pytest.MonkeyPatch, days: float) -> None:
    now = time.time() + days * SECONDS_PER_DAY
    monkeypatch.setattr("time.time", lambda: now)


def make_renewer(config: NodeConfig, hasys: Run) -> Callable[..., None]:
    def renew(_certificate: Path, _key: Path, _authority: Path, ca: Path) -> None:
        assert hasys("cert", "renew", str(config.path.parent), "--ca", str(ca)).exit_code == 0

    return renew


def test_member_renews_itself_when_ca_is_next_to_its_directory(
    config: NodeConfig, hasys: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    recorder = ReportRecorder()
    advance_days(monkeypatch, 700)
    monkeypatch.setattr("hasys.node.certificates.pki.LEAF_LIFETIME", datetime.timedelta(days=700 + 731, hours=-1))
    renew_and_report(config, make_renewer(config, hasys), recorder)
    assert recorder.reports == [(730, True)]
    assert not is_renewal_or_report_due(renewal.effective_validity(config), read_expiry_report(config), time.time())


def test_member_only_warns_when_ca_is_absent(config: NodeConfig, hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    recorder = ReportRecorder()
    shutil.rmtree(config.path.parent.parent / "ca")
    advance_days(monkeypatch, 701)
    renew_and_report(config, make_renewer(config, hasys), recorder)
    assert recorder.reports == [(29, False)]
    assert not is_renewal_or_report_due(renewal.effective_validity(config), read_expiry_report(config), time.time())
    assert is_renewal_or_report_due(
        renewal.effective_validity(config), read_expiry_report(config), time.time() + 20 * SECONDS_PER_DAY
    )


def test_renewal_is_reported_later_when_cluster_is_unreachable(
    config: NodeConfig, hasys: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unreachable(*_: object) -> None:
        raise Unavailable("no server reached")

    advance_days(monkeypatch, 700)
    monkeypatch.setattr("hasys.node.certificates.pki.LEAF_LIFETIME", datetime.timedelta(days=700 + 731, hours=-1))
    with pytest.raises(Unavailable):
        renew_and_report(config, make_renewer(config, hasys), unreachable)
    assert is_renewal_or_report_due(renewal.effective_validity(config), read_expiry_report(config), time.time())
    recorder = ReportRecorder()
    renew_and_report(config, make_renewer(config, hasys), recorder)
    assert recorder.reports == [(730, True)]
