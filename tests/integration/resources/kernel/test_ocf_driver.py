"""Test the driver of OcfResource on a real kernel, with an agent that the test scripts."""

import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.api.schema.kinds import ocf_resource
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.ocf.agents import agent_path
from hasys.resources.application import process
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import pipe_path
from hasys.resources.application.process import CommandSpec
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.driver import State, Supervision, TemporaryError
from hasys.resources.kind_registration import PreflightContext
from hasys.resources.ocf import actions
from hasys.resources.ocf.instance_record import InstanceRecord, encode_resource
from hasys.resources.ocf.kind_registration import create_ocf_driver
from hasys.resources.ocf.leftovers import Leftovers
from hasys.resources.ocf.pending_stops import PendingStops, StopMarker
from hasys.resources.ocf.standby_probe import StandbyProber
from hasys.resources.ocf.stop_requests import request_stops
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.processes import start_sleep
from tests.support.resources.driver_harness import DriverHarness, running, until

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

AGENT = """#!/bin/sh
if [ "$1" = meta-data ]; then cat <<END
<resource-agent name="Scripted"><version>1.1</version>
<parameters><parameter name="dir" required="1"/><parameter name="size" reloadable="1"/><parameter name="mode"/>
<parameter name="password"/><parameter name="pidfile"/></parameters>
<actions><action name="start" timeout="30s"/><action name="monitor" timeout="30s" interval="1h"/>
<action name="reload-agent" timeout="30s"/><action name="validate-all" timeout="30s"/></actions></resource-agent>
END
exit; fi
cd "$OCF_RESKEY_dir"
[ "$1" = monitor ] || echo "$1 $OCF_RESOURCE_INSTANCE $OCF_RESKEY_mode$OCF_RESKEY_size" >>calls
env >"$1.new"; mv "$1.new" "$1.env"
[ ! -f "$1.sh" ] || . "./$1.sh"
case $1 in
start) touch "$OCF_RESOURCE_INSTANCE.state";;
stop) rm -f "$OCF_RESOURCE_INSTANCE.state";;
monitor) [ -f "$OCF_RESOURCE_INSTANCE.state" ] || exit 7;;
esac
"""
"""An agent whose resource is a state file. The file ACTION.sh, if it exists, runs at the beginning of the action."""
STATEFUL, DAEMON = "ocf:test:Scripted", "ocf:heartbeat:anything"
"""Two names of the agent: hasys knows nothing about the first, and takes the second for one that starts processes."""
LINK = "ocf:heartbeat:symlink"


class OcfHarness(DriverHarness):
    """A node with the scripted agent."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.instance = f"test{os.getpid()}"
        self.is_adopting, self.supervision = False, Supervision.NORMAL
        self.cgroup = Cgroup(self.base.path / "groups/web/step")
        self.marker = StopMarker(self.records, "web", "step")
        self.leftovers = Leftovers(directory, self.records)
        for agent in (STATEFUL, DAEMON, LINK):
            path = directory.joinpath("resource.d", *agent.split(":")[1:])
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(AGENT)
            path.chmod(0o755)

    def resource(self, agent: str = STATEFUL, name: str = "step", **settings: Any) -> pb.OcfResource:
        parameters = {"dir": str(self.directory), **settings.pop("parameters", {})}
        spec = {"restart": pb.Restart(retries=1, backoff=duration(0)), "instance": self.instance, **settings}
        metadata = pb.Metadata(group="web", name=name)
        return pb.OcfResource(metadata=metadata, spec=pb.OcfResourceSpec(agent=agent, parameters=parameters, **spec))

    def driver(self, agent: str = STATEFUL, name: str = "step", **settings: Any) -> SupervisedDriver:
        context, paths = self.driver_context()
        instance = replace(context.instance, name=name)
        context = replace(
            context, instance=instance, is_adopting=lambda: self.is_adopting, get_supervision=lambda: self.supervision
        )
        paths = replace(paths, instance=instance, cgroup=Cgroup(self.base.path / "groups/web" / name))
        return create_ocf_driver(context, self.resource(agent, name, **settings), paths)

    def script(self, action: str, text: str) -> None:
        (self.directory / "script").write_text(text)
        (self.directory / "script").rename(self.directory / f"{action}.sh")

    def calls(self) -> list[str]:
        return [line.replace(f" {self.instance}", "").strip() for line in self.read_log("calls").splitlines()]

    def environment(self, action: str) -> dict[str, str]:
        return dict(line.partition("=")[::2] for line in self.read_log(f"{action}.env").splitlines())

    @property
    def state_file(self) -> Path:
        return self.directory / f"{self.instance}.state"

    @asynccontextmanager
    async def stopping_requested(self) -> AsyncIterator[None]:
        """Carry out the requested stops, as the agent of a node does."""
        stops = PendingStops(
            "n1", self.base, self.records, self.outputs, lambda r, ref, epoch, c: self.events.append(f"{r}: {c}")
        )
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(stops.run)
            yield
            tasks.cancel_scope.cancel()

    async def probe(self, resource: pb.OcfResource, *earlier: Any) -> str:
        context = PreflightContext(None, (), not earlier, earlier)  # type: ignore[arg-type]
        return await StandbyProber("n2", self.base, self.records, self.outputs, self.leftovers).check(resource, context)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[OcfHarness]:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    monkeypatch.setattr(actions, "STATE_DIRECTORY", tmp_path / "state")
    assert ocf_resource.is_process_agent(DAEMON)
    harness = OcfHarness(tmp_path)
    yield harness
    harness.close()


@proves("K4")
async def test_actions_get_the_environment_of_the_specification(node: OcfHarness) -> None:
    node.script("start", "crm_resource --list >crm.out 2>&1; command -v crm_attribute >crm.path")
    driver = node.driver(parameters={"mode": "a b"}, check_level=10, timeouts=pb.OcfTimeouts(start=duration(90)))
    async with running(driver):
        await until(lambda: bool(node.environment("monitor")))
    await driver.stop(force=False)
    start, monitor = node.environment("start"), node.environment("monitor")
    assert node.calls() == ["start a b", "stop a b"]
    assert (start["OCF_RA_VERSION_MINOR"], start["OCF_RESOURCE_TYPE"]) == ("1", "Scripted")
    assert (start["OCF_RESKEY_CRM_meta_timeout"], start["OCF_RESKEY_CRM_meta_interval"]) == ("90000", "0")
    assert (monitor["OCF_RESKEY_CRM_meta_timeout"], monitor["OCF_RESKEY_CRM_meta_interval"]) == ("30000", "3600000")
    assert (monitor["OCF_CHECK_LEVEL"], "OCF_CHECK_LEVEL" in start) == ("10", False)
    assert node.read_log("crm.path") == f"{start['HA_SBIN_DIR']}/crm_attribute\n" != "/usr/sbin/crm_attribute\n"
    assert not node.marker.exists()


@proves("K4")
async def test_soft_error_is_retried_after_a_stop_and_reports_the_exit_reason(node: OcfHarness) -> None:
    node.script("start", "echo 'ocf-exit-reason:port is busy' >&2; echo 'INFO: leaving'; exit 1")
    driver = node.driver()
    await driver.run()
    assert node.calls() == ["start", "stop", "start"]
    assert (driver.condition.state, driver.condition.exit_code) == (State.FAILED, 1)
    assert "start action: exit status 1, unspecified error (port is busy)" in driver.condition.message


@pytest.mark.parametrize("code", [2, 5, 6])
async def test_rejected_start_is_not_retried_and_does_not_block_the_stop(node: OcfHarness, code: int) -> None:
    for action in ("start", "stop", "monitor"):
        node.script(action, f"exit {code}")
    driver = node.driver()
    await driver.run()
    assert (driver.condition.state, node.calls()) == (State.FAILED, ["start"])
    await driver.stop(force=False)
    assert not node.marker.exists()


async def test_start_that_hangs_is_killed_at_its_timeout(node: OcfHarness) -> None:
    node.script("start", "sleep 1000")
    driver = node.driver(restart=pb.Restart(retries=0), timeouts=pb.OcfTimeouts(start=duration(0.2)))
    await driver.run()
    assert "start action: timed out after 0.2 s" in driver.condition.message
    await until(lambda: not node.cgroup.is_populated())


async def test_degraded_service_keeps_running_and_says_why(node: OcfHarness) -> None:
    node.script("monitor", "echo 'ocf-exit-reason:one path is down'; exit 190")
    driver = node.driver(check_interval=duration(0.01))
    async with running(driver):
        await until(lambda: driver.condition.degraded)
        assert driver.condition.state is State.RUNNING
        assert "one path is down" in driver.condition.message
        node.script("monitor", "")
        await until(lambda: not driver.condition.degraded and not driver.condition.message)
    assert node.calls() == ["start"]


async def test_death_of_all_processes_is_noticed_before_the_next_monitor(node: OcfHarness) -> None:
    node.script("start", "sleep 1000 &")
    async with running(node.driver(DAEMON)):
        await until(lambda: bool(node.environment("monitor")))
        node.state_file.unlink()
        node.cgroup.kill()
        await until(lambda: node.calls() == ["start", "stop", "start"])


async def test_nothing_is_restarted_in_maintenance_and_a_manual_start_is_adopted(node: OcfHarness) -> None:
    driver = node.driver(check_interval=duration(0.01))
    async with running(driver):
        node.supervision = Supervision.MAINTENANCE
        node.script("monitor", "exit 5")
        await until(lambda: driver.condition.state is State.STOPPED)
        node.script("monitor", "")
        await until(lambda: driver.condition.state is State.RUNNING)
    assert node.calls() == ["start"]


@proves("K4")
async def test_failed_stop_keeps_the_marker_until_the_agent_confirms_the_stop(node: OcfHarness) -> None:
    node.script("stop", "echo 'ocf-exit-reason:volume is in use'; exit 1")
    driver = node.driver()
    async with running(driver):
        assert node.marker.exists()
    with pytest.raises(TemporaryError, match="volume is in use"):
        await driver.stop(force=False)
    assert node.marker.exists()
    node.state_file.unlink()
    await driver.stop(force=False)
    assert not node.marker.exists()


async def test_failed_stop_of_a_daemon_ends_with_killing_it(node: OcfHarness) -> None:
    node.script("start", "sleep 1000 &")
    node.script("stop", "exit 1")
    driver = node.driver(DAEMON)
    async with running(driver):
        assert not node.marker.exists()
    await driver.stop(force=False)
    assert not node.cgroup.is_populated()
    assert [event.partition(":")[0] for event in node.events] == ["StopFailed"]


@proves("K4")
async def test_stops_after_a_fence_run_in_reverse_order_until_they_succeed(node: OcfHarness) -> None:
    for name in ("volume", "target", "lun"):
        async with running(node.driver(name=name, instance=name)):
            pass
    node.script("stop", '[ "$OCF_RESOURCE_INSTANCE" != volume ] || exit 1')
    node.records.delete_group_records("web")
    request_stops(node.records, "web")
    async with node.stopping_requested():
        await until(lambda: any(event.startswith("StopBlocked") for event in node.events))
        assert node.calls()[3:6] == ["stop lun", "stop target", "stop volume"]
        assert [name for name in ("volume", "lun") if StopMarker(node.records, "web", name).exists()] == ["volume"]
        node.script("stop", "")
        await until(lambda: not StopMarker(node.records, "web", "volume").exists())
        await until(lambda: "ProblemResolved: StopBlocked" in node.events)
    assert not list(node.directory.glob("*.state"))


async def test_forced_stop_still_runs_the_stop_action_of_an_unknown_agent(node: OcfHarness) -> None:
    driver = node.driver()
    async with running(driver):
        pass  # A driver that still ran would restart the resource if its first monitor action followed the stop.
    async with node.stopping_requested():
        await driver.stop(force=True)
    assert node.calls() == ["start", "stop"]


async def test_resource_that_was_never_started_is_not_stopped(node: OcfHarness) -> None:
    await node.driver().stop(force=False)
    assert node.calls() == []


async def test_new_agent_adopts_the_resource_and_applies_changes_that_it_missed(node: OcfHarness) -> None:
    for parameters in ({"mode": "a"}, {"mode": "a"}, {"mode": "a", "size": "2"}):
        async with running(node.driver(parameters=parameters)):
            await until(lambda: "size" not in parameters or len(node.calls()) == 2)  # noqa: B023
            await until(lambda: bool(node.environment("monitor")))
            await until(lambda: node.environment("monitor").get("OCF_RESKEY_size") == parameters.get("size"))  # noqa: B023
    driver = node.driver(parameters={"mode": "b"})
    assert await driver.adopt()
    async with running(driver):
        await until(lambda: len(node.calls()) == 4)
    assert node.calls() == ["start a", "reload-agent a2", "stop a2", "start b"]


async def test_new_agent_waits_for_a_start_action_that_is_still_running(node: OcfHarness) -> None:
    environment = {"OCF_RESKEY_dir": str(node.directory), "OCF_RESOURCE_INSTANCE": node.instance}
    node.script("start", "until [ -e proceed ]; do sleep 0.01; done")
    driver = node.driver()
    paths = driver._service.paths
    command = CommandSpec((str(agent_path(STATEFUL)), "start"), environment=environment)
    action = await process.start(command, paths.cgroup, pipe_path(paths.output_file()))
    record = InstanceRecord(encode_resource(node.resource()), 0, start_pid=action.pid, start_ticks=action.start_ticks)
    paths.save_record(**record.to_json())
    assert not await driver.adopt()
    async with running(driver, State.STARTING):
        await anyio.Path(node.directory / "proceed").touch()
        await until(lambda: driver.condition.state is State.RUNNING)
    assert action.has_exited()
    assert (node.calls(), node.marker.exists()) == (["start"], True)


async def test_only_reloadable_parameters_change_without_a_restart(node: OcfHarness) -> None:
    driver = node.driver(parameters={"size": "1"})
    async with running(driver):
        assert node.driver(parameters={"size": "2"}).can_take_over(driver)
        assert not node.driver(parameters={"size": "2", "mode": "b"}).can_take_over(driver)


@proves("K4")
async def test_secret_reaches_the_agent_but_no_status_event_or_record(node: OcfHarness) -> None:
    secret = node.directory / "secret"
    secret.touch(0o600)
    secret.write_text("# comment\npassword=s3cr=et\n")
    node.script("start", 'echo "ocf-exit-reason:login with $OCF_RESKEY_password failed"; exit 1')
    driver = node.driver(secret_file=str(secret))
    await driver.run()
    assert node.environment("start")["OCF_RESKEY_password"] == "s3cr=et"
    assert "login with *** failed" in driver.condition.message
    assert "login with *** failed" in driver.condition.output
    assert "s3cr" not in f"{driver.condition} {node.events} {node.records.read('web', 'step')}"
    secret.unlink()
    await driver.stop(force=False)
    assert node.environment("stop")["OCF_RESKEY_password"] == "s3cr=et"


@pytest.fixture
def foreign_daemon(node: OcfHarness) -> Iterator[int]:
    """Run a process as another cluster manager would have, and yield its PID."""
    other = Cgroup(node.base.path.with_name(f"ocf-test-{os.getpid()}") / "pacemaker.service")
    other.create()
    with start_sleep() as daemon:
        other.procs_file.write_text(str(daemon.pid))
        (node.directory / "pid").write_text(f"{daemon.pid}\n")
        node.state_file.touch()
        yield daemon.pid
        daemon.kill()
    Cgroup(other.path.parent).remove()


@proves("K4")
async def test_adoption_takes_the_processes_in_place_and_detach_stops_nothing(
    node: OcfHarness, foreign_daemon: int
) -> None:
    driver = node.driver(parameters={"pidfile": str(node.directory / "pid")})
    assert not await driver.adopt()
    node.is_adopting = True
    assert await driver.adopt()
    async with running(driver):
        assert (driver.condition.state, node.cgroup.pids()) == (State.RUNNING, [foreign_daemon])
        assert node.marker.exists()
    await driver.detach()
    assert (node.calls(), node.marker.exists()) == ([], False)


async def test_adoption_starts_nothing_if_the_resource_is_not_running(node: OcfHarness) -> None:
    node.is_adopting = True
    driver = node.driver()
    assert not await driver.adopt()
    await driver.run()
    assert (driver.condition.state, node.calls()) == (State.FAILED, [])


async def test_daemon_whose_processes_are_not_found_relies_on_its_stop_action(node: OcfHarness) -> None:
    driver = node.driver(DAEMON)
    async with running(driver):
        assert "processes were not found" in driver.condition.message
        assert node.marker.exists()


@proves("K4")
async def test_probe_reports_what_keeps_a_standby_from_starting_the_resource(node: OcfHarness) -> None:
    resource = node.resource()
    assert await node.probe(resource) == ""
    assert node.environment("monitor")["OCF_RESKEY_CRM_meta_interval"] == "0"
    assert "did you mean 'ocf:test:Scripted'" in await node.probe(node.resource("ocf:test:Scriptde"))
    assert "did you mean 'size'" in await node.probe(node.resource(parameters={"sise": "1"}))
    assert "cannot read secretFile" in await node.probe(node.resource(secret_file="/nonexistent"))
    node.script("validate-all", "echo 'ocf-exit-reason:/srv/app.conf not found'; exit 5")
    address = pb.VirtualIP(spec=pb.VirtualIPSpec(address="192.0.2.9/24"))
    assert "/srv/app.conf not found" in await node.probe(resource, address)
    assert await node.probe(resource, pb.SharedDisk()) == "", "the disk may have the file"
    node.script("validate-all", 'echo "ocf-exit-reason:Setup problem: couldn\'t find command: lvm"; exit 5')
    assert "find command: lvm" in await node.probe(resource, pb.SharedDisk())
    node.state_file.touch()
    assert "is running on this node" in await node.probe(resource)
    assert set(node.calls()) == {"validate-all"}


@pytest.mark.parametrize(
    ("address", "reason", "is_reported"),
    [
        ("192.0.2.9/24", "We are not serving [192.0.2.9]", False),
        ("192.0.2.9/24", "Gateway address 192.0.2.1 is unreachable.", False),
        ("2001:db8::9/64", "Source address 2001:db8::9 is not available", False),
        ("192.0.2.9/24", "We are not serving [198.51.100.9]", True),
    ],
)
async def test_probe_expects_an_earlier_address_to_be_missing(
    node: OcfHarness, address: str, reason: str, is_reported: bool
) -> None:
    node.script("validate-all", f"echo 'ocf-exit-reason:{reason}'; exit 5")
    earlier = pb.VirtualIP(spec=pb.VirtualIPSpec(address=address))
    assert bool(await node.probe(node.resource(), earlier)) == is_reported


@pytest.mark.parametrize(("agent", "has_crashed"), [(LINK, True), (LINK, False), (STATEFUL, True)])
async def test_standby_stops_only_what_a_crash_of_the_machine_has_left(
    node: OcfHarness, agent: str, has_crashed: bool
) -> None:
    driver = node.driver(agent)
    async with running(driver):
        await node.leftovers.save()
    if not has_crashed:
        await driver.stop(force=False)
        await node.leftovers.save()
    node.marker.remove()
    node.records.boot_id = "the next boot"
    node.leftovers = Leftovers(node.directory, node.records)
    if has_crashed and agent == LINK:
        assert node.state_file.exists()
        async with node.stopping_requested():
            assert await node.probe(node.resource(agent)) == ""
            await until(lambda: not node.marker.exists())
        assert not node.state_file.exists()
    node.state_file.touch()  # An administrator starts it.
    assert "is running on this node" in await node.probe(node.resource(agent))
    assert not node.marker.exists()
