"""Test the calls with which programs extract and remove many small files, in both write modes."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.directories.environment import Environment, create_environment, snapshot_tree

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
NOBODY = 65534


@pytest.fixture(scope="module", params=[(), ("data",)], ids=["WriteThrough", "WriteBack"])
def pair(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Environment]:
    with create_environment(tmp_path_factory.mktemp("trees"), loss_timeout=30.0, write_back=request.param) as env:
        env.start()
        env.wait_in_sync(*env.nodes)
        yield env


def replicas_are_equal(pair: Environment) -> bool:
    """Compare the replicas after one fsync, which covers all earlier changes."""
    root = os.open(pair.nodes[0].path, os.O_RDONLY)
    os.fsync(root)
    os.close(root)
    return snapshot_tree(pair.nodes[0].path) == snapshot_tree(pair.nodes[1].path)


def test_extracted_archive_keeps_its_attributes_on_both_nodes(pair: Environment, tmp_path: Path) -> None:
    options = ["--owner=7", "--mtime=@1000000000", "--exclude=__pycache__", "-C", str(ROOT / "hasys")]
    subprocess.run(["tar", "cf", tmp_path / "source.tar", *options, "directories"], check=True)
    subprocess.run(["tar", "xf", tmp_path / "source.tar", "-C", pair.nodes[0].path], check=True)
    assert replicas_are_equal(pair)
    subprocess.run(["tar", "df", tmp_path / "source.tar", "-C", pair.nodes[1].path], check=True)
    subprocess.run(["rm", "-r", pair.nodes[0].path / "directories"], check=True)
    assert replicas_are_equal(pair)


def test_user_writes_a_file_that_is_created_read_only(pair: Environment) -> None:
    """Git creates its objects in this way."""
    (directory := pair.nodes[0].path / "objects").mkdir()
    os.chown(directory, NOBODY, NOBODY)
    script = "umask 333 && echo data > file && cat file && rm -f file"
    assert subprocess.check_output(["sh", "-c", script], cwd=directory, user=NOBODY, group=NOBODY) == b"data\n"


def test_user_touches_a_writable_file_of_another_user(pair: Environment) -> None:
    (file := pair.nodes[0].path / "shared").touch()
    file.chmod(0o666)
    os.utime(file, (0, 0))
    subprocess.run(["touch", file.name], cwd=file.parent, user=NOBODY, group=NOBODY, check=True)
    assert file.stat().st_mtime > 0
    assert replicas_are_equal(pair)


def test_removal_during_a_listing_skips_no_entry(pair: Environment) -> None:
    (directory := pair.nodes[0].path / "large").mkdir()
    for number in range(300):  # The names fill several replies.
        (directory / str(number).ljust(250, "x")).touch()
    with os.scandir(directory) as entries:
        for entry in entries:
            os.unlink(entry)
    directory.rmdir()
    assert replicas_are_equal(pair)
