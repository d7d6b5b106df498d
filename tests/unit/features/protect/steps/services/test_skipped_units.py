"""Test which directories of a skipped unit stay out of a proposal."""

import os
from pathlib import Path

import pytest

from hasys.features.protect.steps.services import skipped_units
from hasys.features.protect.steps.services.path_selection import PathSelection
from hasys.features.protect.steps.services.processes import ProcessFacts
from hasys.features.protect.steps.services.service_paths import RunningService
from hasys.model.unit_status import UnitStatus
from tests.support.messages import has_message


def service(unit: str, uid: int, *directories: str) -> RunningService:
    facts = ProcessFacts(uids={uid}, working_directories={"/"})
    return RunningService(UnitStatus({"Id": unit}), facts, (), PathSelection(data_directories=set(directories)))


@pytest.mark.parametrize(
    ("case", "is_private"),
    [("named", True), ("same user", True), ("named, same user", False), ("written", False), ("added", False)],
)
def test_state_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str, is_private: bool) -> None:
    monkeypatch.setattr(skipped_units, "_STATE_PARENTS", (str(tmp_path.parent),))
    path, owner = str(tmp_path), os.getuid()
    shop = service("shop", owner if "same user" in case else owner + 1, *[path] * ("named" in case))
    shop.facts.written_files.update([f"{path}/queue"] * (case == "written"))
    found = skipped_units.find_private_directories([service("cache", owner, path)], [shop], [path] * (case == "added"))
    assert found == ({path: "cache"} if is_private else {})


def test_shared_web_root_stays_with_a_warning(tmp_path: Path) -> None:
    worker, web = service("worker", os.getuid(), str(tmp_path)), service("web", os.getuid() + 1, str(tmp_path))
    assert not skipped_units.find_private_directories([worker], [web], ())
    (warning,) = skipped_units.describe_directories([worker], [web], (), web.selection)
    assert has_message(warning, "protect.skipped_directory_shared")
