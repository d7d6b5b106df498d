"""Test with real stores that a survivor accepts changes and the others rejoin. A stub stands for its guard."""

from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path

import pytest

from hasys.api.client import Client, load_context
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.node.recovery import survivor
from hasys.store.backup_restore import decode_backup, parse_state
from hasys.store.log_replacement import read_local_log
from hasys.util import grpc_event_loop
from hasys.v1 import api_pb2
from tests.support.cli.fixtures import Run
from tests.support.cli.join_servers import join_server_pids
from tests.support.cli.real_cluster import RealCluster
from tests.support.messages import has_message, pattern

__all__ = ["join_server_pids"]

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("join_server_pids")]


@pytest.fixture
def cluster(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RealCluster]:
    created = RealCluster(hasys, tmp_path / "cluster")
    guard = {"lease": {"valid": False}, "peer_active": False, "groups": []}
    monkeypatch.setattr(survivor, "_query_guard", lambda config: guard)
    monkeypatch.setattr(survivor, "_restart_store", lambda config: created.start([config.name]))
    monkeypatch.setattr(survivor, "_has_lease", lambda config, term: created.states().get(config.name) == "Leader")
    yield created
    created.close()


def create_group(cluster: RealCluster, name: str) -> None:
    spec = "{nodes: [{name: n1}, {name: n2}]}"
    text = f"apiVersion: hasys/v1\nkind: Group\nmetadata: {{name: {name}}}\nspec: {spec}\n"
    cluster.run_ok("apply", "-f", "-", text=text)


def plan(cluster: RealCluster, node: str) -> survivor.ContinuationPlan:
    return survivor.plan_continuation(load(cluster.directory / node))


def rejoin(cluster: RealCluster, *names: str) -> None:
    cluster.start(names)
    restart_without_log(cluster, *names)


def restart_without_log(cluster: RealCluster, *names: str) -> None:
    """Start each store again after it has given up its log, as its supervisor would."""
    for name in names:
        cluster.wait_until((cluster.directory / name / "data" / "history.todo").exists, f"{name} gives up its log")
    cluster.kill(*names)
    cluster.start(names)


async def watch_with_cursor_of_another_survivor(cluster: RealCluster) -> list[str]:
    request = api_pb2.WatchRequest(kinds=["Event"], events={"after": f"e99@{3 * RECOVERY_JUMP}"})
    async with Client(load_context(cluster.directory / "client" / "client.yaml")) as client:
        stream = client.follow("/hasys.v1.Resources/Watch", lambda: request, api_pb2.WatchResponse, lambda: None)
        async with aclosing(stream):
            return [change.object.event.reason for change in (await anext(stream)).changes]


def test_last_of_three_prevails_over_two_members_that_return_together(cluster: RealCluster) -> None:
    cluster.init()
    cluster.kill("w")  # The next change is then certain to be in the survivor's log.
    create_group(cluster, "before")
    with pytest.raises(Refused, match=pattern("peer_replacement.peer_answers")):
        plan(cluster, "n2")
    cluster.kill("n1", "n2")
    with pytest.raises(Refused, match=pattern("survivor.not_a_voting_server")):
        plan(cluster, "w")
    planned = plan(cluster, "n2")
    assert (planned.absent, planned.may_lack_changes, [*planned.groups]) == (("n1", "w"), True, ["before"])
    survivor.continue_alone(planned)
    create_group(cluster, "alone")
    assert "ContinuedAlone" in cluster.run_ok("events")
    assert "ContinuedAlone" in grpc_event_loop.run(watch_with_cursor_of_another_survivor(cluster))
    with pytest.raises(Refused, match=pattern("survivor.has_quorum")):
        plan(cluster, "n2")
    with pytest.raises(Refused, match=pattern("survivor.newer_server_runs", server="n2")):
        plan(cluster, "n1")

    rejoin(cluster, "n1", "w")
    cluster.wait_until_voter("n1")
    cluster.wait_until_voter("w")
    create_group(cluster, "after")
    cluster.kill("n2")
    cluster.wait_until(
        lambda: "alone" in cluster.run("config", "get", "groups").stdout, "the others have the survivor's state"
    )


def let_two_survivors_meet(cluster: RealCluster) -> None:
    cluster.init_options = ("--policy", "safe")
    cluster.init(["n1", "n2"])
    create_group(cluster, "before")
    cluster.kill("n1", "n2")
    survivor.continue_alone(plan(cluster, "n2"))
    create_group(cluster, "first")
    cluster.kill("n2")
    survivor.continue_alone(plan(cluster, "n1"))
    create_group(cluster, "second")

    cluster.start(["n2"])
    cluster.wait_until(
        lambda: "hasys cluster site yield NODE" in cluster.run("cluster", "site", "yield").stderr, "the two have met"
    )


def test_idle_survivor_awaits_the_other_after_a_restart_until_it_is_confirmed_off(cluster: RealCluster) -> None:
    def restart_and_confirm(group: str) -> str:
        create_group(cluster, group)  # The store's earlier writes are then on disk too.
        cluster.kill("n1")
        cluster.start(["n1"])
        cluster.wait_until_voter("n1")
        return cluster.run_ok("cluster", "site", "confirm", "--yes")

    let_two_survivors_meet(cluster)
    cluster.kill("n2")
    assert has_message(restart_and_confirm("third"), "cli_site.confirmed", names="n2")
    assert has_message(restart_and_confirm("fourth"), "cli_site.nothing_to_confirm")


def test_operator_chooses_between_two_survivors(cluster: RealCluster) -> None:
    let_two_survivors_meet(cluster)
    cluster.wait_until(lambda: cluster.run("cluster", "site", "yield", "n1", "--yes").exit_code == 0, "n1 yields")
    restart_without_log(cluster, "n1")
    cluster.wait_until_voter("n1")
    groups = cluster.run_ok("config", "get", "groups")
    assert [name in groups for name in ("before", "first", "second")] == [True, True, False]


def test_single_returning_member_does_not_vote_but_can_continue_in_turn(cluster: RealCluster) -> None:
    cluster.init()
    cluster.kill("w")
    create_group(cluster, "before")
    cluster.kill("n1")
    backup = cluster.directory / "backup"
    cluster.wait_until(
        lambda: cluster.run("cluster", "backup", backup, "--no-encryption").exit_code == 0,
        "a backup without a majority",
    )
    assert "before" in {obj.group.metadata.name for obj in parse_state(decode_backup(backup.read_bytes())).objects}
    cluster.kill("n2")
    survivor.continue_alone(plan(cluster, "n2"))
    create_group(cluster, "alone")

    rejoin(cluster, "n1")
    cluster.wait_until(lambda: "alone" in read_local_log(load(cluster.directory / "n1")).groups, "n1 has the log")
    assert cluster.states() == {"n1": "Joining", "n2": "Leader", "w": "Joining"}
    cluster.kill("n1", "n2")
    survivor.continue_alone(plan(cluster, "n1"))
    assert "alone" in cluster.run_ok("config", "get", "groups")

    cluster.run_ok("node", "remove", "w")
    cluster.run_ok(*cluster.add_args("n3"))
    cluster.start(["n3"])
    cluster.wait_until_voter("n3")


def test_member_that_has_just_given_up_its_log_continues_from_it(cluster: RealCluster) -> None:
    cluster.init_options = ("--policy", "safe")
    cluster.init(["n1", "n2"])
    create_group(cluster, "before")
    cluster.kill("n1", "n2")
    survivor.continue_alone(plan(cluster, "n2"))
    cluster.start(["n1"])
    data = cluster.directory / "n1" / "data"
    cluster.wait_until((data / "history.todo").exists, "n1 gives up its log")
    cluster.kill("n1", "n2")
    cluster.start(["n1"])
    cluster.wait_until(lambda: not (data / "history.todo").exists(), "n1 has archived its log")
    cluster.kill("n1")
    assert not read_local_log(load(cluster.directory / "n1")).groups

    survivor.continue_alone(plan(cluster, "n1"))
    assert "before" in cluster.run_ok("config", "get", "groups")
    cluster.wait_until(lambda: not (data / "history.fallback").exists(), "the archived log is no longer offered")
