"""Measure what a change of the layout, or a file that is touched offline, costs beside a large busy file.

    python -m bench.layout_changes [--megabytes 300]

Requires root. Two workers replicate one file that fills about 60 % of their disks, at a tenth of the size and at the
full size. For each change, both workers restart, and a program writes random pages before and during the resync. The
baseline is a restart without a change. The bytes are those that the Standby's connections have received.
"""

import argparse
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from bench.failover import describe_host
from hasys.directories.control_protocol import Directory
from hasys.directories.storage import standby_read_only_mount
from tests.support.directories.environment import Environment, Node, create_environment

PAGE_BYTES, PAGES = 4096, 100
CHANGES: dict[str, dict[str, tuple[str, ...]]] = {
    "plain restart": {"data": ()},
    "exclusion added": {"data": ("*.pid",)},
    "exclusion removed": {"data": ()},
    "path added": {"data": (), "more": ()},
    "path removed": {"data": ()},
    "touched service.pid": {"data": ()},
}
"""The directories and their exclusions after each change."""


def received_bytes(node: Node) -> int:
    sockets = subprocess.run(["ss", "-tin", f"sport = :{node.port}"], check=True, capture_output=True, text=True)
    return sum(map(int, re.findall(r"bytes_received:(\d+)", sockets.stdout)))


def quarantined_bytes(node: Node) -> int:
    return sum(file.stat().st_blocks * 512 for file in node.path.glob(".hasys/kept-*/**/*") if file.is_file())


def write_pages(path: Path, pause: float) -> None:
    with path.open("r+b", buffering=0) as file:
        for page in random.sample(range(path.stat().st_size // PAGE_BYTES), PAGES):
            os.pwrite(file.fileno(), os.urandom(PAGE_BYTES), page * PAGE_BYTES)
            time.sleep(pause)


def restart(env: Environment, change: str) -> None:
    n1, n2 = env.nodes
    for node in env.nodes:
        node.stop()
        assert node.settings is not None
        directories = (
            Directory(name, str(node.path.with_name(name)), paths) for name, paths in CHANGES[change].items()
        )
        node.settings = replace(node.settings, directories=tuple(directories))
    if change.startswith("touched"):
        standby_read_only_mount.unmount(str(n2.path))
        (n2.path / change.split()[1]).touch()
    n1.start()
    n1.promote()
    write_pages(n1.path / "database", 0)
    n2.start()
    write_pages(n1.path / "database", 0.01)
    env.assert_identical()


def measure(env: Environment, megabytes: int) -> None:
    n1, n2 = env.nodes
    for node in env.nodes:
        node.create_disk(10 + megabytes * 18 // 10)
        node.path.with_name("more").mkdir()
    (n1.path / "service.pid").write_text("1")
    with (n1.path / "database").open("wb") as file:
        file.writelines(os.urandom(1 << 20) for _ in range(megabytes))
    env.start()
    env.wait_in_sync(n1, n2)
    baseline = 0
    for change in CHANGES:
        restart(env, change)
        sent = received_bytes(n2)
        baseline = baseline or sent
        print(
            f"{megabytes} MiB, {change}: {sent / 1e6:.2f} MB sent ({sent / baseline:.2f}x),"
            f" {quarantined_bytes(n2) / 1e6:.2f} MB in the quarantine",
            flush=True,
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=300)
    args = parser.parse_args()
    print(f"{describe_host()}\neach case writes {2 * PAGES * PAGE_BYTES / 1e6:.2f} MB")
    for megabytes in (args.megabytes // 10, args.megabytes):
        with tempfile.TemporaryDirectory() as base, create_environment(Path(base), direct=True) as env:
            measure(env, megabytes)
    return 0


if __name__ == "__main__":
    sys.exit(main())
