"""Check that the witness program rejects invalid invocations with a one-line error."""

import sys
from pathlib import Path

import pytest

from hasys.cli.witness import USAGE, main
from hasys.node.creation.cluster_directory import write_cluster_directories
from hasys.node.creation.init_validation import parse_member, plan_cluster
from tests.support.messages import english


def test_non_witness_config_is_refused_with_hint_to_use_node_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    members = [parse_member("n1=10.0.0.1", "Voter"), parse_member("n2=10.0.0.2", "Voter")]
    write_cluster_directories(
        plan_cluster("demo", [*members, parse_member("w=10.0.0.3", "Witness")], "default"), tmp_path / "out"
    )
    node = tmp_path / "out" / "n1" / "node.yaml"
    monkeypatch.setattr(sys, "argv", ["hasys-witness", "--config", str(node)])

    assert main() == 1

    assert (
        capsys.readouterr().err == "hasys-witness: " + english("cli_witness.not_a_witness", path=node, node="n1") + "\n"
    )


@pytest.mark.parametrize("arguments", [[], ["--config"], ["run"], ["--config", "a", "b"]])
def test_invalid_arguments_print_usage_and_exit_with_2(
    arguments: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["hasys-witness", *arguments])

    assert main() == 2

    assert capsys.readouterr().err == USAGE + "\n"
