"""Test the check that every member of Patroni keeps serving the address of vip-manager."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from hasys.features.migration.adoption.patroni.inspection import check_virtual_ip
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection


@pytest.mark.parametrize(
    ("setting", "nonlocal_bind", "obstacles", "notes"),
    [
        ("0.0.0.0", "0", 0, 0),
        ("::", "0", 0, 1),
        ("192.0.2.2", "1", 0, 1),
        ("192.0.2.2, 192.0.2.100", "0", 1, 0),
        ("192.0.2.2, 192.0.2.100", "1", 0, 0),
    ],
)
def test_each_member_is_checked(tmp_path: Path, setting: str, nonlocal_bind: str, obstacles: int, notes: int) -> None:
    def run_on(node: str, argv: list[str]) -> tuple[int, str]:
        return 0, f"{nonlocal_bind if argv[0] == 'cat' else '*' if node == 'n1' else setting}\n"

    plan = AdoptionPlan(Mock(), nodes=["n1", "n2"])
    server = SimpleNamespace(user=tmp_path.owner(), bin_dir=tmp_path, config=tmp_path / "postgresql.conf")
    check_virtual_ip(Inspection("n1", {}, {}, run_on), plan, server, "192.0.2.100/24")
    assert (len(plan.obstacles), plan.result.record_behavior_difference.call_count) == (obstacles, notes)
