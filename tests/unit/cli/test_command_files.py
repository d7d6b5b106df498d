"""Tests for command files (A20): the operations that each file requests for this node, and that each runs once."""

import re
from pathlib import Path

import pytest

from hasys.model.errors import Refused, Unreached
from hasys.node import file_triggered_operation_runner
from hasys.node.file_triggered_operation_runner import (
    COMMANDS,
    build_operations,
    check_directory,
    consume_command_files,
    execute_command,
    write_result,
)
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli.samples import WEB_MANIFEST
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message, pattern, starts_with_message

pytestmark = proves("A20")


def status() -> api.StatusResponse:
    """Return a status in which n1 is Active for web, Standby for db (Active on n2) and not a node of mail."""
    response = api.StatusResponse()
    response.groups.add(name="web", mode="Mirror", active="n1", nodes={"n1": "Active", "n2": "Down", "n3": "Standby"})
    response.groups.add(name="db", mode="Mirror", active="n2", nodes={"n1": "Standby", "n2": "Active"})
    response.groups.add(name="mail", mode="Mirror", active="n2", nodes={"n2": "Active", "n3": "Standby"})
    response.groups.add(name="farm", mode="Farm", nodes={"n1": "Active"})
    return response


def operations_for(name: str, *groups: str) -> list[tuple[str, str, str, str]]:
    specs = build_operations(name, groups, "n1", status())
    assert all(spec.reason == f"command file {name}" for spec in specs)
    return [(pb.OperationSpec.Type.Name(s.type), s.group, s.node, s.role) for s in specs]


def test_manual_failover_swaps_active_and_standby_for_all_groups_of_node() -> None:
    assert operations_for("HA_MANUAL_FAILOVER.DAT") == [("Switchover", "web", "", ""), ("Switchover", "db", "n1", "")]
    assert operations_for("HA_MANUAL_FAILOVER.DAT", "web") == [("Switchover", "web", "", "")]


def test_strong_failover_forces_group_to_a_standby_or_to_this_node() -> None:
    assert operations_for("HA_STRONG_FAILOVER_BACKUP.DAT") == [("Failover", "web", "n3", "")]
    assert operations_for("HA_STRONG_FAILOVER_ONLINE.DAT") == [("Failover", "db", "n1", "")]
    assert all(spec.force for spec in build_operations("HA_STRONG_FAILOVER_ONLINE.DAT", (), "n1", status()))


def test_force_failover_resolves_partition_for_this_node() -> None:
    assert operations_for("HA_FORCE_FAILOVER_BACKUP.DAT") == [("Resolve", "web", "n1", "standby")]
    assert operations_for("HA_FORCE_FAILOVER_ONLINE.DAT") == [("Resolve", "db", "n1", "active")]


@pytest.mark.parametrize("name", COMMANDS)
def test_group_named_in_file_is_requested_even_when_unknown(name: str) -> None:
    assert [group for _, group, _, _ in operations_for(name, "nope")] == ["nope"]


def test_file_is_consumed_once_and_lists_groups(tmp_path: Path) -> None:
    (tmp_path / "HA_MANUAL_FAILOVER.DAT").write_text("web\n db \n")
    (tmp_path / "HA_STRONG_FAILOVER_ONLINE.DAT").touch()
    (tmp_path / "notes.txt").touch()
    assert consume_command_files(tmp_path) == [
        ("HA_MANUAL_FAILOVER.DAT", ("web", "db")),
        ("HA_STRONG_FAILOVER_ONLINE.DAT", ()),
    ]
    assert consume_command_files(tmp_path) == []
    assert [path.name for path in tmp_path.iterdir()] == ["notes.txt"]


@pytest.mark.parametrize("codec", ["utf-8-sig", "utf-16"])
def test_file_saved_on_windows_lists_the_same_groups(tmp_path: Path, codec: str) -> None:
    (tmp_path / "HA_MANUAL_FAILOVER.DAT").write_bytes("web\r\ndb\r\n".encode(codec))
    assert consume_command_files(tmp_path) == [("HA_MANUAL_FAILOVER.DAT", ("web", "db"))]


def test_undecodable_file_does_not_select_all_groups(tmp_path: Path) -> None:
    (tmp_path / "HA_MANUAL_FAILOVER.DAT").write_bytes(b"w\xe9b")
    assert consume_command_files(tmp_path) == [("HA_MANUAL_FAILOVER.DAT", ("w\ufffdb",))]


@proves("T7")
def test_symlink_is_refused_as_command_file(tmp_path: Path) -> None:
    (tmp_path / "HA_MANUAL_FAILOVER.DAT").symlink_to("/etc/hostname")
    with pytest.raises(Refused, match=pattern("command_file.unreadable")):
        consume_command_files(tmp_path)


@proves("T7")
def test_world_writable_directory_is_refused(tmp_path: Path) -> None:
    check_directory(tmp_path)
    tmp_path.chmod(0o777)
    with pytest.raises(Refused, match=pattern("command_file.world_writable")):
        check_directory(tmp_path)
    with pytest.raises(Refused, match=pattern("command_file.directory_unavailable")):
        check_directory(tmp_path / "none")


def test_unreachable_cluster_is_recorded_in_result_file_without_raising(tmp_path: Path) -> None:
    def unreachable(work: object) -> None:
        raise Unreached("no server reached")

    lines = execute_command("HA_MANUAL_FAILOVER.DAT", (), "n1", unreachable)
    write_result(tmp_path, "HA_MANUAL_FAILOVER.DAT", lines)
    write_result(tmp_path, "HA_MANUAL_FAILOVER.DAT", lines)
    assert (tmp_path / "HA_MANUAL_FAILOVER.DAT.result").read_text() == english(
        "command_file.failed", error="no server reached"
    ) + "\n"
    assert file_triggered_operation_runner.consume_command_files(tmp_path) == []


@proves("T64")
def test_result_escapes_newlines_and_control_characters_from_file() -> None:
    def refuse(work: object) -> None:
        raise Refused("group 'a\x1b[2J\nweb moved' is unknown")

    (line,) = execute_command("HA_MANUAL_FAILOVER.DAT", ("a\x1b[2J",), "n1", refuse)
    assert starts_with_message(line, "command_file.failed", error="group 'a")
    assert line.isprintable()


def test_stored_operation_with_unknown_outcome_is_not_reported_as_failed(simulated: SimulatedCluster) -> None:
    simulated.apply(WEB_MANIFEST)
    simulated.fail_requests(Unreached("no server reached"), api.WatchRequest)
    (line,) = execute_command(
        "HA_MANUAL_FAILOVER.DAT", ("web",), "n2", lambda work: simulated.complete(work(simulated.connect()))
    )
    (operation,) = simulated.operations()
    assert starts_with_message(line, "command_file.operation_unknown", operation="switchover of web to n2")
    assert has_message(
        line,
        "operation_wait.result_unknown",
        stored=re.compile(pattern("operation_wait.stored", name=operation.metadata.name, state="Pending")),
        error="no server reached",
    )
