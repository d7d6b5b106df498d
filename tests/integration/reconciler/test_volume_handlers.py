"""The agent adds the fence-peer handler to a resource file from hasys 0.5, and to no other, and changes the unit."""

import re
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.api.schema.kinds import wrap
from hasys.model import cluster_level, drbd_boot, drbd_fencing
from hasys.model.drbd_boot import AgentStart, postpone_connection
from hasys.model.drbd_status import Volume
from hasys.model.drbd_volume_config import render_resource_file, render_unit
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.kinds.replicated_volume import list_compared_volumes, list_local_volumes
from hasys.reconciler.replicas import volume_handlers
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.util import systemd
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.cli.simulated_volumes import PLAN
from tests.support.messages import has_message

pytestmark = [pytest.mark.anyio, proves("D1")]


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


def file_without_handler(version: int = 8) -> str:
    return re.sub(r" *fencing .*\n|  handlers \{\n.*\n  \}\n", "", render_resource_file(replace(PLAN, drbd=version)))


class Node(DrbdAdmin):
    """A node whose DRBD reads the file, and has the policy once a section with it has been applied."""

    def __init__(self, file: Path) -> None:
        self.file, self.is_in_sync, self.rejects_changes, self.record_event = file, True, False, Mock()
        self.applied: list[str] = []
        group = pb.Group(metadata={"name": "db"}, spec={"nodes": [{"name": "n1"}, {"name": "n2"}]})
        volume = pb.ReplicatedVolume(metadata={"name": "data", "group": "db"}, spec={"drbd_resource": "data"})
        self.cache = cache = ObjectCache()
        cache.apply(WatchBatch([(wrap(group), False), (wrap(volume), False)], synced=True))
        self.upgrade = volume_handlers.HandlerUpgrade(lambda: list_local_volumes("n2", cache), self, self.record_event)

    async def status(self, resource: str, device: str) -> Volume:
        return Mock(replicas=[Mock(is_in_sync=self.is_in_sync)])

    async def waits_for_hold(self, resource: str, device: str) -> bool | None:
        text = self.file.read_text()
        if self.rejects_changes and "fence-peer" in text:
            return None
        return drbd_fencing.waits_for_hold(PLAN.minor, text, text if self.applied else "")

    async def set_fencing_policy(self, resource: str, section: str) -> None:
        self.applied.append(section)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    monkeypatch.setattr(volume_handlers, "CONFIG_DIR", tmp_path)
    return Node(tmp_path / "data.res")


@pytest.mark.parametrize(("version", "section"), [(8, "disk"), (9, "net")])
async def test_old_file_gets_the_settings_and_keeps_its_edits(node: Node, version: int, section: str) -> None:
    old = file_without_handler(version).replace("c-min-rate 10M;", "c-min-rate 80M;  # no fencing here")
    node.file.write_text(old)
    node.file.chmod(0o600)
    node.is_in_sync = False
    await node.upgrade.examine_volumes()
    assert node.file.read_text() == old
    node.is_in_sync = True
    await node.upgrade.examine_volumes()
    await node.upgrade.examine_volumes()
    new, backup = node.file.read_text(), node.file.with_name("data.res.before-handler")
    assert await node.waits_for_hold("data", "")
    assert f"  {section} {{\n    {drbd_fencing.POLICY_LINE}\n" in new
    assert set(old.splitlines()) <= set(new.splitlines())
    assert (node.applied, backup.read_text()) == ([section], old)
    assert {path.stat().st_mode & 0o777 for path in (node.file, backup)} == {0o600}
    assert has_message(node.record_event.call_args.args[3], "replicated_volume.handler_added", backup=backup)


async def test_interrupted_upgrade_is_completed(node: Node) -> None:
    node.file.write_text(render_resource_file(PLAN))
    await node.upgrade.examine_volumes()
    assert (node.applied, node.file.read_text()) == (["disk"], render_resource_file(PLAN))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("# plan: ", "# "),
        ("on-io-error detach;", "fencing resource-only;"),
        ("  startup {", '  handlers { fence-peer "/usr/local/bin/fence"; }\n  startup {'),
        ("  startup {", '  handlers { split-brain "/usr/local/bin/mail"; }\n  startup {'),
    ],
)
async def test_file_of_the_user_is_left_alone(node: Node, old: str, new: str) -> None:
    node.file.write_text(text := file_without_handler().replace(old, new))
    await node.upgrade.examine_volumes()
    assert (node.file.read_text(), node.applied, list(node.file.parent.iterdir())) == (text, [], [node.file])


async def test_file_that_drbd_rejects_is_restored(node: Node) -> None:
    node.file.write_text(file_without_handler())
    node.rejects_changes = True
    await node.upgrade.examine_volumes()
    assert (node.file.read_text(), node.applied, node.record_event.called) == (file_without_handler(), [], False)


async def test_unit_is_changed_once_and_only_when_no_rollback_is_possible(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(systemd, "UNIT_DIR", tmp_path)
    monkeypatch.setattr(systemd, "is_running", lambda: False)
    (file := tmp_path / "drbd-volume-data.service").write_text(old := render_unit(PLAN, PLAN.sides[0]) + "# edited\n")
    start = AgentStart("c-n2", Path("/link"), Path("/standalone"))
    upgrade = volume_handlers.UnitUpgrade(lambda: list_compared_volumes("n2", node.cache), start, node.record_event)
    node.cache.level = cluster_level.REPLICA_COMPARISON - 1
    await upgrade.examine_volumes()
    assert file.read_text() == old
    node.cache.level += 1
    for _ in range(2):
        await upgrade.examine_volumes()
    assert set(old.splitlines()) - set(file.read_text().splitlines()) == {"ExecStart=drbdadm adjust data"}
    node.record_event.assert_called_once()
    assert has_message(node.record_event.call_args.args[3], "replicated_volume.unit_changed", path=file)


@pytest.mark.parametrize(
    ("files", "calls"),
    [
        (["link"], "attach"),
        ([], "adjust"),
        (["link", "standalone"], "adjust"),
        (["link", "broken"], "adjust"),
    ],
)
def test_unit_connects_unless_an_agent_will(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: list[str], calls: str
) -> None:
    monkeypatch.setattr(drbd_boot, "HOLD_DIRECTORY", str(tmp_path / "run"))
    for name in files:
        (tmp_path / name).touch()
    (program := tmp_path / "drbdadm").write_text(
        "#!/bin/sh\ncase $1 in\n"
        "--dry-run) echo 'test ! -e broken'; echo 'echo attach'; echo 'echo connect data' ;;\n"
        "adjust) echo adjust ;;\nesac\n"
    )
    program.chmod(0o755)
    start = AgentStart("c-n1", tmp_path / "link", tmp_path / "standalone")
    command = shlex.split(postpone_connection("ExecStart=drbdadm adjust data", "data", start).partition("=")[2])
    output = subprocess.check_output(command, cwd=tmp_path, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, text=True)
    assert output.strip() == calls
    assert (tmp_path / "run/hasys-postponed-data").exists() == (calls == "attach")
