"""Tests for validating manifests without a cluster."""

import json
from pathlib import Path
from typing import NoReturn

import pytest

from hasys.cli import exit_codes
from hasys.model.errors import Unreached
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message

EXAMPLES = Path(__file__).parents[3] / "examples"


def manifest(kind: str, name: str, spec: str, group: str = "web") -> str:
    metadata = f"name: {name}" if kind in ("Group", "Cluster") else f"name: {name}, group: {group}"
    return f"apiVersion: hasys/v1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n---\n"


GROUP = manifest("Group", "web", "nodes: [{name: n1}, {name: n2}]")
ADDRESS = manifest("VirtualIP", "ip", "address: 192.0.2.10/24")


def unit(name: str, after: str) -> str:
    return manifest("Application", name, f"run: {{command: [/bin/sleep, '9']}}, after: [{after}]")


def test_dry_run_without_a_cluster_validates_and_lists_the_remaining_checks(hasys: Run) -> None:
    result = hasys("apply", "-f", "-", "--dry-run", text=GROUP + ADDRESS + unit("app", "ip"))
    assert result.exit_code == 0, result.output
    assert [line.split(" ", 1)[1] for line in result.stdout.splitlines()] == ["valid (offline)"] * 3
    assert has_message(result.stderr, "offline.nodes", names="n1, n2")
    assert has_message(result.stderr, "offline.interfaces", addresses="192.0.2.10/24")


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (GROUP + unit("app", "typo"), "validation.unknown_predecessor"),
        (GROUP + ADDRESS + ADDRESS.replace("name: ip", "name: ip2"), "validation.address_in_use"),
        (GROUP.replace("n2", "n1"), "validation.duplicate_node"),
        (unit("a", "b") + unit("b", "a"), "validation.start_order_cycle"),
        (ADDRESS + unit("ip", ""), "validation.name_in_use"),
    ],
)
def test_faults_between_objects_are_found_with_their_line(hasys: Run, tmp_path: Path, text: str, code: str) -> None:
    (tmp_path / "in.yaml").write_text(text)
    result = hasys("apply", tmp_path / "in.yaml", "--offline")
    assert result.exit_code == exit_codes.REFUSED
    assert has_message(result.stderr, code)
    assert "in.yaml:" in result.stderr


def test_groups_outside_the_input_are_listed_as_unchecked(hasys: Run) -> None:
    text = unit("app", "stored") + manifest("Group", "shop", "nodes: [{name: n1}], needs: [db], placement: {with: db}")
    output = json.loads(hasys("apply", "-f", "-", "--offline", "-o", "json", text=text).stdout)
    assert output["offline"] is True
    assert [entry["action"] for entry in output["objects"]] == ["valid", "valid"]
    assert has_message("\n".join(output["unchecked"]), "offline.groups", names="db, web")


@pytest.mark.parametrize("example", sorted(EXAMPLES.glob("*.yaml")), ids=lambda path: path.name)
def test_examples_are_valid_offline(hasys: Run, example: Path) -> None:
    result = hasys("apply", example, "--offline")
    assert result.exit_code == 0, result.output


def test_offline_never_contacts_a_configured_cluster(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.cli.cluster_connection.connect", lambda: pytest.fail("connected"))
    assert hasys("apply", "-f", "-", "--offline", text=GROUP).exit_code == 0


def test_dry_run_uses_a_configured_cluster(hasys: Run, simulated: SimulatedCluster) -> None:
    assert "(dry run)" in hasys("apply", "-f", "-", "--dry-run", text=GROUP).stdout


def test_unreachable_cluster_stays_an_error(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(task: object) -> NoReturn:
        raise Unreached("no server answered")

    monkeypatch.setattr("hasys.cli.commands.apply.run_with_client", fail)
    result = hasys("apply", "-f", "-", "--dry-run", text=GROUP)
    assert result.exit_code == exit_codes.UNREACHABLE
    assert has_message(result.stderr, "cli_apply.offline_hint")


@pytest.mark.parametrize("options", [[], ["--dry-run", "--check-programs"], ["--dry-run", "--context", "/missing"]])
def test_requests_that_need_a_cluster_fail_without_one(hasys: Run, options: list[str]) -> None:
    result = hasys("apply", "-f", "-", *options, text=GROUP)
    assert result.exit_code == exit_codes.REFUSED
    assert not result.stdout
