"""Test what keeps the end of another product's unit from affecting the service."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.product import Inspection
from hasys.util import systemd
from tests.support.messages import has_message


@pytest.mark.parametrize("runs_stop_commands", [True, False])
def test_stop_commands_of_a_unit_that_is_killed_are_turned_off(
    runs_stop_commands: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(systemd, "UNIT_DIR", tmp_path)
    monkeypatch.setattr(systemd, "control", lambda _: None)
    units.block("x.service", "patroni", runs_stop_commands=runs_stop_commands)
    lines = set((tmp_path / "x.service.d" / units.DROP_IN_NAME).read_text().splitlines())
    assert ({"ExecStop=", "ExecStopPost="} <= lines) != runs_stop_commands


def test_unit_that_would_end_with_the_product_is_an_obstacle() -> None:
    def run_on(node: str, command: Sequence[str]) -> tuple[int, str]:
        return 0, "vip-manager.service\npgbouncer.service\n" if node == "n2" else ""

    inspection = Inspection("n1", {}, {}, run_on)
    [obstacle] = units.find_bound_units(inspection, ["n1", "n2"], ["patroni.service", "vip-manager.service"])
    assert has_message(obstacle, "adoption.bound_unit", unit="pgbouncer.service", node="n2")
