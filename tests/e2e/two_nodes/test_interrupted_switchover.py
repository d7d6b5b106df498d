"""Test that the README's pair keeps serving if a server loses power while a switchover stops its groups."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import (
    WAIT_SECONDS,
    AddressService,
    DatabaseService,
    DirectoryService,
    GatewayServices,
)

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

DATA = {DirectoryService.group: "data", DatabaseService.group: "db-server"}


def slow_stop_manifest(group: str, moment: str, after: list[str]) -> str:
    """Return a resource whose stop lasts for as long as its machine has the file ``/run/MOMENT-GROUP``."""
    script = f"while test -e /run/{moment}-{group}; do touch /run/stopping-{group}; sleep 0.2; done"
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
    machine.run("sh", "-c", f"rm -f /run/stopping-*; touch /run/{moment}-db /run/{moment}-shop")
    with ThreadPoolExecutor() as commands:
        for group in DATA:
            commands.submit(pair.cluster.on_node, lost, "switchover", group, "--to", target, "--yes")
        until(lambda: machine.run("ls", "/run").count("stopping-") == len(DATA), WAIT_SECONDS, "the stops to begin")
        pair.lab.power_off(lost)
    if lost == target:
        machine.run("sh", "-c", f"rm /run/{moment}-*")
    pair.wait_for_answers()
    (survivor,) = {source, target} - {lost}
    assert not any(service.missing(survivor) for service in pair.services)

    active, _ = pair.settle()
    assert not any(service.missing(active) for service in pair.services)


def test_dependent_groups_return_if_the_source_dies_during_an_evacuation(pair: GatewayServices) -> None:
    """Both have left the source, and wait for the database. The one with data has not become the primary yet."""
    pair.services.append(web := AddressService(pair.cluster))
    dependents = {web.group, DirectoryService.group}
    for group in dependents:
        pair.cluster.wait_settled(group, timeout=WAIT_SECONDS)
        pair.cluster.hasys("config", "set", group, "needs=db", "--yes", timeout=WAIT_SECONDS)
    source, target = pair.settle()
    machine = pair.cluster.machine(source)
    machine.run("touch", "/run/before-data-db")
    with ThreadPoolExecutor() as commands:
        commands.submit(pair.cluster.on_node, source, "maintenance", "on", source, "--evacuate", "--yes")
        until(lambda: dependents <= set(pair.gateway_status(target)["sole_owner"]), WAIT_SECONDS, "them to arrive")
        pair.lab.power_off(source)
    web.client.wait_answer(WAIT_SECONDS, time.monotonic())

    until(lambda: "hasys recover" in pair.cluster.on_node(target, "status").stdout, WAIT_SECONDS, "the advice")
    pair.cluster.machine(target).run(*pair.cluster.command("recover", "--yes"), timeout=2 * WAIT_SECONDS)
    pair.wait_for_answers()
    assert not any(service.missing(target) for service in pair.services)
