"""Test that real agent and guard processes agree on every step, with a real API and a store that grants leases."""

import asyncio
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.guard.client import connect
from tests.support.lab.agent_harness import NODE, AgentNode, guarded_node
from tests.support.lab.agent_objects import make_app, make_group, make_vip
from tests.support.lab.network import ip, private_network
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]


@pytest.fixture(autouse=True)
def network() -> Iterator[None]:
    with private_network():
        yield


def is_on_eth0(address: str = "10.9.0.100/24") -> bool:
    return f" {address} " in ip("address", "show", "dev", "eth0")


async def start_group(node: AgentNode) -> int:
    """Start the group ``web`` on this node, and return the PID of its program."""
    node.put(make_group(), make_vip(), make_app())
    node.start_agent()
    await node.until_state("Application", "app", "Running")
    assert is_on_eth0()
    (pid,) = node.base_cgroup.pids_of("web", "app")
    return pid


async def guard_status(node: AgentNode) -> dict[str, object]:
    async with connect(node.directory / "run" / "guard.sock") as guard:
        return await guard.status()


async def wait_released(node: AgentNode, epoch: int) -> None:
    started_at = time.monotonic()
    while (await guard_status(node))["released"] != {"web": epoch}:
        assert time.monotonic() - started_at < 5, node.log()
        await asyncio.sleep(0)


async def test_granted_group_starts(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, _):
        await start_group(node)
        assert (await guard_status(node))["armed"]


async def test_switchover_releases_group_without_killing_agent(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, _):
        await start_group(node)
        agent = node.agent
        node.put(make_group(node="n2", epoch=2, previous_node=NODE, previous_epoch=1))
        await wait_released(node, 1)
        assert not is_on_eth0()
        assert node.base_cgroup.pids_of("web", "app") == []
        assert agent is not None
        assert not agent.has_exited


async def test_released_group_returns_at_newer_epoch(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, _):
        await start_group(node)
        node.put(make_group(node="n2", epoch=2, previous_node=NODE, previous_epoch=1))
        await wait_released(node, 1)
        node.put(make_group(epoch=3))
        await node.until(lambda: node.status("Application", "app").epoch == 3, "epoch 3")
        await node.until_state("Application", "app", "Running")
        assert is_on_eth0()


async def test_revoked_group_is_fenced(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, _):
        await start_group(node)
        node.put(make_group(node="n2", epoch=2, previous_node=NODE, previous_epoch=1, revoked=True))
        await wait_released(node, 1)
        assert not is_on_eth0()
        assert node.base_cgroup.pids_of("web", "app") == []


async def test_agent_is_killed_and_group_fenced_when_store_is_unreachable(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, grantor):
        await start_group(node)
        grantor.silent = True
        agent = node.agent
        assert agent is not None
        async with asyncio.timeout(3):
            assert await agent.wait() == "", "it was killed"
        await node.until(lambda: not is_on_eth0() and not node.base_cgroup.pids_of("web", "app"), "fenced", timeout=1)


async def test_fenced_group_runs_again_at_next_epoch(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, grantor):
        await start_group(node)
        grantor.silent = True
        assert node.agent is not None
        async with asyncio.timeout(3):
            await node.agent.wait()
        await wait_released(node, 1)  # The fence would kill an earlier successor too, and no supervisor restarts it.
        grantor.silent = False
        node.start_agent()
        await node.until(
            lambda: has_message(node.status("VirtualIP", "ip").message, "agent.epoch_fenced", epoch=1),
            "word of the fence",
        )
        node.put(make_group(epoch=2, previous_node=NODE, previous_epoch=1, revoked=True))
        await node.until(lambda: node.status("Application", "app").epoch == 2, "epoch 2")
        await node.until_state("Application", "app", "Running")


async def test_agent_reconnects_to_restarted_guard(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, _):
        pid = await start_group(node)
        guard = node.processes["guard"]
        guard.kill()
        await guard.wait()
        node.start_process("guard")
        node.put(make_vip("second", "10.9.0.101/24"))
        await node.until_state("VirtualIP", "second", "Running")
        assert node.base_cgroup.pids_of("web", "app") == [pid]


async def test_new_agent_adopts_resources_of_killed_agent(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, _):
        pid = await start_group(node)
        await node.stop_agent(signal.SIGKILL)
        node.start_agent()
        node.put(make_vip("second", "10.9.0.101/24"))
        await node.until_state("VirtualIP", "second", "Running")
        assert node.base_cgroup.pids_of("web", "app") == [pid]


async def test_adding_and_deleting_resource_leaves_others_running(tmp_path: Path) -> None:
    async with guarded_node(tmp_path) as (node, _):
        pid = await start_group(node)
        node.put(make_app("other", after=""))
        await node.until_state("Application", "other", "Running")
        async with node.cluster.stack:
            client = await node.cluster.client()
            await client.delete(node.ref("Application", "other"))
            await node.until(lambda: node.cluster.machine.get(node.ref("Application", "other")) is None, "the purge")
        assert node.base_cgroup.pids_of("web", "app") == [pid]
        assert is_on_eth0()
