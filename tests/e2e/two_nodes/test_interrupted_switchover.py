"""Test that the README's pair needs no operator if a server loses power while a switchover stops its groups."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import WAIT_SECONDS, DatabaseService, DirectoryService, GatewayServices

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

DATA = {DirectoryService.group: "data", DatabaseService.group: "db-server"}


def slow_stop_manifest(group: str, moment: str, after: list[str]) -> str:
    """Return a resource whose stop lasts for as long as its machine has the file ``/run/MOMENT``."""
    script = f"while test -e /run/{moment}; do touch /run/stopping-{group}; sleep 0.2; done"
    spec = {
        "run": {"command": ["echo", f"{group}-{moment}-started"]},
        "undo": {"command": ["sh", "-c", script]},
        "after": after,
    }
    metadata = {"name": f"{group}-{moment}", "group": group}
    return (
        "---\n" + json.dumps({"apiVersion": "hasys/v1", "kind": "Command", "metadata": metadata, "spec": spec}) + "\n"
    )


@pytest.fixture(scope="module")
def pair() -> Iterator[GatewayServices]:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService, DatabaseService], profile="default")
        for group, data in DATA.items():
            pair.cluster.wait_settled(group, timeout=WAIT_SECONDS)
            pair.cluster.apply(slow_stop_manifest(group, "before-data", [data]))
            pair.cluster.apply(slow_stop_manifest(group, "after-data", []))
            pair.cluster.hasys("config", "set", data, f"after={group}-after-data", "--yes", timeout=WAIT_SECONDS)
        yield pair


@pytest.mark.parametrize("moment", ["before-data", "after-data"])
@pytest.mark.parametrize("role", ["source", "target"])
def test_survivor_serves_with_every_write(pair: GatewayServices, role: str, moment: str) -> None:
    source, target = pair.settle()
    machine, lost = pair.cluster.machine(source), source if role == "source" else target
    machine.run("sh", "-c", f"rm -f /run/stopping-*; touch /run/{moment}")
    with ThreadPoolExecutor() as commands:
        for group in DATA:
            commands.submit(pair.cluster.on_node, lost, "switchover", group, "--to", target, "--yes")
        until(lambda: machine.run("ls", "/run").count("stopping-") == len(DATA), WAIT_SECONDS, "the stops to begin")
        pair.lab.power_off(lost)
    if lost == target:
        machine.run("rm", f"/run/{moment}")
    pair.wait_for_answers()
    (survivor,) = {source, target} - {lost}
    assert not any(service.missing(survivor) for service in pair.services)

    active, _ = pair.settle()
    assert not any(service.missing(active) for service in pair.services)
