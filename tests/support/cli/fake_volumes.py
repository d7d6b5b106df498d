"""A fake cluster that responds to the volume commands."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from hasys.api.schema.kinds import Ref
from hasys.model.drbd_volume_config import ReplicaPlan, VolumePlan
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster

PLAN = VolumePlan(
    "data", 3, 7789, "ext4", 10, 8, 0,
    (ReplicaPlan("n1", "alpha", "192.0.2.1", "/dev/sdb1"), ReplicaPlan("n2", "beta", "fd00::2", "/dev/vg0/data")),
)  # fmt: skip


class FakeVolumeCluster(FakeCluster):
    """A cluster whose nodes answer each step by calling ``respond``, which returns the output or an error line."""

    def __init__(self, respond: Callable[[str, str, dict[str, Any]], dict[str, Any] | str]) -> None:
        super().__init__()
        self._respond = respond
        self.steps: list[str] = []
        for number, name in enumerate(("n1", "n2"), 1):
            node = pb.Node(metadata=pb.Metadata(name=name))
            node.spec.addresses.append(f"192.0.2.{number}")
            self.put(node)

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        step, arguments = spec.command[-2:]
        self.steps.append(f"{step} {spec.node}")
        response = self._respond(step, spec.node, json.loads(arguments))
        operation = pb.Operation(spec=spec)
        operation.status.state = "Failed" if isinstance(response, str) else "Succeeded"
        operation.status.run.output = (
            f"hasys: {response}\n" if isinstance(response, str) else f"{json.dumps(response)}\n"
        )
        return operation

    async def status(self, group: str = "") -> api.StatusResponse:
        if group and Ref("Group", "", group) not in self.objects:
            raise NotFound(f"Group {group!r} does not exist")
        return await super().status(group)


def respond_ready(step: str, node: str, arguments: dict[str, Any]) -> dict[str, Any] | str:
    """Respond to a step as a node on which all checks pass."""
    if step != "check":
        return {}
    numbers = {"minors": [0] if node == "n1" else [1], "ports": [7788]}
    return {"host": node, "drbd": 8, "disk": arguments["disk"], "size": 1 << 33, **numbers}


def use_cluster(monkeypatch: pytest.MonkeyPatch, cluster: FakeCluster) -> None:
    monkeypatch.setattr("hasys.cli.cluster_connection.connect", lambda: cluster)
