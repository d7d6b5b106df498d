"""Tests for the ``hasys manager notifier`` commands that need no cluster."""

import asyncio
import json
import socket
from pathlib import Path

from hasys.manager.data_directory import DataDirectory
from hasys.manager.notifier.process import open_state
from hasys.manager.notifier.protocol import parse_token
from hasys.manager.v1 import manager_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.messages import english


def _invite(hasys: Run, data_dir: DataDirectory) -> str:
    (data_dir.clusters_dir / "shop").mkdir(parents=True)
    for file in (data_dir.clusters_dir / "shop/client.yaml", data_dir.clusters_dir / "shop/ca.crt", data_dir.url_file):
        file.write_text("https://manager:7443")
    return hasys("manager", "notifier", "invite", "n2", "--data", str(data_dir.path)).stdout.splitlines()[-1]


def test_invited_notifier_is_listed_until_revoked(hasys: Run, tmp_path: Path) -> None:
    invitation = parse_token(_invite(hasys, DataDirectory(tmp_path)))
    assert (invitation.name, invitation.cluster, invitation.url) == ("n2", "shop", "https://manager:7443")
    listing = ("manager", "notifier", "list", "-o", "json", "--data", str(tmp_path))
    assert json.loads(hasys(*listing).stdout) == [{"name": "n2", "cluster": "shop", "seen": ""}]
    assert hasys("manager", "notifier", "revoke", "n2", "--data", str(tmp_path)).exit_code == 0
    assert json.loads(hasys(*listing).stdout) == []


def test_notifier_test_sends_to_stored_contacts(hasys: Run, tmp_path: Path) -> None:
    (tmp_path / "notifier.token").write_text(_invite(hasys, DataDirectory(tmp_path / "manager")))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver:
        receiver.bind(("127.0.0.1", 0))
        receiver.settimeout(10)
        syslog = pb.Syslog(server="127.0.0.1", port=receiver.getsockname()[1], protocol="udp")

        async def store_contact() -> None:
            async with open_state(tmp_path) as state:
                state.put_contact(pb.Contact(id="c", name="log", language="en", syslog=syslog))
                await state.flush()

        asyncio.run(store_contact())
        assert hasys("manager", "notifier", "test", "--data", str(tmp_path)).exit_code == 0
        assert english("notification.test_subject").encode() in receiver.recv(4096)


def test_service_runs_as_dedicated_user(hasys: Run) -> None:
    unit = hasys("manager", "notifier", "install").stdout
    assert "manager notifier run --data /var/lib/hasys-notifier\n" in unit
    assert {"DynamicUser=yes", "StateDirectory=hasys-notifier", "NoNewPrivileges=yes"} <= set(unit.splitlines())
