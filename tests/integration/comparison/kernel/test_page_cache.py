"""Test that the search attributes the files of root. The test's own memory cgroup stands for the group."""

import fcntl
import mmap
import os
import re
import signal
import time
from pathlib import Path

import pytest

from hasys.comparison import processes
from hasys.comparison.data_paths import DataScope
from hasys.comparison.group_records import GroupRecord
from hasys.comparison.written_data import SETTLE_SECONDS, WrittenDataTracker
from hasys.lab.shell import until
from tests.support.watched_disk import mounted_disk

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


def search(root: Path, cgroups: set[int], since: float) -> list[str]:
    record, scope, now = GroupRecord(running_since=since), DataScope((), root=str(root)), time.time()
    tracker = WrittenDataTracker(record)
    tracker.shared_uids, tracker.memory_cgroups = {0}, cgroups
    tracker.search(scope, now)
    tracker.settle(scope, now + SETTLE_SECONDS + 1)
    return sorted(record.written)


def read_file_clock(path: Path) -> float:
    os.utime(path)
    return path.stat().st_mtime


def test_only_new_unread_files_in_the_cache_of_the_group_count(tmp_path: Path) -> None:
    membership = re.findall(r"^\d+:(?:memory)?:(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE)[:1]
    if not (own := processes.list_memory_cgroups(membership)) or not os.path.exists("/proc/kpagecgroup"):
        pytest.skip("needs the memory controller")
    with mounted_disk(tmp_path / "image", tmp_path / "root") as root:
        files = {name: root / f"data/{name}/1" for name in ("appended", "new", "uncached", "read", "leased")}
        for file in files.values():
            file.parent.mkdir(parents=True)
        files["appended"].write_text("x")
        since = time.time()
        until(lambda: read_file_clock(root) > since, 30, "the clock of the files", every=0.001)
        for name, file in files.items():
            with file.open("ab", buffering=0) as stream:
                if name == "uncached":
                    stream.truncate(mmap.PAGESIZE)
                else:
                    stream.write(bytes(mmap.PAGESIZE))  # This small disk has blocks of less than a page.
        os.utime(files["read"], (time.time() + 1, time.time()))
        with files["leased"].open("r+") as leased:
            fcntl.fcntl(leased, fcntl.F_SETSIG, signal.SIGURG)  # SIGIO would end the test run.
            fcntl.fcntl(leased, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            assert search(root, {max(own) + 1}, since) == []
            assert search(root, own, since) == ["/data/new"]
            assert fcntl.fcntl(leased, fcntl.F_GETLEASE) == fcntl.F_WRLCK
