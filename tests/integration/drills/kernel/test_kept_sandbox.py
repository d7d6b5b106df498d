"""Test the clients of a kept sandbox, and its limit on disk space, without a cluster."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import anyio
import pytest

from hasys.features.drills.sandbox.clients import RECORD_NAME, SandboxRecord, run_client
from hasys.features.drills.sandbox.clone import CLONE_SUBDIR
from hasys.linux import procfs
from hasys.model.errors import NotFound, Refused
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.util import dataclass_json
from tests.support.messages import has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(200), pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


@contextmanager
def kept_sandbox(run_dir: Path, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Keep the sandbox of an empty group, whose directory ``run_dir``/data is on a disk of 20 MiB."""
    cgroup, data = Cgroup(node_cgroup_path(f"test-{os.getpid()}")), run_dir / "data"
    script = (
        f'mkdir {data} {run_dir}/mounts; mount -t tmpfs -o size=20m x {data}; mkdir -p {data}/{CLONE_SUBDIR}; exec "$@"'
    )
    argv = [
        "unshare",
        "--mount",
        "sh",
        "-ec",
        script,
        "-",
        sys.executable,
        "-P",
        "-m",
        "hasys.features.drills.sandbox",
        "play",
        str(data),
    ]
    argv += ["--keep", "--node=n1", "--groups=web", f"--cgroup={cgroup.path}", f"--folder={run_dir}/mounts", *options]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        try:
            process.stdin.write(b"0\n")
            assert b'"Over"' in process.stdout.readline()
            pid = procfs.process_tree(process.pid)[1]
            record = SandboxRecord(("web",), pid, procfs.started_at(pid), str(cgroup.path))
            (run_dir / RECORD_NAME).write_bytes(dataclass_json.encode(record))
            yield process
        finally:
            anyio.run(cgroup.destroy)


@pytest.mark.parametrize("options", [(), pytest.param(("--systemd",), marks=pytest.mark.deep)])
def test_client_is_confined_and_cannot_fill_the_disk(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], options: tuple[str, ...]
) -> None:
    namespaces = [f"/proc/self/ns/{name}" for name in ("user", "mnt", "net", "pid", "ipc", "uts", "cgroup")]
    with kept_sandbox(tmp_path, *options) as process:
        assert run_client(tmp_path, "web", ["readlink", *namespaces]) == 0
        assert len({*capfd.readouterr().out.split()} - {*map(os.readlink, namespaces)}) == len(namespaces)
        assert run_client(tmp_path, "web", ["runuser", "-u", "nobody", "--", "sh", "-c", "exit 7"]) == 7
        with pytest.raises(NotFound):
            run_client(tmp_path, "other", ["true"])
        with pytest.raises(Refused, match=pattern("drill_sandbox.client_killed")):
            run_client(tmp_path, "web", ["sh", "-c", f"fallocate -l 19600K {tmp_path}/data/file; sleep 100"])
        assert has_message(process.stdout.read().decode(), "drill_sandbox.disk_nearly_full")
        with pytest.raises(NotFound):
            run_client(tmp_path, "web", ["true"])
