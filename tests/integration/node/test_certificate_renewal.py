"""Tests for the automatic renewal of a member's certificate and for the expiry reports to the cluster."""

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
    is_report_due,
    read_expiry_report,
    renew_and_report,
)
from hasys.node.certificates.self_renewal import renew_own_certificates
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
    assert is_report_due(VALID, last_report, day * SECONDS_PER_DAY) == expected


@pytest.fixture
def config(hasys: Run, tmp_path: Path) -> NodeConfig:
    hasys("init", "--cluster", "shop", "--node", "n1=192.0.2.1", "--save-to", str(tmp_path / "c"))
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


def make_renewer(config: NodeConfig) -> Callable[[], None]:
    return lambda: renew_own_certificates(config, lambda: config.members)


def test_member_renews_itself_when_ca_is_next_to_its_directory(
    config: NodeConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    recorder = ReportRecorder()
    advance_days(monkeypatch, 700)
    monkeypatch.setattr("hasys.node.certificates.pki.LEAF_LIFETIME", datetime.timedelta(days=731, hours=-1))
    renew_and_report(config, make_renewer(config), recorder)
    assert recorder.reports == [(730, True)]
    assert not is_report_due(renewal.effective_validity(config), read_expiry_report(config), time.time())


def test_member_only_warns_when_ca_is_absent(config: NodeConfig, monkeypatch: pytest.MonkeyPatch) -> None:
    recorder = ReportRecorder()
    shutil.rmtree(config.path.parent.parent / "ca")
    advance_days(monkeypatch, 701)
    renew_and_report(config, make_renewer(config), recorder)
    assert recorder.reports == [(29, False)]
    assert not is_report_due(renewal.effective_validity(config), read_expiry_report(config), time.time())
    assert is_report_due(
        renewal.effective_validity(config), read_expiry_report(config), time.time() + 20 * SECONDS_PER_DAY
    )


def test_renewal_is_reported_later_when_cluster_is_unreachable(
    config: NodeConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unreachable(*_: object) -> None:
        raise Unavailable("no server reached")

    advance_days(monkeypatch, 700)
    monkeypatch.setattr("hasys.node.certificates.pki.LEAF_LIFETIME", datetime.timedelta(days=731, hours=-1))
    with pytest.raises(Unavailable):
        renew_and_report(config, make_renewer(config), unreachable)
    assert is_report_due(renewal.effective_validity(config), read_expiry_report(config), time.time())
    recorder = ReportRecorder()
    renew_and_report(config, make_renewer(config), recorder)
    assert recorder.reports == [(730, True)]


@pytest.mark.parametrize(("day", "attempts"), [(300, 0), (400, 10), (800, 63)], ids=["early", "due", "expired"])
def test_failed_attempts_become_rare_unless_the_certificate_has_expired(
    config: NodeConfig, monkeypatch: pytest.MonkeyPatch, day: int, attempts: int
) -> None:
    runs, schedule = [], renewal.RenewalSchedule()
    advance_days(monkeypatch, day)
    monkeypatch.setattr(renewal.commands, "run", lambda command, **_: runs.append(command))
    for second in range(0, 3600, 5):
        with monkeypatch.context() as patch:
            patch.setattr("time.monotonic", lambda second=second: second)
            schedule.run_if_due(config, ["keep"])
    assert len(runs) == attempts
