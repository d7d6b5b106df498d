"""``hasys recover`` against the real leader, whose forecasts and reasons decide what it does."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.api.schema.kinds import Ref
from tests.support.cli.simulated_cluster import SimulatedCluster, simulated_cluster
from tests.support.messages import has_message

DATA = {"PostgreSQL": {"cluster": "15/main"}, "ReplicatedDirectory": {"path": "/srv/data"}}


@pytest.fixture(params=DATA)
def cluster(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[SimulatedCluster]:
    objects = [
        ("Group", {"name": "db"}, {"nodes": [{"name": "n1", "priority": 9}, {"name": "n2", "priority": 1}]}),
        (request.param, {"name": "data", "group": "db"}, DATA[request.param]),
        ("SystemdUnit", {"name": "app", "group": "db"}, {"unit": "app.service", "after": ["data"]}),
    ]
    documents = (json.dumps({"apiVersion": "hasys/v1", "kind": k, "metadata": m, "spec": s}) for k, m, s in objects)
    (manifest := tmp_path / "db.yaml").write_text("\n---\n".join(documents))
    monkeypatch.setenv("HASYS_CONTEXT", str(tmp_path / "client" / "client.yaml"))
    monkeypatch.setattr("hasys.node.paths.CLUSTERS_DIR", tmp_path)
    with simulated_cluster() as cluster:
        cluster.must_run("apply", str(manifest), "--wait")
        yield cluster


def lose(cluster: SimulatedCluster, node: str) -> None:
    cluster.nodes.cut_power(node, boots=False)
    cluster.sleep(15)


def holder(cluster: SimulatedCluster) -> str:
    return cluster.nodes.holders.get("db", ("", 0))[0]


def test_stopped_group_starts_only_if_named_and_confirmed(cluster: SimulatedCluster) -> None:
    cluster.must_run("stop", "db")
    assert has_message(cluster.must_run("recover", "--yes"), "recover.left_alone")
    assert has_message(cluster.must_run("recover", "db", "--dry-run"), "recover.no_loss")
    assert (cluster.run("recover", "db").exit_status, holder(cluster)) == (1, "")
    cluster.must_run("recover", "db", "--yes", "--to", "n2")
    assert holder(cluster) == "n2"


@pytest.mark.parametrize(
    "hold",
    ["maintenance on --failover-only db", "maintenance on --evacuate n2", "maintenance on db", "maintenance on n2"],
)
def test_forgotten_hold_does_not_keep_the_service_down(cluster: SimulatedCluster, hold: str) -> None:
    cluster.must_run(*hold.split())
    lose(cluster, "n1")
    hint = "headline.recover_group" if hold == "maintenance on db" else "cli_status.recover_hint"
    assert has_message(cluster.must_run("status"), hint)
    assert has_message(cluster.must_run("recover", "--yes"), "recover.no_loss")
    assert holder(cluster) == "n2"


def test_broken_service_is_reported_and_starts_once_repaired(cluster: SimulatedCluster) -> None:
    cluster.must_run("stop", "db")
    cluster.must_run("maintenance", "on", "--failover-only", "db")
    cluster.nodes.starts_fail = True
    failed = cluster.run("recover", "db", "--yes", "--accept-loss")
    assert failed.exit_status == 1, failed.terminal.getvalue()
    assert has_message(failed.terminal.getvalue().splitlines()[-1], "placement.failed_until_retry")
    assert not any(step.spec.force for step in failed.steps)
    cluster.nodes.starts_fail = False
    assert has_message(cluster.must_run("recover", "--yes"), "recover.serving")


@pytest.mark.parametrize("consent", ["flag", "fingerprint", "terminal"])
def test_outdated_replica_needs_more_than_yes(cluster: SimulatedCluster, consent: str) -> None:
    cluster.must_run("maintenance", "on", "--failover-only", "db")
    lose(cluster, "n1")
    harmless = json.loads(cluster.must_run("recover", "--dry-run", "-o", "json"))["fingerprint"]
    with cluster.nodes.editing(Ref("Group", "", "db")) as status:
        if "data" in status.copies:
            status.copies["data"].partner = ""
        else:
            del status.directories.members["n2"]
    cluster.sleep(1)
    for flags in (["--yes"], ["--confirmed", harmless]):
        refused = cluster.run("recover", *flags)
        assert (refused.exit_status, refused.steps) == (1, [])
        assert has_message(refused.terminal.getvalue(), "recover.data_loss", group="db", node="n2")
    current = json.loads(cluster.must_run("recover", "--dry-run", "-o", "json"))["fingerprint"]
    questions: list[str] = []
    cluster.patch.setattr("hasys.cli.commands.recover.command._is_interactive", lambda: True)
    cluster.patch.setattr("click.prompt", lambda text, **_: questions.append(text) or "yes")
    options = {"flag": ["--yes", "--accept-loss"], "fingerprint": ["--confirmed", current], "terminal": []}
    cluster.must_run("recover", *options[consent])
    assert (holder(cluster), len(questions)) == ("n2", int(consent == "terminal"))
