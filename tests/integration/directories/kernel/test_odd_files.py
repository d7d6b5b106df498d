"""Test files that copying tools often mishandle: immutable and append-only files, and extreme timestamps."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.directories.environment import create_environment

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_immutable_and_append_only_files_are_replicated_and_stay_usable(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(20)
            (node.path / "site").mkdir()
            for name, flag in ((".user.ini", "+i"), ("audit.log", "+a"), ("", "+i")):
                if name:
                    (node.path / "site" / name).write_text(f"{node.name}\n")
                subprocess.run(["chattr", flag, node.path / "site" / name], check=True)
        env.start()
        with (n1.path / "site/audit.log").open("a") as log:
            log.write("more\n")
        env.wait_in_sync(n1, n2)
        (n1.path / "site/.user.ini").unlink()
        assert set(env.assert_identical()) == {"site", "site/audit.log"}
        assert (n2.path / "site/audit.log").read_text() == "n1\nmore\n"


def test_extreme_timestamps_are_replicated_without_stopping_the_worker(tmp_path: Path) -> None:
    years = {"1601": -11_644_473_600, "1913": -1_800_000_000, "2300": 10_413_792_000, "2440": 14_830_000_000}
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(20)
        for name, timestamp in years.items():
            (n1.path / f"old-{name}").write_text(name)
            os.utime(n1.path / f"old-{name}", (timestamp, timestamp))
        env.start()
        for name, timestamp in years.items():
            (n1.path / name).write_text(name)
            os.utime(n1.path / name, (timestamp, timestamp))
        env.wait_in_sync(n1, n2)
        for name in years:
            assert (n1.path / name).stat().st_mtime_ns == (n2.path / name).stat().st_mtime_ns
        assert (n2.path / "1913").stat().st_mtime == years["1913"]
        assert n1.is_alive
