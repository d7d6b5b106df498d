"""Test what the replication status of MariaDB or MySQL says about the relay log and about acknowledgments."""

import pytest

from hasys.resources.ocf_promotable.mysql import PrimaryStatus, ReplicaStatus, count_missing, parse_primary_status


@pytest.mark.parametrize(
    ("position", "target", "missing"),
    [
        ("0-1-9", "0-1-10", 1),
        ("0-2-10,0-1-9", "0-1-10", 0),
        ("0-1-99", "0-1-5,1-1-3", 3),
        ("", "0-1-2", 2),
        ("", "", 0),
    ],
)
def test_positions_are_compared_in_each_domain(position: str, target: str, missing: int) -> None:
    assert count_missing(position, target) == missing


@pytest.mark.parametrize(
    ("columns", "has_backlog"),
    [
        ({}, True),
        ({"Exec_Master_Log_Pos": "900"}, False),
        ({"Exec_Master_Log_Pos": "900", "Relay_Master_Log_File": "b.1"}, True),
        ({"Slave_SQL_Running_State": "Slave has read all relay log; waiting for more updates"}, False),
        pytest.param({"Using_Gtid": "Current_Pos", "Gtid_IO_Pos": "0-1-5", "Slave_Pos": "0-1-5"}, False, id="partial"),
        pytest.param({"Using_Gtid": "Current_Pos", "Gtid_IO_Pos": "0-2-5", "Current_Pos": "0-2-5"}, False, id="own"),
    ],
)
def test_only_complete_transactions_of_other_servers_are_a_backlog(columns: dict[str, str], has_backlog: bool) -> None:
    files = dict.fromkeys(("Master_Log_File", "Relay_Master_Log_File"), "b.2")
    status = ReplicaStatus({**files, "Read_Master_Log_Pos": "900", "Exec_Master_Log_Pos": "500", **columns})
    assert status.has_backlog == has_backlog


@pytest.mark.parametrize(
    ("changes", "is_alone", "stall"),
    [
        ({}, False, ""),
        ({"wait_sessions": "1"}, False, "7"),
        ({"status": "OFF"}, True, ""),
        ({"clients": "0"}, False, ""),
        ({"clients": "0", "wait_no_slave": "OFF"}, True, ""),
        ({"status": "OFF", "enabled": "OFF"}, False, ""),
    ],
)
def test_primary_is_alone_if_it_should_wait_but_does_not(changes: dict[str, str], is_alone: bool, stall: str) -> None:
    values = dict.fromkeys(("enabled", "status", "wait_no_slave"), "ON")
    values |= {"clients": "1", "wait_sessions": "0", "yes_tx": "7", "timeout": "10000", **changes}
    columns = {f"Rpl_semi_sync_master_{name}": value for name, value in values.items()}
    assert parse_primary_status({**columns, "Position": "0-1-5"}) == PrimaryStatus("0-1-5", is_alone, stall, 10.0)
