"""Give prepared replies to the volume steps that a simulated cluster's nodes receive."""

import json
from collections.abc import Callable, Sequence
from typing import Any

from hasys.model.drbd_volume_config import ReplicaPlan, VolumePlan
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.samples import manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import exited

PLAN = VolumePlan(
    "data", 3, 7789, "ext4", 10, 8, 0,
    (ReplicaPlan("n1", "alpha", "192.0.2.1", "/dev/sdb1"), ReplicaPlan("n2", "beta", "fd00::2", "/dev/vg0/data")),
)  # fmt: skip


class VolumeSteps:
    """Answers each step by calling ``respond``, which returns the output or an error line."""

    def __init__(self, cluster: SimulatedCluster, respond: Callable[[str, str, dict[str, Any]], Any]) -> None:
        self.respond = respond
        self.steps: list[str] = []
        """Each step that a node has run, as ``STEP NODE``."""
        cluster.nodes.run_command = self.run

    async def run(self, node: str, command: Sequence[str]) -> pb.RunResult | None:
        if command[:3] != ["hasys", "node", "volume"]:
            return None
        step, arguments = command[-2:]
        self.steps.append(f"{step} {node}")
        response = self.respond(step, node, json.loads(arguments))
        if isinstance(response, str):
            return exited(1, f"hasys: {response}\n")
        return exited(output=f"{json.dumps(response)}\n")


def respond_ready(step: str, node: str, arguments: dict[str, Any]) -> dict[str, Any] | str:
    """Respond to a step as a node on which all checks pass."""
    if step != "check":
        return {}
    numbers = {"minors": [0] if node == "n1" else [1], "ports": [7788]}
    networks = {"unrouted": [f"192.0.2.{node[-1]}/29"]}
    return {"host": node, "drbd": 8, "disk": arguments["disk"], "size": 1 << 33, **numbers, **networks}


def volume_manifest(name: str, minor: int = 0) -> str:
    """Return the manifest of a volume in the group ``db``."""
    spec = f"drbdResource: {name}, device: /dev/drbd{minor}, mountPoint: /srv/{name}"
    return manifest_of("ReplicatedVolume", name, spec, "db")
