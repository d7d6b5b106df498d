"""Test that a worker that cannot open its replica yet retries once a second, however often it receives its settings."""

from unittest.mock import Mock

from hasys.directories import control_protocol
from hasys.directories.worker import process as worker


def test_repeated_settings_start_no_second_series_of_retries(tmp_path, monkeypatch):
    """Two series would inspect the replica twice, the second time while it is already in use."""
    for name in ("EventLoop", "AgentChannel", "bind_private_socket", "MountWatcher"):
        monkeypatch.setattr(worker, name, Mock())
    open_replica = Mock(side_effect=worker.Refused("mount its disk"))
    monkeypatch.setattr(worker, "OpenReplica", open_replica)
    process = worker.Worker(tmp_path, "shop")
    for _ in range(2):
        process._on_agent_message(control_protocol.Settings("c/shop", "shop", "n1", (), {}, "", "", "", ""))
    assert [call.args[1] for call in process._loop.call_later.call_args_list].count(process._open_replica) == 1
