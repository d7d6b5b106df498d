"""Test that the commit of a deployed Git checkout counts as a release, and that a repair carries it over."""

import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.comparison.machine import Machine
from hasys.comparison.software.releases import read_release
from hasys.features.protect.steps.preparation.file_copy import copy_files
from hasys.features.protect.steps.preparation.file_survey import FileSurvey
from hasys.model.difference_rules import NodeFact, assess
from hasys.reconciler.upgrades.programs import DataRelease
from tests.integration.comparison.machines import Node
from tests.integration.comparison.software import NPM, VENV, create_pair, install, read_releases
from tests.support.offered_tree import Source
from tests.support.surveyed_files import NO_PACKAGES, open_files, write

NAME = "app.service:commit"
KEY = f"version:{NAME}"
SHOP = {"/srv/shop/app.py": "1", "/srv/shop/package.json": '{"version": "1"}', "/srv/shop/run": "#!/bin/sh\n"}


def git(root: Path, *arguments: str) -> str:
    identity = ("-c", "user.name=Kim", "-c", "user.email=kim@example.com")
    environment = {"PATH": "/usr/bin:/bin", "GIT_CONFIG_NOSYSTEM": "1"}
    command = ["git", "-C", str(root), *identity, *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True, env=environment).stdout


def commit(root: Path, files: Mapping[str, str]) -> None:
    git(write(root, dict(files)), "init", "--initial-branch=live/shop")
    git(root, "add", ".")
    git(root, "commit", "--allow-empty", "--message=Change")


def create_node(root: Path, unit: str = "ExecStart=python3 /srv/shop/app.py") -> tuple[Node, Path]:
    install(node := create_pair(root, unit)[0], SHOP)
    commit(shop := node.root / "srv/shop", {})
    return node, shop


def open_machine(root: str = "") -> Machine:
    (machine := Machine(root)).begin_pass(())
    return machine


@pytest.mark.parametrize(
    "unit",
    [
        "ExecStart=python3 /srv/shop/app.py",
        "ExecStart=/srv/shop/run",
        "ExecStart=/usr/local/bin/start",
        "WorkingDirectory=/srv/shop\nExecStart=/opt/gw/venv/bin/python -m app",
        "ExecStart=/opt/gw/venv/bin/python -m shop",
    ],
)
def test_new_commit_is_another_release_and_an_edit_is_not(tmp_path: Path, unit: str) -> None:
    node, shop = create_node(tmp_path, unit)
    editable = '{"dir_info": {"editable": true}, "url": "file:///srv/shop"}'
    install(node, {"/usr/local/bin/start": "#!/bin/sh\ncd /srv/shop\nexec python3 app.py"})
    install(node, {f"{VENV}/shop-1.dist-info/direct_url.json": editable})
    old = read_releases(node)
    write(shop, {"app.py": "edited", "local.py": "node = 'n1'"})
    git(shop, "gc")
    assert read_releases(node) == old
    assert read_release(open_machine(str(node.root)), NAME).tree == "/srv/shop"
    commit(shop, {})
    new = read_releases(node)
    assert DataRelease(old[KEY]).move_to(new[KEY]).forbids(old[KEY])
    assert new == old | {KEY: new[KEY]}
    git(shop, "checkout", "HEAD^")
    assert read_releases(node) == old


def test_script_outside_the_usual_places_has_its_commit(tmp_path: Path) -> None:
    node, _ = create_node(tmp_path, "ExecStart=python3 /var/www/blog/app.py")
    commit(node.root / "var/www/blog", {"app.py": "1"})
    assert list(read_releases(node)) == [KEY]


@pytest.mark.parametrize("is_packed", [False, True])
def test_poll_notices_a_pull_without_looking_at_the_code(tmp_path: Path, is_packed: bool) -> None:
    node, shop = create_node(tmp_path)
    git(tmp_path, "clone", str(shop), "origin")
    commit(tmp_path / "origin", {"schema.sql": "2"})
    git(shop, "pack-refs", *["--all"] * is_packed)
    assert read_release(machine := open_machine(str(node.root)), NAME).version
    git(write(shop, {"other.py": ""}), "fetch", str(tmp_path / "origin"))
    assert not machine.has_changed()
    git(shop, "pull", str(tmp_path / "origin"))
    assert machine.has_changed()


@pytest.mark.parametrize(
    ("unit", "root"),
    [
        ("ExecStart=java -jar /opt/erp/erp.jar", "/opt/erp"),
        ("ExecStart=/opt/gw/venv/bin/python -m shop", "/opt/gw"),
        ("ExecStart=/usr/local/bin/board", "/usr/local"),
        (f"ExecStart=node /root/.nvm{NPM}/board/cli.js", "/root/.nvm"),
        ("ExecStart=python3 /root/tool/a.py", "/root"),
        ("ExecStart=python3 /home/kim/local/src/local.py", "/home/kim"),
    ],
)
def test_repository_that_does_not_provide_the_program_is_no_release(tmp_path: Path, unit: str, root: str) -> None:
    node, _ = create_node(tmp_path, unit)
    files = ("/root/tool/a.py", f"/root/.nvm{NPM}/board/cli.js", f"{VENV}/shop-1.dist-info/direct_url.json")
    install(node, dict.fromkeys(files, '{"dir_info": {}, "url": "file:///opt/gw"}'))
    commit(node.root / root[1:], {})
    assert KEY not in read_releases(node)


@pytest.mark.parametrize("head", ["", "ref: refs/heads/unborn", "ref: refs/../../app.py", "\0" * 40])
def test_checkout_without_a_commit_or_in_local_paths_has_no_release(tmp_path: Path, head: str) -> None:
    node, shop = create_node(tmp_path)
    assert read_releases(node, ("/srv/shop",)) == {}
    write(shop, {".git/HEAD": head, "app.py": "a" * 40})
    assert KEY not in read_releases(node)


@pytest.mark.parametrize("other", [{}, {"version": "build-2"}])
def test_standby_without_the_commit_is_not_redundant(other: dict[str, str]) -> None:
    assert assess(KEY, NodeFact("n1", {"version": "build-1"}, {}), NodeFact("n2", other, {})).is_breaking


def offer(root: Path) -> Source:
    survey = FileSurvey(open_files("n1"), NO_PACKAGES)
    survey.add_checkout(str(root))
    entries = survey.list_entries()
    contents = {entry.path: Path(entry.path).read_bytes() for entry in entries if entry.type == "file"}
    assert next(iter(contents)) == f"{root}/app.py", "an interrupted copy must not claim the commit"
    source = Source(root)
    source.blueprint = replace(source.blueprint, entries=entries, optional=tuple(survey.optional))
    source.contents = contents
    return source


@pytest.mark.anyio
@pytest.mark.parametrize("has_clone", [False, True])
@pytest.mark.parametrize("command", ["status", "gc", "checkout --detach"])
async def test_repair_gives_the_standby_the_commit(tmp_path: Path, has_clone: bool, command: str) -> None:
    commit(shop := tmp_path / "shop", {"app.py": "1", "legacy.py": "1"})
    shutil.copytree(shop, standby := tmp_path / "standby")
    git(standby, "config", "core.editor", "ed")
    if not has_clone:
        shutil.rmtree(standby / ".git")
    (shop / "legacy.py").unlink()
    commit(shop, {"app.py": "2"})
    git(shop, *command.split())
    write(shop, {".git/hooks/post-merge": "", ".git/index.lock": ""})
    release = read_release(open_machine(), name := f"{shop}/app.py:commit").version

    source = offer(shop)
    standby.rename(shop)
    await copy_files(source.plan(), source, print)

    assert read_release(open_machine(), name).version == release != ""
    assert list(source.plan().describe()) == []
    assert git(shop, "status", "--short") == "?? legacy.py\n"
    git(shop, "fsck")
    assert ("editor" in (shop / ".git/config").read_text()) == has_clone
    assert not {"post-merge", "index.lock"} & {path.name for path in shop.rglob("*")}
