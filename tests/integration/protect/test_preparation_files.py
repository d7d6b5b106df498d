"""Survey a tree, put another in its place, and restore the first from the blueprint."""

import os
from pathlib import Path

import pytest

from hasys.features.protect.steps.preparation.blueprint import GROUP, USER
from hasys.features.protect.steps.preparation.file_copy import copy_files
from hasys.features.protect.steps.preparation.renumbering import change_owners
from hasys.model.errors import Refused
from hasys.util.offers import MAX_READ_BYTES
from tests.support.messages import pattern
from tests.support.offered_tree import Source
from tests.support.surveyed_files import open_files, write

pytestmark = pytest.mark.anyio

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="changes owners")


async def test_tree_arrives_with_links_modes_and_attributes(tmp_path: Path) -> None:
    files = {"bin/run": "x" * (2 * MAX_READ_BYTES + 5), "empty": "", os.fsdecode("한글".encode("euc-kr")): "y"}
    root = write(tmp_path / "app", {**files, "data/record": "replicated", "server.log": "local"})
    (root / "bin/run").chmod(0o2750)
    os.setxattr(root / "bin/run", "user.origin", b"\xff")
    (root / "current").symlink_to("bin/")
    (root / "twin").hardlink_to(root / "bin/run")
    source = Source(root, root / "data")
    await copy_files(source.plan(), source, print)
    assert {name: (root / name).read_text() for name in files} == files
    assert (root / "current/run").samefile(root / "twin")
    assert ((root / "twin").stat().st_mode & 0o7777, os.getxattr(root / "twin", "user.origin")) == (0o2750, b"\xff")
    assert not {"data", "server.log"} & set(os.listdir(root))
    assert list(source.plan().describe()) == []


async def test_everything_that_is_lost_is_listed_for_the_quarantine(tmp_path: Path) -> None:
    root = write(tmp_path / "app", {"a": "new", "b": "file", "c/d": "nested", "own.conf": "name = n1"})
    source = Source(root, mirrored=(str(root),))
    write(root, {"a": "old", "b/inner": "", "c": "file", "own.conf": "name = n2", "extra": ""})
    os.utime(root / "a", (2**32, 2**32))
    plan = source.plan()
    assert plan.newer == [f"{root}/a"]
    assert (plan.replaced, plan.removed) == ([f"{root}/{name}" for name in "abc"], [f"{root}/extra"])
    await copy_files(plan, source, print)
    assert [(root / name).read_text() for name in ("a", "b", "c/d", "own.conf")] == [
        "new",
        "file",
        "nested",
        "name = n2",
    ]


async def test_link_that_appears_after_the_plan_is_not_followed(tmp_path: Path) -> None:
    root, other = write(tmp_path / "app", {"file": "new"}), write(tmp_path / "other", {"file": "kept"})
    source = Source(root)
    root.mkdir()
    plan = source.plan()
    root.rmdir()
    root.symlink_to(other)
    with pytest.raises(Refused, match=pattern("preparation.path_changed")):
        await copy_files(plan, source, print)
    assert (other / "file").read_text() == "kept"


@needs_root
def test_users_link_selects_no_file_of_root(tmp_path: Path) -> None:
    root = write(tmp_path, {"app/file": "", "secret": "", "certificate": ""}) / "app"
    for name in ("secret", "certificate"):
        (root / name).symlink_to(f"../{name}")
    os.lchown(root / "secret", 4242, 4242)
    assert Source(root).contents.keys() == {f"{root}/file", f"{tmp_path}/certificate"}


def test_identity_and_jobs_are_off_limits() -> None:
    files = open_files("n1")
    local = """/etc/shadow- /etc/ssh/sshd_config /etc/hasys/c/node.yaml /etc/fstab /etc/netplan/a.yaml /etc/hosts
        /home/a/.ssh/id_rsa /etc/cron.d/a /etc/hasys-jobs/a /etc/systemd/system/multi-user.target.wants/a.service"""
    assert all(map(files.is_off_limits, local.split()))
    assert not any(map(files.is_off_limits, ("/etc/ssl/private/a.key", "/etc/systemd/system/a.service", "/opt/a")))


@needs_root
def test_new_id_keeps_special_bits_and_spares_replicas_and_containers(tmp_path: Path) -> None:
    names = ("program", "replica/file", "container/etc/os-release", "container/usr/file")
    write(tmp_path, dict.fromkeys(names, ""))
    (tmp_path / "link").symlink_to("replica/file")
    for name in (*names, "link"):
        os.lchown(tmp_path / name, 4242, 4242)
    (tmp_path / "program").chmod(0o6755)
    change_owners(str(tmp_path), {(USER, 4242): 500, (GROUP, 4242): 501}, [f"{tmp_path}/replica"])
    assert [(tmp_path / name).lstat().st_uid for name in (*names, "link")] == [500, 4242, 4242, 4242, 500]
    assert ((info := (tmp_path / "program").stat()).st_gid, info.st_mode & 0o7777) == (501, 0o6755)
