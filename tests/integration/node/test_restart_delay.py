"""Tests for the limits that ``hasys node run`` puts on the restart delay of a node's processes."""

from pathlib import Path

import pytest

from hasys.config.node_yaml_parser import load
from hasys.model.timing import PROFILES
from hasys.node.supervision.process_specs import max_restart_delay
from tests.support.cli.fixtures import Run


@pytest.mark.parametrize("profile", PROFILES)
def test_crash_looping_agent_restarts_long_before_guard_fences(hasys: Run, tmp_path: Path, profile: str) -> None:
    out = tmp_path / profile
    nodes = ["--node", "n1=127.0.0.1:21411", "--node", "n2=127.0.0.1:21421", "--witness", "w=127.0.0.1:21431"]
    assert hasys("init", "--cluster", "demo", "--profile", profile, *nodes, "--save-to", out).exit_code == 0
    config = load(out / "n1")
    # The agent may crash three times in a row before it first contacts the guard.
    assert 3 * max_restart_delay(config, "agent") <= config.initial_cluster_timing().agent_grace / 3
    assert max_restart_delay(config, "guard") < config.initial_cluster_timing().ttl / 2
