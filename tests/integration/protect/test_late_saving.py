"""Tests for the signs that a service saves late. This process holds the files, as the service would."""

import fcntl
import mmap
import os
from pathlib import Path

import pytest

from hasys.features.protect.steps.proof import late_saving, risky_settings
from hasys.features.protect.steps.services.processes import PIDS_PROPERTY, ProcessFacts
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from tests.support.messages import has_message


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A data directory with one file, which is older than the last stop, from second 1000 to 1002."""
    monkeypatch.setattr(late_saving, "read_last_stop", lambda unit: (1000.0, 1002.0))
    (directory := tmp_path.resolve() / "data").mkdir()
    save(directory / "state.db", 900)
    (tmp_path / "program").write_bytes(b"\0retry_interval\0FlushInterval\0")
    return directory


def save(file: Path, time: float) -> None:
    file.write_text("records")
    os.utime(file, (time, time))


def observe(data: Path) -> str:
    held = late_saving.read_open_data([os.getpid()], (), [str(data)])
    program, settings = str(data.with_name("program")), str(data.with_name("app.conf"))
    return late_saving.find_late_saving("app.service", held, [program], [str(data)], [settings])


def test_service_that_opens_a_file_for_each_change_shows_no_sign(data: Path) -> None:
    assert not observe(data)
    with (data / "state.db").open():  # A download is in progress.
        assert not observe(data)


@pytest.mark.parametrize(
    ("settings", "warns"),
    [
        ("", True),
        ("autosave_interval 0", True),
        ("#autosave_interval 1", True),
        ("autosave_interval 1", False),
        ("persistence true\nautosave_interval 1", False),
        ("persistence false\nautosave_interval 1", True),
    ],
)
def test_setting_for_periodic_saving(data: Path, settings: str, warns: bool) -> None:
    data.with_name("program").write_bytes(b"\0autosave_interval\0")
    data.with_name("app.conf").write_text(settings)
    assert has_message(observe(data), "risk.saves_periodically", names="autosave_interval") == warns
    with (data / "journal").open("a"):
        assert not observe(data)


def test_locked_store_without_a_journal(data: Path) -> None:
    with (data / "LOCK").open("w") as lock, (data / "state.db").open():
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert has_message(observe(data), "risk.no_journal", path=str(data / "state.db"))
        with (data / "000003.log").open("a"):
            assert not observe(data)


@pytest.mark.parametrize(("header", "warns"), [(b"\1\2\3\4cXM", True), (b"started\n", False)])
def test_buffered_transaction_log(data: Path, header: bytes, warns: bool) -> None:
    with (data / "LATEST.LOG").open("wb", buffering=0) as log:
        log.write(header)
        assert has_message(observe(data), "risk.buffered_log") == warns


def test_data_that_was_last_saved_at_the_stop(data: Path) -> None:
    save(data / "state.db", 1001)
    save(data / "app.pid", 1005)
    assert has_message(observe(data), "risk.saves_at_stop", path=str(data / "state.db"))
    save(data / "upload", 1500)
    assert not observe(data)


@pytest.mark.parametrize(
    ("program", "host", "neighbor", "mebibytes", "warns"),
    [
        ("sipd", "0.0.0.0", "mariadbd", 64, True),
        ("sipd", "0.0.0.0", "mariadbd", 1, False),
        ("sipd", "0.0.0.0", "cron", 64, False),
        ("apache2", "0.0.0.0", "mariadbd", 64, False),
        ("php-fpm8.2", "0.0.0.0", "mariadbd", 64, False),
        ("sipd", "127.0.0.1", "mariadbd", 64, False),
    ],
)
def test_shared_memory_in_front_of_a_database(monkeypatch, program, host, neighbor, mebibytes, warns) -> None:
    def inspect(pids) -> ProcessFacts:
        return ProcessFacts(names=[program], sockets={1}) if pids else ProcessFacts(names=[neighbor])

    monkeypatch.setattr(risky_settings, "inspect_processes", inspect)
    monkeypatch.setattr(
        risky_settings, "find_listeners", lambda sockets: [Listener("udp", 5060, host) for _ in sockets]
    )
    units = {"app.service": UnitStatus({PIDS_PROPERTY: str(os.getpid())}), "other.service": UnitStatus({})}
    with mmap.mmap(-1, mebibytes << 20):
        problems = "\n".join(risk.problem for risk in risky_settings.find_risks(units, []))
    assert has_message(problems, "risk.shared_cache") == warns
