"""Test that Debian's tools cannot start a cluster until hasys and all of its processes have left the data."""

from pathlib import Path

import pytest

from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql import config_maintenance
from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.environment import Node, create_environment

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]


def start_conf(node: Node) -> Path:
    return node.cluster.config.with_name("start.conf")


def start_mode(node: Node) -> str:
    return start_conf(node).read_text().split()[-1]


async def test_first_primary_cannot_be_started_until_its_last_single_user_run_has_ended(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """``pg_ctlcluster`` deletes the lock file of a single-user server, and then fails on its shared memory."""
    async with create_environment(1) as env:
        node = env.nodes[0]
        start_conf(node).write_text("auto\n")
        server = node.replica._context.server
        run_single_user = server.run_single_user
        modes: list[str] = []

        async def record_start_mode(*statements: str) -> str:
            modes.append(start_mode(node))
            error = await run_single_user(*statements)
            modes.append(start_mode(node))
            return error

        monkeypatch.setattr(server, "run_single_user", record_start_mode)
        await env.promote(node)
        await node.stop()
        await node.replica.unmanage(was_primary=True)
        assert modes == ["disabled"] * 4  # One run creates the login role, and one drops it.
        assert start_mode(node) == "auto"


async def test_starts_are_disabled_on_a_running_primary_that_a_new_agent_adopts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Earlier versions left starts enabled on a primary that had never been a standby."""
    async with create_environment(1) as env:
        node = env.nodes[0]
        await env.promote(node)
        start_conf(node).write_text("auto\n")
        monkeypatch.setattr(config_maintenance, "REFRESH_SECONDS", 0.1)
        await node.restart_agent()
        await env.wait_until(lambda: node.state is ReplicaState.PRIMARY and start_mode(node) == "disabled", 10)


async def test_starts_stay_disabled_while_a_killed_process_remains(monkeypatch: pytest.MonkeyPatch) -> None:
    """A forced stop tolerates processes that hang in the kernel, but they are still attached to the data."""
    async with create_environment(1) as env:
        node = env.nodes[0]
        start_conf(node).write_text("auto\n")
        await env.promote(node)
        await node.cluster.threads.run(node.replica._context.settings.disable_autostart)
        await node.stop()
        with monkeypatch.context() as patch:
            patch.setattr(node.cgroup, "is_populated", lambda: True)
            await node.stop(force=True)
            with pytest.raises(TemporaryError):
                await node.replica.unmanage(was_primary=False)
            assert start_mode(node) == "disabled"
        await node.replica.unmanage(was_primary=False)
        assert start_mode(node) == "auto"
