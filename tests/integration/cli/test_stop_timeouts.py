"""Test that the default stop timeout of a group never cuts off a longer stop that a resource asks for."""

import pytest

from hasys.lab.cluster import group_manifest
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        ("Application", "run: {command: [app], stopTimeout: 10m}"),
        ("Application", "start: {command: [up]}, stop: {command: [down], timeout: 10m}"),
        ("Database", "start: [up], stop: [down], stopTimeout: 10m"),
        ("SystemdUnit", "unit: app.service, stopTimeout: 10m"),
    ],
)
def test_long_stop_needs_a_timeout_of_the_group(
    hasys: Run, simulated: SimulatedCluster, kind: str, fields: str
) -> None:
    resource = f"---\napiVersion: hasys/v1\nkind: {kind}\nmetadata: {{name: app, group: web}}\nspec: {{{fields}}}\n"
    result = hasys("apply", "-f", "-", text=group_manifest() + resource)
    assert has_message(result.stderr, "validation.stop_cut_off")
    assert not simulated.names(kind)
    assert hasys("apply", "-f", "-", text=group_manifest(failover={"stopTimeout": "11m"}) + resource).exit_code == 0
    simulated.apply(group_manifest())
    assert hasys("apply", "-f", "-", text=resource).exit_code == 0, "a stored timeout is accepted"
