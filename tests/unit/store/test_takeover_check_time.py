"""Test that the result of a site takeover check survives a restart of the store, but not a reboot."""

from pathlib import Path

import pytest

from hasys.linux import procfs
from hasys.store.sites import site_takeover_check_time_file
from hasys.store.sites.site_takeover_check_time_file import TakeoverCheck


@pytest.fixture
def now(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    time = [1000.0]
    monkeypatch.setattr(site_takeover_check_time_file, "_now", lambda: time[0])
    return time


def test_age_of_check_survives_process_restart(tmp_path: Path, now: list[float]) -> None:
    assert TakeoverCheck(tmp_path / "alone").read_age() is None
    TakeoverCheck(tmp_path / "alone").record(5.0)
    now[0] += 20.0
    assert TakeoverCheck(tmp_path / "alone").read_age() == 25.0
    TakeoverCheck(tmp_path / "alone").delete_record()
    assert TakeoverCheck(tmp_path / "alone").read_age() is None


@pytest.mark.usefixtures("now")
def test_record_is_ignored_after_reboot_or_when_damaged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    check = TakeoverCheck(tmp_path / "alone")
    check.record()
    with monkeypatch.context() as patch:
        patch.setattr(procfs, "boot_id", lambda: "another")
        assert check.read_age() is None
    (tmp_path / "alone").write_text(f"{procfs.boot_id()} ")
    assert check.read_age() is None
