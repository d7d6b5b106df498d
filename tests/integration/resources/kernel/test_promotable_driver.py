"""Test the driver and the instances of a promotable OcfResource on a real kernel, with a scripted agent.

The store is in memory, and each test assigns the group itself.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import anyio
import pytest
from anyio.abc import TaskGroup

from hasys.api.schema.promotion import SCORE_ATTRIBUTE
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import PermanentError, ResourceInstance, State, StopTarget, TemporaryError
from hasys.resources.ocf import actions
from hasys.resources.ocf_promotable.command_server import CommandServer
from hasys.resources.ocf_promotable.commands import Mode, Response
from hasys.resources.ocf_promotable.driver import PromotableDriver
from hasys.resources.ocf_promotable.instance import Instance
from hasys.resources.ocf_promotable.service import NodeServices
from hasys.resources.ocf_promotable.shared_state import GroupState
from hasys.util import stop_markers
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support import waiting
from tests.support.messages import pattern
from tests.support.resources.driver_harness import DriverHarness

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    proves("K4"),
]

AGENT = """#!/bin/sh
if [ "$1" = meta-data ]; then cat <<END
<resource-agent name="Scripted"><version>1.1</version>
<parameters><parameter name="dir"/></parameters>
<actions><action name="promote" timeout="60s"/><action name="demote"/><action name="notify"/></actions></resource-agent>
END
exit; fi
cd "$OCF_RESKEY_dir/$HASYS_NODE"
[ ! -f "$1.sh" ] || . "./$1.sh"
case $1 in
start|demote) echo 0 >role.new; mv role.new role;;
promote) echo 8 >role.new; mv role.new role;;
stop) rm -f role;;
monitor) exit "$(cat role 2>/dev/null || echo 7)";;
esac
"""
"""An agent whose file ``role`` has the result of ``monitor``. Each action first runs ACTION.sh, if that exists."""
START_DAEMON = "sleep 1000 & echo $! >daemon"


class Node:
    """The instance on one node."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name, self.directory = cluster, name, cluster.directory / name
        self.directory.mkdir()
        self.base = Cgroup(cluster.base.path / name)
        self.records, self.outputs = RuntimeRecords(self.directory / "records"), OutputFiles(self.directory / "output")
        self.server = CommandServer(self.directory / "commands", self.directory / "s", self._execute, cluster.tasks)
        services = NodeServices(
            name, self.base, self.records, self.outputs, self.directory / "data", self.server, cluster.tasks,
            cluster.send, lambda _: cluster.group, lambda *_: None, lambda *event: cluster.events.append(str(event)),
        )  # fmt: skip
        self.instance = Instance(services, self.localize(cluster.resource))

    def localize(self, resource: pb.OcfResource) -> pb.OcfResource:
        """Return a copy with an instance name of its own, so that this node does not find another's processes."""
        copy = pb.OcfResource.FromString(resource.SerializeToString())
        copy.spec.instance = f"promotable{os.getpid()}{self.name}"
        return copy

    async def _execute(self, caller: str, argv: Sequence[str]) -> Response:
        return await self.instance.service.execute_command(Mode[caller.split()[1]], argv)

    def script(self, action: str, text: str) -> None:
        (self.directory / "script").write_text(text)
        (self.directory / "script").rename(self.directory / f"{action}.sh")

    @property
    def is_promoted(self) -> bool:
        return self.cluster.read_log(f"{self.name}/role") == "8\n"

    def assign(self) -> PromotableDriver:
        """Assign the group to this node at a new epoch, and return the driver."""
        cluster = self.cluster
        cluster.group, cluster.epoch = replace(cluster.group, holder=self.name), cluster.epoch + 1
        context, paths = cluster.driver_context()
        instance = ResourceInstance(self.name, "web", "step", cluster.epoch)
        paths = replace(paths, instance=instance, records=self.records, outputs=self.outputs)
        return PromotableDriver(replace(context, instance=instance), cluster.resource.spec, paths, self.instance)

    async def promote(self) -> PromotableDriver:
        """Assign the group, and run the driver until it has promoted the instance and the others follow."""
        driver, cluster = self.assign(), self.cluster
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(driver.run)
            await cluster.until(lambda: driver.condition.state is State.RUNNING)
            live_nodes = set(cluster.group.nodes) - cluster.group.lost_nodes
            await cluster.until(lambda: self.instance.state.record.current == live_nodes)
            tasks.cancel_scope.cancel()
        return driver


class Cluster(DriverHarness):
    """The nodes n1 and n2, and their store."""

    def __init__(self, directory: Path, tasks: TaskGroup) -> None:
        super().__init__(directory)
        self.tasks, self.group, self.epoch = tasks, GroupState(("n1", "n2")), 0
        spec = pb.OcfResourceSpec(
            agent="ocf:test:Scripted",
            promotable=True,
            parameters={"dir": str(directory)},
            restart=pb.Restart(retries=1, backoff=duration(0)),
        )
        self.resource = pb.OcfResource(metadata=pb.Metadata(group="web", name="step", uid="1"), spec=spec)
        self.nodes = [Node(self, name) for name in self.group.nodes]

    async def send(self, request: api_pb2.ChangePromotionRequest) -> api_pb2.ChangePromotionResponse:
        await anyio.lowlevel.checkpoint()
        is_current = request.promotion.revision == self.resource.status.promotion.revision
        if is_current:
            self.update(lambda resource: resource.status.promotion.CopyFrom(request.promotion))
        return api_pb2.ChangePromotionResponse(changed=is_current, promotion=self.resource.status.promotion)

    def update(self, change: Callable[[pb.OcfResource], object]) -> None:
        """Store a new version of the resource, which every node sees at once."""
        self.resource = pb.OcfResource.FromString(self.resource.SerializeToString())
        change(self.resource)
        self.resource.status.promotion.revision += 1
        self.resource.metadata.resource_version += 1
        for node in self.nodes:
            node.instance.observe(node.localize(self.resource))

    def set_score(self, node: str, score: int) -> None:
        self.update(
            lambda resource: resource.status.promotion.instances[node].reboot_attributes.update(
                {SCORE_ATTRIBUTE: str(score)}
            )
        )

    async def until(self, condition: Callable[[], bool]) -> None:
        await waiting.until(condition, lambda: (self.resource.status.promotion.instances, self.events))


@asynccontextmanager
async def start_cluster(directory: Path, start_script: str = START_DAEMON) -> AsyncIterator[Cluster]:
    async with anyio.create_task_group() as tasks:
        cluster = Cluster(directory, tasks)
        try:
            for node in cluster.nodes:
                node.script("start", start_script)
                node.instance.ensure_supervised()
            yield cluster
        finally:
            tasks.cancel_scope.cancel()
            cluster.base.kill()
    cluster.close()


@pytest.fixture(autouse=True)
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    monkeypatch.setattr(actions, "STATE_DIRECTORY", tmp_path / "state")
    path = tmp_path / "resource.d/test/Scripted"
    path.parent.mkdir(parents=True)
    path.write_text(AGENT)
    path.chmod(0o755)


def marker_of(driver: PromotableDriver) -> str:
    """Return the file for whose removal the guard waits before it releases the group."""
    (path,) = (target.path for target in driver.fence_targets() if isinstance(target, StopTarget))
    return path


@pytest.mark.parametrize("way_out", ["demote", "delete the marker"])
async def test_primary_without_processes_is_not_released_while_it_may_be_promoted(tmp_path: Path, way_out: str) -> None:
    async with start_cluster(tmp_path, start_script="") as cluster:
        n1 = cluster.nodes[0]
        driver = await n1.promote()
        for action in ("demote", "stop"):
            n1.script(action, "echo 'ocf-exit-reason:device is held open'; exit 1")
        for force in (False, True):
            with pytest.raises(TemporaryError, match="device is held open"):
                await driver.stop(force=force)
        assert stop_markers.has_marker(marker_of(driver))
        if way_out == "demote":
            n1.script("demote", "")
        else:
            os.unlink(marker_of(driver))
        await driver.stop(force=False)
        assert (n1.is_promoted, stop_markers.has_marker(marker_of(driver))) == (way_out != "demote", False)


async def test_fence_of_a_primary_without_processes_ends_with_its_demotion(tmp_path: Path) -> None:
    async with start_cluster(tmp_path, start_script="") as cluster:
        n1 = cluster.nodes[0]
        marker = marker_of(await n1.promote())
        assert stop_markers.has_marker(marker)
        stop_markers.request_stop(marker)
        await cluster.until(lambda: not stop_markers.has_marker(marker))
        assert not n1.is_promoted


async def test_primary_that_stays_promoted_after_a_successful_demote_action_is_killed(tmp_path: Path) -> None:
    async with start_cluster(tmp_path) as cluster:
        n1 = cluster.nodes[0]
        driver = await n1.promote()
        daemon = int(cluster.read_log("n1/daemon"))
        assert daemon in n1.instance.service.fenced_cgroup.pids()
        assert not stop_markers.has_marker(marker_of(driver))
        for action in ("demote", "stop"):
            n1.script(action, "exit 0")
        await driver.stop(force=False)
        assert daemon not in n1.base.pids()


async def test_crashed_primary_gives_way_to_an_instance_that_gets_its_score_late(tmp_path: Path) -> None:
    """Some agents allow the promotion of a standby only once they know that the primary is gone."""
    async with start_cluster(tmp_path) as cluster:
        n1, n2 = cluster.nodes
        driver = await n1.promote()
        cluster.set_score("n2", -1)
        n1.script("stop", "until [ -e proceed ]; do sleep 0.01; done")  # The restart begins with this action.
        n1.instance.service.fenced_cgroup.kill()

        async def approve_n2() -> None:
            await cluster.until(lambda: not cluster.resource.status.promotion.promoted)
            cluster.set_score("n2", 100)
            await anyio.Path(n1.directory / "proceed").touch()

        cluster.tasks.start_soon(approve_n2)
        with anyio.fail_after(waiting.LIMIT_SECONDS), pytest.raises(PermanentError, match="n2"):
            await driver.run()
        await driver.stop(force=False)
        await n2.promote()
        assert (n1.is_promoted, n2.is_promoted) == (False, True)


async def test_instance_that_dies_just_before_its_promotion_does_not_become_the_primary(tmp_path: Path) -> None:
    """As the last primary, it could later restart from its older files and overwrite the other instance."""
    async with start_cluster(tmp_path) as cluster:
        n1, n2 = cluster.nodes
        await (await n1.promote()).stop(force=False)
        driver = n2.assign()
        async with n2.instance.control:  # Its own task would notice the exit.
            await n2.instance.service.cgroup.destroy()
            with pytest.raises(TemporaryError, match=pattern("application.not_running")):
                await n2.instance.state.change(driver._claim)


async def test_lost_primary_with_a_higher_score_and_a_hung_notification_do_not_prevent_a_promotion(
    tmp_path: Path,
) -> None:
    async with start_cluster(tmp_path) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        cluster.set_score("n1", 1000)
        cluster.set_score("n2", 1)
        n2.script("notify", '[ "$OCF_RESKEY_CRM_meta_notify_operation" != demote ] || sleep 1000')
        cluster.update(lambda resource: resource.spec.timeouts.notify.CopyFrom(duration(0.2)))
        await n1.instance._end_supervision()
        cluster.group = replace(cluster.group, lost_nodes=frozenset({"n1"}))
        await n2.promote()
        assert n2.is_promoted


async def test_parameter_that_the_metadata_no_longer_lists_does_not_prevent_a_start(tmp_path: Path) -> None:
    async with start_cluster(tmp_path) as cluster:
        cluster.update(lambda resource: resource.spec.parameters.update(dropped="1"))
        await cluster.nodes[0].promote()


async def test_new_agent_needs_no_free_disk_space_for_commands_that_are_installed(tmp_path: Path) -> None:
    async with start_cluster(tmp_path) as cluster:
        server = cluster.nodes[0].server
        server._install_commands()
        await anyio.Path(tmp_path / "n1/commands/.stub.new").symlink_to("/dev/full")
        await server.ensure_listening()
