"""Test placement rules with real agents: a follower moves with its anchor, and two groups exchange their nodes."""

from contextlib import suppress
from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, Scenario

pytestmark = [pytest.mark.lab, proves("K4")]

MANIFEST = """---
apiVersion: hasys/v1
kind: Group
metadata: {{name: {name}}}
spec:
  nodes: [{{name: n1}}, {{name: n2}}]
  placement: {rules}
---
apiVersion: hasys/v1
kind: Application
metadata: {{name: {name}-app, group: {name}}}
spec:
  run:
    command:
      - sh
      - -c
      - trap 'until test -e {may_stop}; do sleep 0.1; done; exit' TERM; while true; do sleep 0.1; done
      - {name}-marker
    stopTimeout: 60s
"""


def test_anchor_starts_only_after_the_other_group_has_left_its_new_node(scenario: Scenario, tmp_path: Path) -> None:
    env, cluster, may_stop = scenario.env, scenario.env.cluster, tmp_path / "may-stop"
    cluster.apply(
        MANIFEST.format(name="reports", rules=f"{{with: {GROUP}}}", may_stop="/")
        + MANIFEST.format(name="batch", rules=f"{{apartFrom: [{GROUP}]}}", may_stop=may_stop)
    )
    try:
        assert (cluster.wait_running("reports"), cluster.wait_running("batch")) == (scenario.active, scenario.standby)
        with suppress(CommandFailed):  # The move outlasts the command.
            cluster.hasys("switchover", GROUP, "--timeout", "2s")
        until(lambda: f"waiting for batch to stop on {scenario.standby}" in cluster.hasys("status"), 20, "the wait")
        scenario.wait_for_event("GroupGranted", f"{scenario.standby} was granted the lease for {GROUP}:")
        until(lambda: env.machine(scenario.standby).processes("reports-marker"), 20, "the follower")
        assert not env.machine(scenario.standby).processes("http.server")
        env.wait_holder(None)

        may_stop.touch()
        env.wait_holder(scenario.standby)
        until(lambda: env.machine(scenario.active).processes("batch-marker"), 20, "batch on the other node")
        scenario.wait_for_event("MoveStarted", f"batch must run apart from {GROUP}")
    finally:
        may_stop.touch()
        for name in ("reports", "batch"):
            cluster.hasys("config", "delete", "group", name)
