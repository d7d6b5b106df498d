"""The files that explain a violation: logs, the clients' records, and what hasys reports on each node."""

import shutil
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from tests.e2e.randomized.lifecycle.world import World

_COMMANDS = (
    "status", "status -o json", "node list", "data status", "config get postgresqls -o yaml", "events --limit 300",
)  # fmt: skip


def save(world: World, directory: Path, broken: Collection[str] = ()) -> None:
    """Save the present state. The disks of the ``broken`` nodes are not read, because they may hang."""
    directory.mkdir(parents=True, exist_ok=True)
    data, nodes = world.lab.record.data, [node for node in world.cluster.nodes if node not in broken]
    (directory / "host-load").write_text(Path("/proc/loadavg").read_text())
    for file in (*data.glob("*.log"), *data.glob("acknowledged-*"), *world.manager.home.glob("*.db*")):
        shutil.copy(file, directory)
    for node in nodes:
        with suppress(OSError):  # Its disk has failed.
            for file in (data / node).glob("var-log-postgresql/*.log"):
                shutil.copy(file, directory / f"{node}-{file.name}")
    (directory / "alerts").write_text(
        "".join(f"{alert.subject} {alert.reasons}\n" for alert in world.manager.receiver.alerts)
    )
    for node in world.powered(nodes):
        (directory / f"{node}.tail").write_text(world.cluster.machine(node).tail(300))
        (directory / f"{node}.status").write_text(_reports(world, node))
    world.log(f"    evidence: {directory}")


def _reports(world: World, node: str) -> str:
    with ThreadPoolExecutor(len(_COMMANDS)) as pool:  # Without a majority, each command waits for its timeout.
        return "\n".join(pool.map(lambda line: f"# hasys {line}\n{world.output(node, *line.split())}", _COMMANDS))
