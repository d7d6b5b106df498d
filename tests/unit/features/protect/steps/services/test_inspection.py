"""The settings that an application takes from its units."""

from pathlib import Path

import pytest

from hasys.features.protect.steps.services import inspection
from hasys.features.protect.steps.services.packages import open_package_database
from hasys.model.unit_status import UnitStatus


@pytest.mark.parametrize(
    ("unit", "override", "expected"),
    [("postgresql@15-main", "Nice=1", True), ("postgresql-16", "TimeoutStopSec=1h", False), ("mariadb", "", False)],
)
def test_only_the_packaged_stop_timeout_of_postgresql_is_shortened(
    tmp_path: Path, unit: str, override: str, expected: bool
) -> None:
    (file := tmp_path / "override.conf").write_text(f"[Service]\n{override}\n")
    status = UnitStatus({"Id": f"{unit}.service", "DropInPaths": str(file), "TimeoutStopUSec": "1h"})
    assert inspection._has_excessive_stop_timeout(status, open_package_database()) is expected
