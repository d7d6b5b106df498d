"""Test the inspection of a replicated directory's mount point for existing files and for processes that use it."""

import os
import subprocess
from pathlib import Path

import pytest

from hasys.resources.replicated_directory import mount_points
from tests.support.messages import english
from tests.support.processes import start_sleep


def test_empty_and_excluded_directories_do_not_count_as_files(tmp_path: Path) -> None:
    (tmp_path / ".hasys").mkdir()
    (tmp_path / ".hasys/notes").touch()
    (tmp_path / "a/log").mkdir(parents=True)
    (tmp_path / "a/log/today").touch()
    assert not mount_points.has_files({str(tmp_path): ["a/log"]})
    assert mount_points.has_files({str(tmp_path): []})


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
@pytest.mark.parametrize(
    ("subpath", "options", "reported"), [("", "rw", True), ("/part", "rw", True), ("", "ro", False)]
)
def test_container_that_could_bypass_worker_is_reported(
    tmp_path: Path, subpath: str, options: str, reported: bool
) -> None:
    (tmp_path / "data/part").mkdir(parents=True)
    (tmp_path / "inside").mkdir()
    data = str(tmp_path / "data")
    # The shell waits in a built-in command, so the name of the process is the same before and after "ready".
    script = f"mount -o bind,{options} {data}{subpath} {tmp_path}/inside && echo ready && read line"
    argv = ["unshare", "--mount", "--propagation", "private", "sh", "-c", script]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as container:
        assert container.stdout is not None
        try:
            assert container.stdout.readline() == "ready\n"
            message = english("directory_bypass.in_container", path=data, processes=f"process {container.pid} (sh)")
            assert mount_points.describe_bypassing_writers([data]) == (message if reported else "")
        finally:
            container.kill()


def test_process_using_path_is_reported(tmp_path: Path) -> None:
    assert mount_points.describe_bypassing_writers([str(tmp_path)]) == ""
    holder = start_sleep(cwd=tmp_path)
    try:
        assert mount_points.describe_bypassing_writers([str(tmp_path)]) == english(
            "directory_bypass.in_use", path=tmp_path, processes=f"process {holder.pid} (sleep)"
        )
    finally:
        holder.kill()
        holder.wait()
