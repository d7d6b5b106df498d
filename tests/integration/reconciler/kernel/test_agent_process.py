"""Test the agent process with a real API and a fake guard: its actions, its speed and the effect of its death."""

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.lab.agent_harness import NODE, AgentNode, agent_node
from tests.support.lab.agent_objects import make_app, make_group, make_vip
from tests.support.lab.network import ip, private_network

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]


@pytest.fixture(autouse=True)
def network() -> Iterator[None]:
    with private_network():
        yield


async def start_group(n: AgentNode) -> int:
    """Start the group ``web``, and return the PID of its program."""
    n.put(make_group(), make_vip(), make_app())
    n.guard.permit("web", 1)
    n.start_agent()
    await n.until_state("Application", "app", "Running")
    (pid,) = n.base_cgroup.pids_of("web", "app")
    return pid


async def test_group_is_started_and_its_status_reported(tmp_path: Path) -> None:
    async with agent_node(tmp_path) as n:
        await start_group(n)
        assert " 10.9.0.100/24 " in ip("address", "show", "dev", "eth0")
        status = n.status("VirtualIP", "ip")
        assert (status.node, status.epoch, status.state) == (NODE, 1, "Running")


@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGTERM])
async def test_resources_outlive_agent_and_are_adopted_by_next_agent(tmp_path: Path, signum: int) -> None:
    async with agent_node(tmp_path) as n:
        pid = await start_group(n)
        await n.stop_agent(signum)
        assert n.base_cgroup.pids_of("web", "app") == [pid]
        assert " 10.9.0.100/24 " in ip("address", "show", "dev", "eth0")
        n.start_agent()
        await n.until(lambda: len(n.guard.agent_pids) == 2, "hello of the second agent")
        os.kill(pid, signal.SIGKILL)  # A restart proves that the new agent supervises the program.
        await n.until(lambda: n.base_cgroup.pids_of("web", "app") not in ([], [pid]), "the restart of the program")


async def test_switchover_source_releases_address_within_milliseconds(tmp_path: Path) -> None:
    async with agent_node(tmp_path) as n:
        n.put(make_group(), make_vip())
        n.guard.permit("web", 1)
        n.start_agent()
        await n.until_state("VirtualIP", "ip", "Running")
        started_at = time.monotonic()
        n.put(make_group(node="n2", epoch=2, previous_node=NODE, previous_epoch=1))
        await n.until(lambda: "web" in n.guard.released, "the release")
        assert n.guard.released["web"][0] == 1
        assert n.guard.released["web"][1] - started_at < 0.1
        assert " 10.9.0.100/24 " not in ip("address", "show", "dev", "eth0")


async def test_switchover_target_adds_address_before_permit(tmp_path: Path) -> None:
    async with agent_node(tmp_path) as n:
        n.put(make_group(node="n2"), make_vip())
        n.start_agent()
        await n.until(lambda: n.guard.filtered, "the agent to know of the address")
        started_at = time.monotonic()
        n.put(make_group(epoch=2, previous_node="n2", previous_epoch=1))
        await n.until(lambda: " 10.9.0.100/24 " in ip("address", "show", "dev", "eth0"), "the address, muted")
        assert time.monotonic() - started_at < 0.2
        assert n.status("VirtualIP", "ip").state != "Running"
        n.guard.permit("web", 2)
        assert await n.until_state("VirtualIP", "ip", "Running") < 0.2


async def test_address_added_manually_on_standby_is_removed_within_a_second(tmp_path: Path) -> None:
    async with agent_node(tmp_path) as n:
        n.put(make_group(node="n2"), make_vip())
        n.start_agent()
        await n.until(lambda: n.guard.filtered, "the agent to know of the address")
        ip("address", "add", "10.9.0.100/32", "dev", "eth0")
        assert await n.until(lambda: " 10.9.0.100/32 " not in ip("address", "show", "dev", "eth0"), "removed") < 1


async def test_deleted_resource_is_stopped_and_purged_from_store(tmp_path: Path) -> None:
    async with agent_node(tmp_path) as n:
        await start_group(n)
        async with n.cluster.stack:
            client = await n.cluster.client()
            await client.delete(n.ref("Application", "app"))
            await n.until(lambda: n.cluster.machine.get(n.ref("Application", "app")) is None, "the purge")
        assert n.base_cgroup.pids_of("web", "app") == []
        assert " 10.9.0.100/24 " in ip("address", "show", "dev", "eth0")


async def test_agent_keeps_resources_running_when_store_is_down(tmp_path: Path) -> None:
    async with agent_node(tmp_path) as n:
        pid = await start_group(n)
        for member in n.cluster.members.values():
            await member.stop()
        os.kill(pid, signal.SIGKILL)
        await n.until(lambda: n.base_cgroup.pids_of("web", "app") not in ([], [pid]), "the restart of the program")
        assert " 10.9.0.100/24 " in ip("address", "show", "dev", "eth0")


@pytest.mark.slow
async def test_32_groups_of_three_resources_start_within_seconds(tmp_path: Path) -> None:
    async with agent_node(tmp_path) as n:
        n.start_agent()
        await n.until(lambda: n.guard.agent_pids, "hello")
        names = [f"g{i}" for i in range(32)]
        for i, name in enumerate(names):
            n.guard.permit(name, 1)
            n.put(
                make_group(name),
                make_vip("ip", f"10.9.1.{i}/32", name),
                make_app("a", "ip", name),
                make_app("b", "a", name),
            )

        def are_all_running() -> bool:
            resources = [
                (k, r, g) for g in names for k, r in (("VirtualIP", "ip"), ("Application", "a"), ("Application", "b"))
            ]
            return all(n.status(*resource).state == "Running" for resource in resources)

        elapsed = await n.until(are_all_running, "96 resources", timeout=15)
        assert elapsed < 10
