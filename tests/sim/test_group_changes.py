"""Change groups on the real store and placement logic, with failures of units and of nodes."""

from __future__ import annotations

import shlex
import signal
from pathlib import Path

import pytest

from hasys.api.schema.kinds import MEMBER_KINDS
from hasys.api.schema.unfinished_commands import SILENCE_SECONDS
from hasys.model.group_change import FileStamp
from hasys.workflows.protection.group_change.layout import Layout, layout_of
from tests.sim import test_interrupted_commands as interrupted
from tests.sim.test_interrupted_commands import (
    ADD,
    MERGE,
    SERVICE,
    TWO_GROUPS,
    Scenario,
    is_served,
    is_settled,
    prepared,
    unfinished_commands,
)
from tests.support.cli.simulated_cluster import Process, SimulatedCluster
from tests.support.messages import has_message

workstation = interrupted.workstation


def read_layout(cluster: SimulatedCluster) -> Layout:
    return layout_of(obj for kind in ("Group", *MEMBER_KINDS) for obj in cluster.machine.list(kind))


def check_refused(cluster: SimulatedCluster, command: str, code: str) -> None:
    before, process = read_layout(cluster), cluster.run(*shlex.split(command))
    output = " ".join(process.terminal.getvalue().split())
    assert (process.exit_status, has_message(output, f"group_change.{code}")) == (1, True), output
    assert read_layout(cluster) == before


def test_unit_joins_and_leaves_without_a_restart() -> None:
    with prepared(Scenario("", (SERVICE,))) as cluster:
        holders = dict(cluster.nodes.holders)
        for command, is_outside in ((ADD, False), ("unprotect db --unit worker --yes", True)):
            cluster.must_run(*command.split())
            assert (cluster.nodes.holders, cluster.nodes.servers["n1"].runs_worker) == (holders, is_outside)
            assert is_settled(cluster)


@pytest.mark.parametrize("command", [ADD, f"{MERGE} worker"])
def test_failing_unit_restores_the_groups_and_moves_none(command: str) -> None:
    with prepared(Scenario("", TWO_GROUPS)) as cluster:
        cluster.nodes.failing_units.add("worker.service")
        check_refused(cluster, command, "undone")
        cluster.sleep(3)
        assert {name: node for name, (node, _) in cluster.nodes.holders.items()} == {"db": "n1", "shop": "n1"}
        assert (is_served(cluster), is_settled(cluster), unfinished_commands(cluster)) == (True, True, [])


def test_impossible_changes_are_refused_beforehand() -> None:
    Path("report.yaml").write_text(
        "{apiVersion: hasys/v1, kind: Group, metadata: {name: report}, spec: {nodes: [{name: n1}], needs: [db]}}"
    )
    with prepared(Scenario("", (*TWO_GROUPS, "apply report.yaml"))) as cluster:
        check_refused(cluster, MERGE, "dependent")
        check_refused(cluster, "protect --group db --merge report --yes", "different_nodes")
        check_refused(cluster, "protect --group db --merge db --yes", "merge_itself")
        check_refused(cluster, "protect --group db --yes", "no_parts")
        check_refused(cluster, "unprotect db --unit mariadb --yes", "last_unit")
        check_refused(cluster, "unprotect db --unit other --yes", "unit_not_found")
        check_refused(cluster, "unprotect db --path '' --yes", "relative_path")
        cluster.nodes.cut_power("n2", boots=False)
        cluster.sleep(10)
        check_refused(cluster, ADD, "node_unreachable")
        cluster.must_run("protect", "--group", "db", "--skip", "./client", "--yes")
        assert cluster.machine.group("db").spec.local_paths == [str(Path("client").resolve())]


def test_unit_of_a_standby_does_not_replace_the_files_of_the_active(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.cli.commands.protect.data_origin._sample", lambda *_: [FileStamp("digest", 1, 1)])
    with prepared(Scenario("", (SERVICE, "switchover db --to n2"))) as cluster:
        check_refused(cluster, f"{ADD} --path client", "active_has_data")
        check_refused(cluster, "protect --group db --path /data/missing --yes", "only_elsewhere")


def test_merge_is_undone_without_a_standby_that_was_lost_meanwhile() -> None:
    def lose_standby(process: Process) -> None:
        if cluster.machine.group("db") is None and "n2" in cluster.nodes.leases.alive:
            cluster.nodes.cut_power("n2", boots=False)

    with prepared(Scenario("", TWO_GROUPS)) as cluster:
        before, process = read_layout(cluster), cluster.run(*MERGE.split(), after_step=lose_standby)
        assert (read_layout(cluster), is_served(cluster)) == (before, True), process.terminal.getvalue()


def test_group_continues_on_the_standby_without_a_path_that_only_the_lost_node_has() -> None:
    def lose_holder(process: Process) -> None:
        if len(cluster.machine.list("ReplicatedDirectory")) > 1 and "n1" in cluster.nodes.leases.alive:
            process.send_signal(signal.SIGKILL)
            cluster.nodes.cut_power("n1", boots=False)

    with prepared(Scenario("", TWO_GROUPS[:1])) as cluster:
        before = read_layout(cluster)
        cluster.run("protect", "--group", "db", "--path", "client", "--yes", after_step=lose_holder)
        cluster.sleep(SILENCE_SECONDS + 3)
        assert cluster.nodes.holders == {}
        check_refused(cluster, "unprotect db --yes", "unfinished")
        output = cluster.run("protect", "--group", "db", "--yes").terminal.getvalue()
        assert (read_layout(cluster), is_served(cluster), len(unfinished_commands(cluster))) == (before, True, 1), (
            output
        )
