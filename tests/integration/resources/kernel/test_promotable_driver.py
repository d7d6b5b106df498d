"""Test the driver and the instances of a promotable OcfResource on a real kernel, with a scripted agent.

The store is in memory, and each test assigns the group itself.
"""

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
from hasys.config.state.quarantine import Quarantine
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import PermanentError, ResourceInstance, State, StopTarget, TemporaryError
from hasys.resources.ocf import actions
from hasys.resources.ocf_promotable import follower, last_primary, mysql, standbys
from hasys.resources.ocf_promotable.command_server import CommandServer
from hasys.resources.ocf_promotable.commands import Mode, Response
from hasys.resources.ocf_promotable.driver import PromotableDriver
from hasys.resources.ocf_promotable.instance import Instance
from hasys.resources.ocf_promotable.service import NodeServices
from hasys.resources.ocf_promotable.shared_state import GroupState, was_lost_as_primary
from hasys.util import stop_markers
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support import waiting
from tests.support.messages import has_message, pattern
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
SCRIPTED, MARIADB = "ocf:test:Scripted", "ocf:heartbeat:mariadb"
START_DAEMON = "sleep 1000 & echo $! >daemon"


class Node:
    """The instance on one node."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name, self.directory = cluster, name, cluster.directory / name
        self.directory.mkdir()
        self.base = Cgroup(cluster.base.path / name)
        self.records, self.outputs = RuntimeRecords(self.directory / "records"), OutputFiles(self.directory / "output")
        self.server = CommandServer(self.directory / "commands", self.directory / "s", self._execute, cluster.tasks)
        self.services = NodeServices(
            name, self.base, self.records, self.outputs, self.directory / "data", self.server, cluster.tasks,
            cluster.send, lambda _: cluster.group, self._report, lambda *event: cluster.events.append(str(event)),
            Quarantine(self.directory / "quarantine"),
        )  # fmt: skip
        self.instance = Instance(self.services, self.localize(cluster.resource))

    def localize(self, resource: pb.OcfResource) -> pb.OcfResource:
        """Return a copy with an instance name of its own, so that this node does not find another's processes."""
        copy = pb.OcfResource.FromString(resource.SerializeToString())
        copy.spec.instance = f"promotable{os.getpid()}{self.name}"
        return copy

    async def _execute(self, caller: str, argv: Sequence[str]) -> Response:
        return await self.instance.service.execute_command(Mode[caller.split()[1]], argv)

    def _report(self, ref: object, state: str, message: str) -> None:
        self.cluster.update(lambda resource: setattr(resource.status.copies[self.name], "state", state))

    def script(self, action: str, text: str) -> None:
        (self.directory / "script").write_text(text)
        (self.directory / "script").rename(self.directory / f"{action}.sh")

    @property
    def is_promoted(self) -> bool:
        return self.cluster.read_log(f"{self.name}/role") == "8\n"

    async def lose(self) -> None:
        await self.instance._end_supervision()
        self.cluster.group = replace(self.cluster.group, lost_nodes=self.cluster.group.lost_nodes | {self.name})

    async def reconnect(self) -> None:
        self.cluster.group = replace(self.cluster.group, lost_nodes=self.cluster.group.lost_nodes - {self.name})
        await self.restart_agent()

    async def reboot(self) -> None:
        await self.instance.service.stop()
        self.instance.service.delete_record()
        await self.reconnect()

    async def restart_agent(self) -> None:
        await self.instance._end_supervision()
        self.instance = Instance(self.services, self.localize(self.cluster.resource))
        self.instance.ensure_supervised()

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
    """The nodes and their store."""

    def __init__(self, directory: Path, tasks: TaskGroup, agent: str, nodes: tuple[str, ...]) -> None:
        super().__init__(directory)
        self.tasks, self.group, self.epoch = tasks, GroupState(nodes), 0
        spec = pb.OcfResourceSpec(
            agent=agent,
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
async def running(driver: PromotableDriver) -> AsyncIterator[None]:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        yield
        tasks.cancel_scope.cancel()


@asynccontextmanager
async def start_cluster(
    directory: Path, start_script: str = START_DAEMON, *, agent: str = SCRIPTED, nodes: tuple[str, ...] = ("n1", "n2")
) -> AsyncIterator[Cluster]:
    async with anyio.create_task_group() as tasks:
        cluster = Cluster(directory, tasks, agent, nodes)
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
    monkeypatch.setattr(follower, "RETRY_SECONDS", 0.05)
    for name in ("test/Scripted", "heartbeat/mariadb"):
        path = tmp_path / "resource.d" / name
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


async def test_possible_loss_is_announced_after_a_failover_but_not_after_a_switchover(tmp_path: Path) -> None:
    async with start_cluster(tmp_path) as cluster:
        n1, n2 = cluster.nodes
        await (await n1.promote()).stop(force=False)
        await n2.promote()
        assert "AsynchronousFailover" not in str(cluster.events)
        await n2.lose()
        await n1.promote()
        assert str(cluster.events).count("AsynchronousFailover") == 1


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
        n2.script("notify", '[ "$OCF_RESKEY_CRM_meta_notify_operation" != stop ] || sleep 1000')
        cluster.update(lambda resource: resource.spec.timeouts.notify.CopyFrom(duration(0.2)))
        await n1.lose()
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
        await anyio.Path(tmp_path / "n1/commands/..stub.hasys-new").mkdir()  # Every write of the stub now fails.
        await server.ensure_listening()


# ---------------------------------------------------------------- writes that a Standby has received but not applied
def block_post_demote(node: Node, failure: str) -> None:
    """Make the notification fail until the file ``proceed`` exists, and log each attempt."""
    kind = "$OCF_RESKEY_CRM_meta_notify_type-$OCF_RESKEY_CRM_meta_notify_operation"
    node.script("notify", f"[ {kind} != post-demote ] || [ -e proceed ] || {{ echo >>attempts; {failure}; }}")


@pytest.mark.parametrize("failure", ["exit 1", "timeout", "restart of the agent"])
async def test_failover_waits_until_post_demote_has_succeeded(tmp_path: Path, failure: str) -> None:
    async with start_cluster(tmp_path) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        block_post_demote(n2, failure if failure == "exit 1" else "sleep 1000")
        if failure == "timeout":
            cluster.update(lambda resource: resource.spec.timeouts.notify.CopyFrom(duration(0.5)))
        await n1.lose()
        if failure == "restart of the agent":
            async with running(n2.assign()):
                await cluster.until(lambda: bool(cluster.read_log("n2/attempts")))
            await n2.restart_agent()
        async with running(n2.assign()):
            await cluster.until(lambda: len(cluster.read_log("n2/attempts")) > 1 or n2.is_promoted)
            assert not n2.is_promoted
            await anyio.Path(n2.directory / "proceed").touch()
            cluster.update(lambda resource: resource.spec.ClearField("timeouts"))
        await n2.restart_agent()
        await n2.promote()


async def test_blocked_failover_names_its_cause_and_can_be_forced(tmp_path: Path) -> None:
    async with start_cluster(tmp_path) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        block_post_demote(n2, "echo ocf-exit-reason:locked; exit 1")
        await n1.lose()
        async with running(driver := n2.assign()):
            await cluster.until(lambda: "locked" in driver.condition.message)
            assert has_message(driver.condition.message, "promotable.waiting_until_applied", group="web", node="n2")
        cluster.group = replace(cluster.group, loss_accepted_epoch=cluster.epoch + 1)
        await n2.promote()


async def test_blocked_switchover_fails_so_that_the_demoted_primary_can_serve_again(tmp_path: Path) -> None:
    async with start_cluster(tmp_path) as cluster:
        n1, n2 = cluster.nodes
        block_post_demote(n2, "exit 1")
        await (await n1.promote()).stop(force=False)
        cluster.update(lambda resource: resource.spec.timeouts.notify.CopyFrom(duration(0.2)))
        with (
            anyio.fail_after(waiting.LIMIT_SECONDS),
            pytest.raises(PermanentError, match=pattern("promotable.not_applied")),
        ):
            await n2.assign().run()
        assert not n1.instance.state.record.find_obstacle("n1")


async def test_election_waits_for_every_standby_that_may_have_acknowledged_a_write(tmp_path: Path) -> None:
    async with start_cluster(tmp_path, nodes=("n1", "n2", "n3")) as cluster:
        n1, n2, n3 = cluster.nodes
        await n1.promote()
        cluster.update(lambda resource: setattr(resource.status.promotion, "elects", True))
        n2.script("monitor", 'crm_attribute -p "$OCF_RESOURCE_INSTANCE" -v 100')
        block_post_demote(n3, "exit 1")
        await n1.lose()
        async with running(n2.assign()):
            await cluster.until(lambda: len(cluster.read_log("n3/attempts")) > 2)
            assert all(entry.operation != "elect" for entry in cluster.resource.status.promotion.notifications)
            await anyio.Path(n3.directory / "proceed").touch()
            await cluster.until(lambda: n2.is_promoted)


class MariaDB:
    """The answers of a primary and its replica, which begin with the same five transactions."""

    def __init__(self) -> None:
        self.primary: str | None = "0-1-5"
        self.replica = {
            "Master_Host": "n1", "Using_Gtid": "Current_Pos", "Gtid_IO_Pos": "0-1-5", "Slave_Pos": "0-1-5",
            "Slave_IO_Running": "Yes", "Slave_SQL_Running": "Yes",
        }  # fmt: skip
        self.primary_queries = 0
        self.semisync = mysql.PrimaryStatus("", timeout=1.0)

    async def read_primary(self) -> mysql.PrimaryStatus:
        return replace(self.semisync, position=self.primary or "")

    async def read_primary_on(self, host: str, replica: mysql.ReplicaStatus) -> mysql.PrimaryStatus:
        return replace(self.semisync, position=await self.read_position(host, replica))

    async def read_status_of(self, host: str) -> mysql.ReplicaStatus:
        return await self.read_status()

    async def read_status(self) -> mysql.ReplicaStatus:
        return mysql.ReplicaStatus(dict(self.replica))

    async def kill_replication(self) -> None:
        self.replica["Slave_SQL_Running"] = "No"

    async def read_position(self, host: str, replica: mysql.ReplicaStatus) -> str:
        self.primary_queries += 1
        if self.primary is None:
            raise TemporaryError("no answer")
        return self.primary


@pytest.fixture
def mariadb(monkeypatch: pytest.MonkeyPatch) -> MariaDB:
    servers = MariaDB()
    monkeypatch.setattr(mysql, "Client", lambda _: servers)
    monkeypatch.setattr(follower, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(last_primary, "STUCK_SECONDS", 0)
    monkeypatch.setattr(standbys, "CATCH_UP_SECONDS", 0.1)
    return servers


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"Slave_Pos": "0-1-9"}, ""),
        ({"Gtid_IO_Pos": "0-1-5"}, "promotable.relay_log_lost"),
        ({"Slave_IO_Running": "No", "Slave_SQL_Running": "No"}, "promotable.relay_log_lost"),
        ({"Slave_SQL_Running": "No", "Last_SQL_Errno": "1062"}, "promotable.apply_error"),
    ],
)
async def test_mariadb_is_promoted_only_with_its_relay_log_applied(
    tmp_path: Path, mariadb: MariaDB, change: dict[str, str], code: str
) -> None:
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        block_post_demote(n2, "true")
        mariadb.replica["Gtid_IO_Pos"] = "0-1-9"
        await n1.lose()
        async with running(driver := n2.assign()):
            await cluster.until(lambda: has_message(driver.condition.message, "promotable.relay_log_pending"))
        await n2.restart_agent()
        mariadb.replica |= change
        if code:
            async with running(driver := n2.assign()):
                await cluster.until(lambda: has_message(driver.condition.message, "promotable.waiting_for_successor"))
            assert has_message(driver.condition.message, code)
            cluster.group = replace(cluster.group, lost_nodes=frozenset())
            with anyio.fail_after(waiting.LIMIT_SECONDS), pytest.raises(PermanentError, match="n1"):
                await n2.assign().run()
            assert not n2.instance.state.record.find_obstacle("n1")
        else:
            await n2.promote()
        assert bool(cluster.read_log("n2/attempts")) == n2.is_promoted == (not code)


async def test_standbys_with_the_same_error_give_way_when_the_last_primary_returns(
    tmp_path: Path, mariadb: MariaDB, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follower, "GRACE_SECONDS", 0)
    async with start_cluster(tmp_path, agent=MARIADB, nodes=("n1", "n2", "n3")) as cluster:
        n1, n2, _ = cluster.nodes
        await n1.promote()
        await n1.lose()
        mariadb.replica |= {"Gtid_IO_Pos": "0-1-9", "Slave_SQL_Running": "No", "Last_SQL_Errno": "1062"}
        async with running(driver := n2.assign()):
            await cluster.until(lambda: has_message(driver.condition.message, "promotable.apply_error"))
        assert n2.instance.state.record.current == {"n2", "n3"}
        cluster.group = replace(cluster.group, lost_nodes=frozenset())
        await cluster.until(lambda: not n2.instance.state.record.find_obstacle("n1"))


async def test_forced_promotion_ends_the_replication_of_a_mariadb_that_was_ruled_out(
    tmp_path: Path, mariadb: MariaDB
) -> None:
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        await n1.lose()
        mariadb.replica |= {"Gtid_IO_Pos": "0-1-9", "Slave_SQL_Running": "No", "Last_SQL_Errno": "1062"}
        async with running(n2.assign()):
            await cluster.until(lambda: not n2.instance.state.record.current)
        mariadb.replica["Slave_SQL_Running"] = "Yes"
        cluster.group = replace(cluster.group, loss_accepted_epoch=cluster.epoch + 1)
        await n2.promote()
        assert mariadb.replica["Slave_SQL_Running"] == "No"


async def test_lost_mariadb_is_marked_for_a_copy_without_a_warning(tmp_path: Path, mariadb: MariaDB) -> None:
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        await n1.lose()
        await n2.promote()
        assert was_lost_as_primary(n2.instance.state.instance("n1"))
        assert "AsynchronousFailover" not in str(cluster.events)


async def test_restarted_mariadb_is_current_only_once_it_has_caught_up(tmp_path: Path, mariadb: MariaDB) -> None:
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        mariadb.primary = "0-1-9"
        n2.instance.service.cgroup.kill()
        await cluster.until(lambda: "n2" not in n2.instance.state.record.current and n2.instance.follower.is_watched)
        daemon, mariadb.primary_queries = cluster.read_log("n2/daemon"), 0
        await n2.restart_agent()
        await cluster.until(lambda: mariadb.primary_queries > 3)
        assert n2.instance.state.record.current == {"n1"}
        mariadb.replica["Gtid_IO_Pos"] = "0-1-9"
        await cluster.until(lambda: "n2" in n2.instance.state.record.current)
        assert cluster.read_log("n2/daemon") == daemon


async def test_disconnected_mariadb_stays_current_until_its_primary_is_known_to_be_ahead(
    tmp_path: Path, mariadb: MariaDB
) -> None:
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        cluster.update(lambda resource: resource.spec.check_interval.CopyFrom(duration(0.2)))
        await n1.promote()
        mariadb.primary, mariadb.primary_queries, mariadb.replica["Slave_IO_Running"] = None, 0, "Connecting"
        await cluster.until(lambda: mariadb.primary_queries > 3)
        assert "n2" in n2.instance.state.record.current
        mariadb.primary = "0-1-6"
        await cluster.until(lambda: "n2" not in n2.instance.state.record.current)


async def test_only_the_last_primary_of_mariadb_recovers_as_a_primary(tmp_path: Path, mariadb: MariaDB) -> None:
    script = f'echo "$OCF_RESKEY_additional_parameters" >options; {START_DAEMON}'
    async with start_cluster(tmp_path, script, agent=MARIADB) as cluster:
        cluster.update(lambda resource: resource.spec.parameters.update(additional_parameters="--port=1"))
        await cluster.nodes[0].promote()
        assert cluster.read_log("n1/options").startswith("--port=1 --loose-init-rpl-role=MASTER ")
        assert cluster.read_log("n2/options") == "--port=1\n"


# ---------------------------------------------------------------- the return of the last primary
async def block_failover(cluster: Cluster, mariadb: MariaDB) -> None:
    """Lose n1, and let n2 wait for its relay log."""
    n1, n2 = cluster.nodes
    await n1.promote()
    await n1.lose()
    mariadb.primary = mariadb.replica["Gtid_IO_Pos"] = "0-1-9"
    async with running(n2.assign()):
        await cluster.until(lambda: bool(n2.instance.follower.fault))


async def expect_return(node: Node, primary: Node, code: str) -> None:
    """Reboot the last primary while the node waits, and expect the node to give way."""
    driver = node.assign()

    async def reboot() -> None:
        await node.cluster.until(lambda: "--accept-loss" in driver.condition.message)
        await primary.reboot()

    node.cluster.tasks.start_soon(reboot)
    with anyio.fail_after(waiting.LIMIT_SECONDS), pytest.raises(PermanentError, match=pattern(code)):
        await driver.run()


async def test_blocked_failover_gives_way_to_the_last_primary(
    tmp_path: Path, mariadb: MariaDB, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follower, "GRACE_SECONDS", 0)
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await block_failover(cluster, mariadb)
        await expect_return(n2, n1, "promotable.not_applied")
        assert n1.instance.state.record.successors == {"n1", "n2"}
        await n1.promote()


async def test_standby_that_finishes_late_waits_for_the_start_of_the_last_primary(
    tmp_path: Path, mariadb: MariaDB, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follower, "GRACE_SECONDS", 0)
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await block_failover(cluster, mariadb)
        n1.script("start", f"until [ -e proceed ]; do sleep 0.01; done; {START_DAEMON}")
        await n1.reboot()
        await cluster.until(lambda: cluster.resource.status.copies["n1"].state == "Starting")
        mariadb.replica["Slave_Pos"] = "0-1-9"
        async with running(n2.assign()):
            state = n2.instance.state
            await cluster.until(lambda: state.instance("n2").handled == state.value.notifications[-1].sequence)
            assert state.record.primary == "n1"
            await anyio.Path(n1.directory / "proceed").touch()
            await cluster.until(lambda: n2.is_promoted)


@pytest.mark.parametrize("fault", ["does not start", "has an older disk", "is lost again"])
async def test_blocked_standby_stays_eligible_if_the_last_primary(
    tmp_path: Path, mariadb: MariaDB, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    monkeypatch.setattr(follower, "GRACE_SECONDS", 0)
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await block_failover(cluster, mariadb)
        n1.script("start", "exit 1" if fault == "does not start" else START_DAEMON)
        mariadb.primary = "0-1-8" if fault == "has an older disk" else "0-1-9"
        await n1.reboot()
        await cluster.until(lambda: n1.instance.error_count > 0 or "n1" in n1.instance.state.record.current)
        assert bool(n1.instance.state.record.find_obstacle("n1")) == (fault != "is lost again")
        await n1.lose()
        mariadb.replica["Slave_Pos"] = "0-1-9"
        await n2.promote()
        await cluster.until(lambda: "ProblemResolved" in str(cluster.events))


# ---------------------------------------------------------------- commits that a Standby has never received
@pytest.mark.parametrize("way_out", ["the Standby returns", "the primary returns", "force"])
async def test_failover_waits_for_a_standby_that_failed_with_the_primary(
    tmp_path: Path, mariadb: MariaDB, way_out: str
) -> None:
    async with start_cluster(tmp_path, agent=MARIADB, nodes=("n1", "n2", "n3")) as cluster:
        n1, n2, n3 = cluster.nodes
        await n1.promote()
        await n1.lose()
        await n2.lose()
        async with running(driver := n3.assign()):
            await cluster.until(lambda: n3.is_promoted or "--accept-loss --to n3" in driver.condition.message)
            assert has_message(driver.condition.message, "promotable.standby_absent", names="n2")
        if way_out == "the primary returns":
            await n2.reboot()
            await cluster.until(lambda: "n2" in n2.instance.state.record.restarted)
            await expect_return(n3, n1, "promotable.standby_absent")
        elif way_out == "force":
            cluster.group = replace(cluster.group, loss_accepted_epoch=cluster.epoch + 1)
        else:
            await n2.reconnect()
        await (n1 if way_out == "the primary returns" else n3).promote()
        assert ("CommitsGivenUp" in str(cluster.events)) == (way_out == "force")


async def test_standby_that_returns_with_a_new_disk_does_not_end_the_wait(tmp_path: Path, mariadb: MariaDB) -> None:
    async with start_cluster(tmp_path, agent=MARIADB, nodes=("n1", "n2", "n3")) as cluster:
        n1, n2, n3 = cluster.nodes
        await n1.promote()
        await n1.lose()
        await n2.lose()
        await n2.instance._forget_data()
        await n2.reboot()
        await cluster.until(lambda: n2.instance.is_settled)
        assert n3.instance.state.record.successors == {"n1"}


@pytest.mark.parametrize(("position", "current"), [("0-1-5", {"n1", "n3"}), ("0-1-6", {"n1"})])
async def test_lost_standby_is_dropped_together_with_those_that_lack_its_commits(
    tmp_path: Path, mariadb: MariaDB, position: str, current: set[str]
) -> None:
    async with start_cluster(tmp_path, agent=MARIADB, nodes=("n1", "n2", "n3")) as cluster:
        n1, n2, _ = cluster.nodes
        async with running(await n1.promote()):
            mariadb.primary = position
            await n2.lose()
            await cluster.until(lambda: "n2" not in n1.instance.state.record.current)
            assert n1.instance.state.record.current == current


@pytest.mark.parametrize("has_timed_out", [False, True])
async def test_primary_drops_a_standby_that_does_not_acknowledge(
    tmp_path: Path, mariadb: MariaDB, has_timed_out: bool
) -> None:
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, healthy = cluster.nodes[0], mariadb.semisync
        cluster.update(lambda resource: resource.spec.check_interval.CopyFrom(duration(0.2)))
        async with running(await n1.promote()):
            mariadb.primary = "0-1-6"
            mariadb.semisync = replace(healthy, is_alone=True) if has_timed_out else replace(healthy, stall="5")
            await cluster.until(lambda: "InstanceDropped" in str(cluster.events))
            assert n1.instance.state.record.current == {"n1"}
            mariadb.semisync, mariadb.replica["Gtid_IO_Pos"] = healthy, "0-1-6"
            await cluster.until(lambda: "n2" in n1.instance.state.record.current)


@pytest.mark.parametrize("link", ["silent", "waiting", "timed out"])
async def test_standby_rules_itself_out_while_the_agent_of_the_primary_is_down(
    tmp_path: Path, mariadb: MariaDB, link: str
) -> None:
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        await n1.instance._end_supervision()
        cluster.group, queries = replace(cluster.group, unready_nodes=frozenset({"n1"})), mariadb.primary_queries
        await cluster.until(lambda: mariadb.primary_queries > queries + 5)
        assert "n2" in n2.instance.state.record.current
        mariadb.primary = None if link == "silent" else "0-1-6"
        mariadb.semisync = replace(mariadb.semisync, stall="5" * (link == "waiting"), is_alone=link == "timed out")
        await cluster.until(lambda: has_message(str(cluster.events), "promotable.primary_alone", node="n1"))
        assert n2.instance.state.record.current == {"n1"}


async def test_standby_stays_current_however_long_the_takeover_after_a_power_loss_takes(
    tmp_path: Path, mariadb: MariaDB
) -> None:
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1, n2 = cluster.nodes
        await n1.promote()
        await n1.instance._end_supervision()
        mariadb.primary, mariadb.primary_queries = None, 0
        await cluster.until(lambda: mariadb.primary_queries > 2 * mysql.POLLS_PER_TIMEOUT)
        await n1.lose()
        await n2.promote()


async def test_short_semisync_timeout_is_reported_until_it_is_raised(tmp_path: Path, mariadb: MariaDB) -> None:
    mariadb.semisync = replace(mariadb.semisync, timeout=5.0)
    async with start_cluster(tmp_path, agent=MARIADB) as cluster:
        n1 = cluster.nodes[0]
        async with running(driver := await n1.promote()):
            await cluster.until(lambda: "is 5000 ms" in driver.condition.message)
            assert has_message(driver.condition.message, "promotable.short_timeout", minimum="10000")
            assert (driver.condition.state, driver.condition.degraded) == (State.RUNNING, False)
            assert n1.instance.state.record.current == {"n1", "n2"}
            mariadb.semisync = replace(mariadb.semisync, timeout=10.0)
            await cluster.until(lambda: not driver.condition.message)
