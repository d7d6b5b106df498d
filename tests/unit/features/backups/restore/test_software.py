"""Test that settings and programs match the files on a node that receives the parts of a restore at different times."""

from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import anyio
import pytest

from hasys.api.schema.node_steps import kit_steps, restore_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.features.backups.agent.restores import gate as gate_module
from hasys.features.backups.agent.restores.gate import Gate
from hasys.features.backups.agent.restores.software import Software
from hasys.features.backups.workflow.restores import software as workflow
from hasys.model.data_restore import Outcome, SoftwareRequest, Stamp
from hasys.model.errors import Refused
from hasys.util import dataclass_json
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


class Standby:
    """A node whose programs and whose ConfigFile are each described by the name of a backup."""

    def __init__(self) -> None:
        self.programs = self.settings = "present"
        self.stamp, self.records = Stamp(), dict[str, bytes]()
        self.file = pb.ConfigFile(metadata={"generation": 1})
        self.context = Mock(
            group=pb.Group(), status=pb.RestoreStatus(), read=self._read, write=self._write, in_thread=self._read_disk
        )
        self.context.name, self.context.copies.return_value.paths = "shop", ["/srv"]
        self.context.agent.cache.resources.return_value = {"settings": self.file}
        self.gate = Gate(self.context)

    async def _read(self, name: str, kind: type) -> object:
        return dataclass_json.decode(kind, self.records[name]) if self.records.get(name) else None

    async def _write(self, name: str, record: object) -> None:
        self.records[name] = dataclass_json.encode(record) if record else b""

    async def _read_disk(self, function: Callable[..., object], *arguments: object) -> object:
        return ([None], [self.stamp]) if function is gate_module._read_roots else self.stamp

    def store_settings(self, version: str) -> None:
        self.settings = version
        self.file.metadata.generation += 1

    async def run_step(self, call: StepCall[Any]) -> object:
        if call.step is restore_steps.read_outcome:
            return Outcome(awaits_software=await self.gate.software.has_requests())
        if call.step is restore_steps.request_software:
            return await self.gate.software.add(call.arguments["request"])
        backup = str(call.arguments["snapshot"])
        if call.step is kit_steps.restore_config_files:
            self.store_settings(backup)
            return {}
        report = kit_steps.RepairReport(("restore the program",) * (self.programs != backup))
        self.programs = self.programs if call.arguments["dry_run"] else backup
        return report

    async def receive_files(self, restore_id: str) -> None:
        self.stamp = Stamp(restore_id)
        await self.gate.software.catch_up()

    async def start(self) -> Refused | None:
        async with anyio.create_task_group() as self.context.agent.tasks:
            try:
                await self.gate.pass_through((), 2, Mock(), Mock())
            except Refused as error:
                return error
        return None


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Standby:
    standby = Standby()
    monkeypatch.setattr(Software, "_run", lambda self, call: standby.run_step(call))
    monkeypatch.setattr(workflow, "call_step", lambda cluster, name, call: standby.run_step(call))
    return standby


@pytest.mark.parametrize("received", [("restore", "undo"), ("undo",)])
async def test_undo_reaches_a_standby_that_has_not_received_the_restore_yet(
    node: Standby, received: tuple[str, ...]
) -> None:
    subject = Mock(group=pb.Group(spec={"nodes": [{"name": "n2"}]}), reachable={"n2"})
    for restore_id, backup in (("restore", "damaged"), ("undo", "present")):
        await workflow.request_software(Mock(), await workflow.plan_software(Mock(), subject, backup), restore_id)
    for restore_id in received:
        await node.receive_files(restore_id)
    assert (node.programs, await node.gate.software.has_requests()) == ("present", False)


@pytest.mark.parametrize("has_files", [False, True])
@pytest.mark.parametrize("has_settings", [False, True])
async def test_service_never_starts_with_settings_and_files_of_different_times(
    node: Standby, has_files: bool, has_settings: bool
) -> None:
    await node.gate.software.add(SoftwareRequest("1", "backup", config_files=("settings",)))
    if has_files:
        await node.receive_files("1")
    if has_settings:
        node.store_settings("backup")
        node.context.status.phase = "Restored"
    refusal = await node.start()
    if has_settings and not has_files:
        assert refusal is not None
        assert has_message(str(refusal), "data_restore.config_file_restored", names="settings")
    else:
        version = "backup" if has_files else "present"
        assert (refusal, node.programs, node.settings) == (None, version, version)
        assert await node.gate.software.has_requests() is not has_files


@pytest.mark.parametrize(("phase", "stamp"), [("Cancelled", ""), ("Failed", ""), ("Restored", "without software")])
async def test_edit_after_an_abandoned_restore_prevents_no_start(node: Standby, phase: str, stamp: str) -> None:
    await node.gate.software.add(SoftwareRequest("1", "backup", config_files=("settings",)))
    node.context.status.phase, node.stamp = phase, Stamp(stamp)
    node.store_settings("edited")
    assert (await node.start(), node.settings) == (None, "edited")
