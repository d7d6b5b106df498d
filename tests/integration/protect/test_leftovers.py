"""Replace one version of an unpackaged program by another, and check what is removed and what stays."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.comparison.software.digests import SoftwareDigests
from hasys.config.state.quarantine import Origin, Quarantine
from hasys.features.protect.steps.preparation import leftovers
from hasys.features.protect.steps.preparation.file_copy import copy_files
from hasys.model.preparation import Needs
from tests.support.offered_tree import Source
from tests.support.surveyed_files import write

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def own_starters(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leftovers, "UNIT_DIRECTORY", f"{tmp_path}/units")
    monkeypatch.setattr(leftovers, "JOB_FILES", (f"{tmp_path}/crontab",))


def read_tree(root: Path) -> dict[str, str]:
    return {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}


def digest(path: Path, cache: Path) -> str:
    summary = SoftwareDigests(cache, lambda: 0.0).summarize(str(path), ())
    assert summary is not None
    return summary.digest


async def test_old_modules_go_to_the_quarantine_and_data_stays(tmp_path: Path) -> None:
    new = {"main.js": "2", "lib/a-2.jar": "2", "node_modules/a/index.js": "2", "node_modules/a/ci.yml": "node_name: x"}
    root = write(tmp_path / "app", new)
    expected, source = digest(root, tmp_path / "cache"), Source(root, programs=(str(root),))
    old = {"main.js": "1", "lib/a-1.jar": "1", "node_modules/a/ci.yml": "node_name: y"}
    old |= {"node_modules/a/node_modules/b/README": "1", "node_modules/a/node_modules/b/lib/index.js": "1"}
    data = {"records.db": "x", "plugin/records.db": "x", "uploads/a.js": "x", "server.log": "x"}
    write(root, old | data)
    plan = source.plan()
    assert plan.removed == [f"{root}/{name}" for name in ("lib/a-1.jar", "node_modules/a/node_modules")]
    sources = {path[1:]: Path(path) for path in (*plan.replaced, *plan.removed)}
    entry = Quarantine(tmp_path / "index").copy(
        Origin("Group", "web", "web", str(root), ""), sources, tmp_path / "kept"
    )
    await copy_files(plan, source, print)
    assert read_tree(root) == new | data
    assert digest(root, tmp_path / "cache") == expected
    assert read_tree(entry.location) == {f"{str(root)[1:]}/{name}": text for name, text in old.items()}
    assert list(source.plan().describe()) == []


def describe_distribution(name: str, *files: str) -> dict[str, str]:
    record = f"{name}.dist-info/RECORD"
    return dict.fromkeys(files, name) | {record: "".join(f"{path},,\n" for path in (*files, record))}


async def test_distribution_is_replaced_and_its_neighbors_stay(tmp_path: Path) -> None:
    new = describe_distribution("meter-2", "ns/meter/core.py")
    site = write(tmp_path / "dist-packages", new)
    source = Source(site, programs=(f"{site}/meter.dist-info",))
    others = describe_distribution("tool-1", "ns/__init__.py", "ns/tool/a.py") | {"loose.py": ""}
    old = describe_distribution("Meter-1", "ns/__init__.py", "ns/meter/core.py", "legacy/a.py")
    write(site, old | others | {"legacy/__pycache__/a.pyc": ""})
    await copy_files(source.plan(), source, print)
    assert read_tree(site) == new | others
    assert not {"legacy", "Meter-1.dist-info"} & set(os.listdir(site))


def test_program_of_another_service_or_job_stays(tmp_path: Path) -> None:
    root = write(tmp_path / "shared", {"lib/new.jar": "", "plugins/new.jar": ""})
    source = Source(root, programs=(str(root),))
    source.blueprint = replace(source.blueprint, needs=Needs("web", "n1", units=("web.service",)))
    write(root, dict.fromkeys(("lib/backup.jar", "lib/its-driver.jar", "plugins/old.jar"), ""))
    starters = {"crontab": "lib/backup.jar", "units/web.service": "plugins/old.jar"}
    write(tmp_path, {name: f"run={root}/{path}\n" for name, path in starters.items()})
    plan = source.plan()
    assert plan.removed == [f"{root}/plugins/old.jar"]
    assert plan.kept == [f"{root}/lib/backup.jar", f"{root}/lib/its-driver.jar"]


def test_files_that_no_installer_owns_are_never_removed(tmp_path: Path) -> None:
    root = write(tmp_path / "app", {"bin/run.sh": "", "backups/new.jar": ""})
    source = Source(root, programs=(str(root),))
    names = ("bin/report.py", "storage/vendor/invoice.pdf", "store/blob", "backups/old.jar", "releases/5/lib/a.jar")
    write(root, dict.fromkeys(("bin/run.sh", "releases/5/node_modules/a/index.js", *names), ""))
    (root / "store/blob").chmod(0o744)
    assert source.plan().removed == []


async def test_data_and_adapted_scripts_that_both_nodes_have_are_not_replaced(tmp_path: Path) -> None:
    data = ("data/app.db", "uploads/a.js", ".git/HEAD", "records.db", "src/cache/a", "store/blob")
    only_there = ("data/other.db", ".git/ORIG_HEAD", "records.db-wal", "src/cache/b")
    program = {"main.js": "2", "views/new.html": "2", "views/data/countries.json": "2"}
    root = write(tmp_path / "web", dict.fromkeys((*data, *only_there), "old") | program | {"env.sh": "route=n1"})
    (root / "store/blob").chmod(0o744)
    source = Source(root, programs=(str(root),))
    write(root, (own := dict.fromkeys(data, "current") | {"env.sh": "route=n2"}) | {"main.js": "1"})
    await copy_files(source.plan(), source, print)
    assert read_tree(root) == own | program


@pytest.mark.parametrize(("top", "directory"), [("web", "vendor/psr/log"), ("web", "src/cache"), ("src", "data")])
async def test_nested_code_is_repaired_and_the_data_beside_it_stays(tmp_path: Path, top: str, directory: str) -> None:
    code, data = {f"{directory}/a/old.php": "2", f"{directory}/a/new.php": "2"}, f"{directory}/app.db"
    root = write(tmp_path / top, code | {data: "old"})
    source = Source(root, programs=(str(root),))
    write(root, {f"{directory}/a/old.php": "1", data: "current"})
    await copy_files(source.plan(), source, print)
    assert read_tree(root) == code | {data: "current"}


async def test_code_that_resembles_a_setting_is_replaced_and_a_shell_variable_stays(tmp_path: Path) -> None:
    root = write(tmp_path / "web", {"a.py": "f()\nnode_id = 1", "env.sh": "heap=1\nNODE_ID=1"})
    source = Source(root, programs=(str(root),))
    own = {"a.py": "f()\nnode_id = 2", "env.sh": "heap=1\nNODE_ID=2"}
    write(root, own)
    await copy_files(source.plan(), source, print)
    assert read_tree(root) == own | {"a.py": "f()\nnode_id = 1"}


async def test_other_distribution_is_copied_only_if_it_is_missing(tmp_path: Path) -> None:
    missing = describe_distribution("b-1", "ns/b.py")
    site = write(tmp_path / "dist-packages", describe_distribution("a-1", "ns/a.py", "ns/old/a.py") | missing)
    source = Source(site, optional=(f"{site}/a.dist-info", f"{site}/b.dist-info"))
    write(site, own := describe_distribution("a-2", "ns/a.py", "ns/new.py"))
    await copy_files(source.plan(), source, print)
    assert read_tree(site) == own | missing
    assert not {"a-1.dist-info", "old"} & {path.name for path in site.rglob("*")}


async def test_other_global_package_is_copied_only_if_it_is_missing(tmp_path: Path) -> None:
    root = write(tmp_path / "node_modules", {"a/new.js": "2", "b/new.js": "2"})
    source = Source(root, optional=(f"{root}/a", f"{root}/b"))
    write(root, {"a/old.js": "1"})
    await copy_files(source.plan(), source, print)
    assert read_tree(root) == {"a/old.js": "1", "b/new.js": "2"}


def test_plan_counts_the_many_files_of_a_program(tmp_path: Path) -> None:
    root = write(tmp_path / "node_modules/app", {"main.js": ""})
    source = Source(root, programs=(str(root),))
    write(root, dict.fromkeys(("main.js", *(f"{number}.js" for number in range(30))), ""))
    assert any(f"{root}/... (30)" in step for step in source.plan().describe())
