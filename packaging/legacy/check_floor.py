"""Exit with status 3 if this machine runs a cluster that is too old for a rolling upgrade.

The installed hasys runs this program, so it must work with 0.6.0 and on Python 3.11.
"""

import contextlib
import os
import re
import sys
from pathlib import Path

import hasys

FLOOR_LEVEL = 35
PROCESSES = {("store", "run"), ("guard", "run"), ("agent", "run"), ("witness", "serve")}


def list_running() -> list[tuple[Path, list[str]]]:
    running = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
            if words[0] == sys.executable and PROCESSES & set(zip(words, words[1:], strict=False)):  # noqa: RUF007
                running.append((process, words))
    return running


def find_old_cluster(running: list[tuple[Path, list[str]]]) -> str:
    from hasys.config.node_yaml_parser import load
    from hasys.model.errors import HasysError
    from hasys.node.installation.upgrade_restart import _query_cluster
    from hasys.node.shared_witness.registry import Registry

    paths = {process / "cwd" / words[words.index("--config") + 1] for process, words in running if "--config" in words}
    configs = [load(path) for path in {path.resolve() for path in paths}]
    if any("serve" in words for _, words in running):
        configs += Registry().configs().values()
    for config in configs:
        with contextlib.suppress(HasysError):  # If no store answers, the new version checks the level at its start.
            (cluster,) = _query_cluster(config, lambda client: client.list("Cluster", stale=True)).objects
            if (level := cluster.cluster.status.level) < FLOOR_LEVEL:
                return f"cluster {config.cluster} is at level {level}, because a member is older than 0.6.0"
    return ""


def find_obstacle() -> str:
    if not (running := list_running()):
        return ""
    release = tuple(map(int, re.findall(r"\d+", hasys.__version__)[:3]))
    if (release, "dev" not in hasys.__version__) < ((0, 6, 0), True):
        return f"this machine runs version {hasys.__version__}"
    return find_old_cluster(running)


if obstacle := find_obstacle():
    sys.stderr.write(
        f"hasys: nothing was changed: {obstacle}. Upgrade every member to 0.6.0 first, and wait until the cluster has"
        f" level {FLOOR_LEVEL}. Or stop hasys on every member, and then install this package on all of them.\n"
    )
    sys.exit(3)
