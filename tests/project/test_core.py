"""Check that core.toml names existing modules, overlooks no new one, and has the real imports of each process."""

from collections import Counter
from dataclasses import replace

import pytest

from tests.core import FILE, Core, exists, list_imports, load_processes
from tests.support.process_imports import create_members

CORE = Core.parse(FILE.read_text("utf-8"))


@pytest.fixture(scope="module")
def processes(tmp_path_factory: pytest.TempPathFactory) -> dict[str, set[str]]:
    return load_processes(create_members(tmp_path_factory.mktemp("core")))


def test_every_entry_exists_and_is_listed_once() -> None:
    counts = Counter(CORE.inside + CORE.outside)
    assert [name for name in counts if not exists(name)] == []
    assert [name for name, count in counts.items() if count > 1] == []


def test_every_part_has_a_reason() -> None:
    assert [part for part, reason in CORE.reasons.items() if not reason.endswith(".")] == []


def test_every_neighbor_of_the_core_is_inside_or_outside() -> None:
    assert CORE.list_undecided() == [], "add these to a part of core.toml, or to its table [outside]"


def test_module_that_the_file_does_not_name_is_in_the_core_or_reported() -> None:
    assert CORE.contains("lease.some_new_module")
    assert not CORE.contains("store.leader.status_cache")
    forgotten = replace(CORE, inside=[name for name in CORE.inside if name != "model.in_sync_set"])
    assert "model.in_sync_set" in forgotten.list_undecided()


def test_processes_import_the_recorded_packages(processes: dict[str, set[str]]) -> None:
    assert list_imports(processes) == CORE.imports, "if this change is intended, run python -m tests.core"


@pytest.mark.parametrize("process", ["guard", "directory-worker"])
def test_process_runs_no_code_from_outside_the_core(processes: dict[str, set[str]], process: str) -> None:
    """Any fault in these two processes can break a promise."""
    assert sorted(name for name in processes[process] - CORE.enclosing_packages if not CORE.contains(name)) == []
