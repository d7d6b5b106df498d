"""Test which files Compose reads for a project, and who can change them."""

import grp
import os
import pwd
import struct
from pathlib import Path

import pytest

from hasys.features.protect.steps.services.generated import project_unit
from hasys.features.protect.steps.services.generated.project_files import (
    MAX_DOCUMENT_BYTES,
    check_owners,
    check_write_access,
    list_inputs,
)
from hasys.node.compose.containers import LABEL_PREFIX, Container
from hasys.node.compose.project import Project
from hasys.util import commands, docker
from tests.support.messages import has_message
from tests.support.surveyed_files import write

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="changes owners")

USER, OPERATOR, DOCKER = 4242, 4243, 4244
FILES = {
    "shop/compose.yml": """
include: [../mail/compose.yml, {path: [../cache/a.yml, ../cache/b.yml], env_file: ../cache/values}]
x-common: &common {env_file: [{path: common.env}]}
services:
  web: {<<: *common, extends: {file: ../base/web.yml, service: web}}
  worker: {extends: web, env_file: ~/worker.env}
""",
    "shop/.env": "",
    "shop/common.env": "",
    "home/worker.env": "",
    "base/web.yml": "services: {web: {env_file: web.env, extends: {file: all/root.yml, service: root}}}",
    "base/web.env": "",
    "base/all/root.yml": "services: {root: {image: nginx}}",
    "mail/compose.yml": "services: {mail: {image: postfix, env_file: mail.env}}",
    "mail/.env": "",
    "mail/mail.env": "",
    "cache/a.yml": "services: {cache: {image: redis}}",
    "cache/b.yml": "services: {cache: {env_file: cache.env}}",
    "cache/cache.env": "",
    "cache/values": "",
}


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    """Each user has a private group, and the operator may use Docker."""
    names = {0: "root", USER: "kim", OPERATOR: "lee"}
    users = {uid: pwd.struct_passwd((name, "x", uid, uid, "", "/", "")) for uid, name in names.items()}
    groups = {gid: grp.struct_group((name, "x", gid, [])) for gid, name in names.items()}
    groups[DOCKER] = grp.struct_group(("docker", "x", DOCKER, ["lee"]))
    monkeypatch.setattr(pwd, "getpwuid", users.__getitem__)
    monkeypatch.setattr(pwd, "getpwall", users.values)
    monkeypatch.setattr(grp, "getgrgid", groups.__getitem__)
    monkeypatch.setattr(grp, "getgrall", groups.values)
    monkeypatch.setattr(os, "getgrouplist", lambda name, gid: [gid, *[DOCKER] * (name == "lee")])
    write(tmp_path, FILES)
    for path in tmp_path.rglob("*"):
        path.chmod(0o755)
    return Project("shop", f"{tmp_path}/shop", (f"{tmp_path}/shop/compose.yml",), home=f"{tmp_path}/home")


def check(project: Project) -> list[str]:
    return [*check_owners(project), *check_write_access(project, {})]


def test_files_are_followed_through_includes_extensions_and_anchors(project: Project, tmp_path: Path) -> None:
    assert set(filter(os.path.isfile, list_inputs(project))) == {f"{tmp_path}/{name}" for name in FILES}


@pytest.mark.parametrize(
    "text",
    [
        "[",
        "[a]",
        "services: [a]",
        "include: [[a], {path: {a: b}}]",
        "include: [b.yml]",
        r'include: ["\0"]',
        r'a: "\U7FFFFFFF"',
        r'a: "\UFFFFFFFF"',
        r'include: ["\uD800"]',
    ],
)
def test_invalid_or_circular_file_hides_no_other(project: Project, tmp_path: Path, text: str) -> None:
    (tmp_path / "cache/b.yml").write_text(text)
    assert {f"{tmp_path}/{name}" for name in FILES if name != "cache/cache.env"} <= set(list_inputs(project))


def test_oversized_file_is_listed_but_not_parsed(project: Project, tmp_path: Path) -> None:
    (tmp_path / "cache/b.yml").write_text(FILES["cache/b.yml"] + "\n" * MAX_DOCUMENT_BYTES)
    assert {f"{tmp_path}/{name}" for name in FILES} - set(list_inputs(project)) == {f"{tmp_path}/cache/cache.env"}


@needs_root
@pytest.mark.parametrize("name", ["shop", *FILES])
def test_owner_and_group_of_each_file_need_access_to_docker(project: Project, tmp_path: Path, name: str) -> None:
    (path := tmp_path / name).chmod(0o775)
    for owner in ((0, 0), (0, DOCKER), (OPERATOR, OPERATOR)):
        os.chown(path, *owner)
        assert check(project) == []
    os.chown(path, USER, 0)
    (obstacle,) = check_owners(project)
    assert has_message(obstacle, "compose.untrusted_owner")
    assert obstacle.endswith(f"chown root: {path}")
    os.chown(path, 0, USER)
    (warning,) = check(project)
    assert has_message(warning, "compose.untrusted_writers")
    assert str(path) in warning
    path.chmod(0o755)
    assert check(project) == []


@needs_root
def test_directory_above_a_file_counts_unless_it_is_sticky(project: Project, tmp_path: Path) -> None:
    (tmp_path / "base").chmod(0o1777)
    assert check(project) == []
    (tmp_path / "base").chmod(0o777)
    assert has_message(check(project)[0], "compose.untrusted_writers")
    (tmp_path / "base").chmod(0o755)
    os.chown(tmp_path / "base", USER, 0)
    assert has_message(check(project)[0], "compose.untrusted_writers")


@needs_root
@pytest.mark.parametrize(("uid", "mask", "count"), [(USER, 6, 1), (USER, 4, 0), (OPERATOR, 6, 0)])
def test_access_control_list_counts(project: Project, uid: int, mask: int, count: int) -> None:
    entries = ((1, 6, -1), (2, 6, uid), (4, 4, -1), (16, mask, -1), (32, 4, -1))
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    os.setxattr(project.files[0], "system.posix_acl_access", acl)
    assert len(check(project)) == count


def test_container_that_can_write_an_included_file_is_reported(project: Project, tmp_path: Path) -> None:
    assert has_message(next(check_write_access(project, {f"{tmp_path}/mail": True})), "compose.writable_project")


def test_file_in_the_home_of_the_owner_is_copied(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """Compose expands ~ to the home of whoever runs it, and only the owner's home gives the running containers."""
    labels = {"project": "shop", "project.working_dir": project.directory, "project.config_files": project.files[0]}
    config = {"Image": "shop", "Labels": {LABEL_PREFIX + name: value for name, value in labels.items()}}
    container = Container({"Config": config, "State": {"Running": True}, "Mounts": []})
    monkeypatch.setattr(pwd, "getpwuid", lambda uid: pwd.struct_passwd(("kim", "x", uid, uid, "", project.home, "")))
    monkeypatch.setattr(docker, "run", lambda *argv, **_: commands.Result(argv, 0, b""))
    monkeypatch.setattr(Project, "compose", lambda _, *argv: commands.Result(argv, 0, b""))
    monkeypatch.setattr(Project, "find_outdated", lambda own, items, **_: [] if own.home == project.home else items)
    assert f"{project.home}/worker.env" in project_unit.list_paths([container])
