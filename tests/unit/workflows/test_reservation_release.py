"""Test that a deletion leaves the shared disks of a stopped group usable."""

from pathlib import Path
from typing import Any

import pytest

from hasys.api.schema.manifest import to_yaml
from hasys.api.schema.node_steps import volume_steps
from hasys.api.schema.node_steps.base import StepCall
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import reply_to_steps
from tests.support.messages import has_message
from tests.support.workflows.manifests import group_manifest, manifest


def stop_group(simulation: SimulatedCluster, disks: str, attached_to: str) -> list[tuple[str, ...]]:
    """Create a stopped group with a disk for each letter. Return a list that collects the releases."""
    released: list[tuple[str, ...]] = []

    async def reply_to(node: str, call: StepCall[Any]) -> bool | None:
        if call.step is not volume_steps.unreserve:
            return None
        assert not simulation.names("SharedDisk")
        released.extend([tuple(call.command)] if node == attached_to else [])
        return node == attached_to

    resources = (
        manifest("SharedDisk", name, "web", device=f"/dev/sd{name}", mountPoint=f"/srv/{name}") for name in disks
    )
    simulation.apply(group_manifest("web"), *resources)
    simulation.operate("Stop", group="web")
    simulation.nodes.run_command = reply_to_steps(reply_to)
    return released


@pytest.mark.parametrize("target", ["group/web", "shareddisk/b"])
def test_node_with_the_device_releases_it(simulation: SimulatedCluster, target: str) -> None:
    released = stop_group(simulation, "b", "n2")
    simulation.must_run("config", "delete", target, "--dry-run")
    assert released == []
    output = simulation.must_run("config", "delete", target)
    assert released == [tuple(volume_steps.unreserve("/dev/sdb", "web").command)]
    assert not has_message(output, "shared_disk.reservation_may_remain")


def test_pruning_releases_the_disk(simulation: SimulatedCluster, tmp_path: Path) -> None:
    released = stop_group(simulation, "b", "n2")
    (file := tmp_path / "web.yaml").write_text(to_yaml(group_manifest("web"), status=False))
    simulation.must_run("apply", "--prune", "--dry-run", str(file))
    assert released == []
    simulation.must_run("apply", "--prune", str(file))
    assert released == [tuple(volume_steps.unreserve("/dev/sdb", "web").command)]


@pytest.mark.parametrize(("disks", "attached_to"), [("b", ""), ("bc", "n1")], ids=["no node has it", "another disk"])
def test_reservation_that_may_remain_is_reported(simulation: SimulatedCluster, disks: str, attached_to: str) -> None:
    released = stop_group(simulation, disks, attached_to)
    output = simulation.must_run("config", "delete", "shareddisk/b")
    assert has_message(output, "shared_disk.reservation_may_remain")
    assert released == []
