"""Test how long a takeover waits for the stop of a service, and a hand-back for its start."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from hasys.features.protect.steps.services import unit_jobs
from hasys.linux import disk_work, procfs
from hasys.model.errors import Refused
from hasys.model.unit_status import UnitStatus
from hasys.util import commands, waiting
from tests.support.messages import pattern


@pytest.mark.parametrize(
    ("properties", "is_awaited"),
    [
        ({"TimeoutStopUSec": "15min"}, True),
        ({"Id": "mysql.service"}, True),
        ({}, False),
        ({"ActiveState": "active", "TimeoutStopUSec": "15min"}, False),
        ({"ActiveState": "activating", "TimeoutStartUSec": "15min"}, True),
        ({"ActiveState": "activating", "TimeoutStartUSec": "15min", "NRestarts": "3"}, False),
    ],
)
def test_job_outlasts_an_hour_only_with_progress(
    monkeypatch: pytest.MonkeyPatch, properties: dict[str, str], is_awaited: bool
) -> None:
    minutes, note = list[float](), Mock()
    status = UnitStatus({"Id": "app.service", "ActiveState": "deactivating", "MainPID": "7", **properties})
    process = Mock(poll=lambda: commands.Result(["systemctl"], 0) if len(minutes) > 180 else None)
    monkeypatch.setattr(waiting, "clock", Mock(now=lambda: 60.0 * len(minutes), sleep=minutes.append))
    monkeypatch.setattr(commands, "Process", Mock(return_value=nullcontext(process)))
    monkeypatch.setattr(unit_jobs, "show_unit", lambda _: status)
    monkeypatch.setattr(unit_jobs, "note_progress", note)
    monkeypatch.setattr(procfs, "process_tree", lambda pid: [pid])
    monkeypatch.setattr(disk_work, "has_connections", lambda _: False)
    monkeypatch.setattr(
        disk_work,
        "sample_threads",
        lambda pids: dict.fromkeys(pids, disk_work.ThreadSample(len(minutes) << 30, 0, False)),
    )
    with nullcontext() if is_awaited else pytest.raises(Refused, match=pattern("program.stalled")):
        unit_jobs.run_job("stop", status["Id"])
    assert (len(minutes), note.called) == (181 if is_awaited else 60, is_awaited)
