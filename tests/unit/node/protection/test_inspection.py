"""The settings that an application takes from its units."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.model.service_protection import UnitProfile
from hasys.model.unit_status import UnitStatus
from hasys.node.protection import inspection
from hasys.node.protection.packages import open_package_database
from hasys.node.protection.path_selection import PathSelection
from hasys.node.protection.processes import ProcessFacts
from hasys.node.protection.service_paths import RunningService


@pytest.mark.parametrize(
    ("program", "override", "seconds"),
    [
        ("postgres", "", 90),
        ("mariadbd", "Nice=1", 90),
        ("postgres", "TimeoutStopSec=30min", 1800),
        ("redis-server", "", 1800),
    ],
)
def test_database_that_recovers_from_a_kill_must_stop_soon(
    tmp_path: Path, program: str, override: str, seconds: int
) -> None:
    (file := tmp_path / "override.conf").write_text(f"[Service]\n{override}\n")
    service = RunningService(UnitStatus({"DropInPaths": str(file)}), ProcessFacts(names=[program]), (), PathSelection())
    part = UnitProfile("db.service", stop_seconds=1800)
    assert inspection._limit_stop(part, service, open_package_database()).stop_seconds == seconds
