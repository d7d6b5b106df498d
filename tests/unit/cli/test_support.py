"""Tests for the support bundle, which contains everything that remote support needs and no secrets."""

import json
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.model.errors import Refused, Unavailable
from hasys.node.support_bundle import redact_secrets
from hasys.v1 import api_pb2 as api
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("mysqld --password=hunter2 --port=1", "mysqld --password=(hidden) --port=1"),
        ('{"apiKey": "k-1", "a": 1}', '{"apiKey": "(hidden)", "a": 1}'),
        ("Authorization: Bearer abc.def", "Authorization: Bearer (hidden)"),
        ("PGPASSWORD=x psql", "PGPASSWORD=(hidden) psql"),
        ("http://kim:pw@host/x", "http://(hidden)@host/x"),
        ("http://host:80/x token bucket", "http://host:80/x token bucket"),
    ],
)
def test_secrets_are_redacted_by_pattern(text: str, expected: str) -> None:
    assert redact_secrets({"command": [text]}) == {"command": [expected]}


def test_environment_and_fence_options_are_always_redacted() -> None:
    assert redact_secrets({"spec": {"env": {"X": "hunter2"}, "options": {"ip": "1"}}}) == {
        "spec": {"env": {"X": "(hidden)"}, "options": {"ip": "(hidden)"}}
    }


@pytest.fixture
def degraded_cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster in which n2 does not respond."""
    simulated.apply(
        group_manifest("web"),
        manifest_of("Application", "app", "run: {command: [/bin/app], env: {KEY: hunter2}}", "web"),
    )
    simulated.nodes.cut_power("n2", boots=False)
    simulated.sleep(10)

    def inventory(request: api.InventoryRequest) -> api.InventoryResponse:
        if request.node == "n2":
            raise Refused("n2 does not answer: no route")
        return api.InventoryResponse(node=request.node, users=["root"])

    async def logs(node: str, *, lines: int = 0, follow: bool = False) -> AsyncIterator[api.LogsResponse]:
        yield api.LogsResponse(text=b"store | password=hunter2\n")

    # These two calls examine the machine itself, which is not simulated.
    simulated.answer_diagnostic("Inventory", inventory)
    simulated.patch.setattr(simulated.client, "logs", logs)
    simulated.patch.setattr("hasys.cli.cluster_connection.connect", lambda: simulated.client)
    return simulated


def test_bundle_has_available_data_lists_missing_parts_and_is_private(
    hasys: Run, degraded_cluster: SimulatedCluster, tmp_path: Path
) -> None:
    file = tmp_path / "it.tar.gz"
    result = hasys("doctor", "support", str(file))
    assert result.exit_code == 0, result.output
    assert "n2/inventory.json: n2 does not answer: no route" in result.stderr
    assert file.stat().st_mode & 0o777 == 0o600
    with tarfile.open(file) as archive:
        contents = {member.name: archive.extractfile(member).read().decode() for member in archive}  # type: ignore[union-attr]
    assert {"it/status.json", "it/events.json", "it/objects.yaml", "it/n1/log.txt", "it/missing.txt"} <= contents.keys()
    assert json.loads(contents["it/n1/inventory.json"])["users"] == ["root"]
    assert "hunter2" not in str(contents)
    again = hasys("doctor", "support", str(file))
    assert (again.exit_code, has_message(again.stderr, "cli_support.file_exists")) == (1, True)


def test_bundle_describes_this_machine_if_no_store_responds(
    hasys: Run, cluster_dir: Path, simulated: SimulatedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    simulated.fail_requests(Unavailable("no answer"))
    file = tmp_path / "it.tar.gz"
    assert (hasys("doctor", "support", file).exit_code, file.exists()) == (1, False), (
        "a workstation has nothing to collect"
    )

    monkeypatch.setenv("HASYS_NODE_CONFIG", str(cluster_dir / "n1" / "node.yaml"))
    monkeypatch.setattr("hasys.portable.host.is_administrator", lambda: True)
    output = SimpleNamespace(exact_stdout="password=hunter2\n", stderr="")
    monkeypatch.setattr("hasys.util.commands.run", lambda *_, **__: output)
    result = hasys("doctor", "support", file)
    assert result.exit_code == 0, result.output
    with tarfile.open(file) as archive:
        contents = {member.name: archive.extractfile(member).read().decode() for member in archive}  # type: ignore[union-attr]
    assert {f"it/n1/local/{name}" for name in ("node.yaml", "log.txt", "nftables.txt")} <= contents.keys()
    assert "status.json: no answer" in contents["it/missing.txt"]
    assert "hunter2" not in str(contents)
