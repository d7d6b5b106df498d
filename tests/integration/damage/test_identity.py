"""Flip the bits of node.yaml that leave it valid, but make it the file of another member."""

from pathlib import Path

import pytest

from hasys.config import GATEWAY, Member
from hasys.config.node_yaml_parser import load
from hasys.guard import main as guard
from hasys.model.errors import ConfigRefused
from hasys.node.creation.cluster_directory import ClusterPlan, write_cluster_directories
from tests.support.messages import pattern


@pytest.mark.parametrize(("text", "flipped"), [("node: n2", "node: n3"), ("clusterId: abc", "clusterId: acc")])
def test_guard_of_a_pair_refuses_another_identity(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, flipped: str
) -> None:
    members = tuple(Member(f"n{number}", "Voter", (f"192.0.2.{number}",), 1, 2, 3) for number in (2, 3))
    write_cluster_directories(ClusterPlan("shop", "abc", members, "default", GATEWAY, router="192.0.2.254"), tmp_path)
    file = tmp_path / "n2/node.yaml"
    file.write_text(file.read_text().replace(text, flipped) + f"runDir: {tmp_path / 'run'}\n")
    monkeypatch.setattr(guard, "GuardProcess", None)
    with pytest.raises(ConfigRefused, match=pattern("lease.identity_mismatch")):
        guard.run(load(file))
