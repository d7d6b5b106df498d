"""Test that ``hasys apply`` refuses a start command whose program a fence could not kill."""

import pytest

from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        ("Application", "start: {command: [docker, start, web]}"),
        ("Application", "run: {command: [sh, -c, 'exec docker run --rm web']}"),
        ("Database", "start: [virsh, start, db], stop: [virsh, shutdown, db]"),
    ],
)
def test_start_through_another_manager_needs_runs_in(
    hasys: Run, simulated: SimulatedCluster, kind: str, fields: str
) -> None:
    simulated.apply(group_manifest("web"))
    head = f"apiVersion: hasys/v1\nkind: {kind}\nmetadata: {{name: app, group: web}}\n"
    result = hasys("apply", "-f", "-", text=f"{head}spec: {{{fields}}}")
    assert has_message(result.stderr, "validation.start_outside_fence")
    assert not simulated.names(kind)
    assert hasys("apply", "-f", "-", text=f"{head}spec: {{{fields}, runsIn: [web.slice/app.scope]}}").exit_code == 0
