"""Use the sandbox that a drill has kept on a node of a lab cluster."""

import subprocess
import sys
from pathlib import Path

from hasys.config import CONFIG_VARIABLE
from tests.support.lab.instrumented import Cluster


def client_command(cluster: Cluster, node: str, group: str, *argv: str) -> list[str]:
    config = f"{CONFIG_VARIABLE}={cluster.folder / node / 'node.yaml'}"
    return cluster.machine(node).command(
        "env", config, *cluster.command("doctor", "drill", group, "--exec", "--", *argv)
    )


def run_client(cluster: Cluster, node: str, group: str, *argv: str, feed: str = "") -> subprocess.CompletedProcess[str]:
    command = client_command(cluster, node, group, *argv)
    result = subprocess.run(command, input=feed, capture_output=True, text=True, timeout=120, check=False)
    sys.stderr.write(result.stderr)
    return result


def change_times(tree: Path) -> dict[Path, int]:
    """Return a value that differs after any write, even that of a lock file that was removed again."""
    return {path: path.lstat().st_ctime_ns for path in (tree, *tree.rglob("*"))}
