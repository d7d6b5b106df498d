"""Test that a pipe, a huge file, an include loop or a hung mount holds up no driver, and that errors name the file."""

import os
import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import anyio
import pytest
from anyio import to_thread

from hasys.model.errors import HasysError
from hasys.resources import disk_threads, fence_agent, fence_sequence
from hasys.resources.application import output_files
from hasys.resources.config_file.driver import ConfigFileDriver
from hasys.resources.config_file.managed_file import FileOwnership, ManagedFile
from hasys.resources.dns_name.dns_query_and_update_client import DnsCredentials
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.resources.ocf import actions
from hasys.resources.ocf_promotable import redis
from hasys.v1 import objects_pb2 as pb
from tests.support.hung_mount import hung_mount

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(autouse=True)
def no_ocf_installation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(actions, "STATE_DIRECTORY", tmp_path / "state")
    monkeypatch.setattr(actions, "_ensure_command_directory", Mock())
    monkeypatch.setattr(actions.agents, "load_metadata", Mock())


def ocf_runner(file: str) -> actions.ActionRunner:
    return actions.ActionRunner(pb.OcfResource(spec={"secret_file": file}), Mock())


READERS: dict[str, Callable[[str], Awaitable[object]]] = {
    "fence agent": lambda file: fence_agent.fence(pb.FencingSpec(agent=file)),
    "fence secret": lambda file: fence_agent.fence(pb.FencingSpec(agent="/bin/false", secret_file=file)),
    "device agent": lambda file: fence_sequence.Device.load("pdu", pb.FencingDevice(agent=file)),
    "device secret": lambda file: fence_sequence.Device.load(
        "pdu", pb.FencingDevice(agent="/bin/sh", secret_file=file)
    ),
    "OCF secret": lambda file: ocf_runner(file).load(needs_secrets=True),
    "DNS key": lambda file: DnsCredentials(key=file).check_files_are_private(),
    "Redis query": lambda file: redis.query({"config": file}, "ping", timeout=1),
    "Redis save": lambda file: redis.save({"config": file}),
}


@pytest.mark.parametrize("reader", READERS)
async def test_hung_mount_is_named_and_keeps_one_thread(tmp_path: Path, reader: str) -> None:
    with hung_mount(tmp_path / "nfs") as mount:
        for _ in range(3):
            with pytest.raises((HasysError, fence_agent.FenceFailed), match=re.escape(f"{mount.path}/file")):
                await READERS[reader](f"{mount.path}/file")
        assert len(mount.blocked) == 1
        assert to_thread.current_default_thread_limiter().borrowed_tokens == 0


async def test_ocf_resource_can_stop_with_its_last_secrets_while_their_file_hangs(tmp_path: Path) -> None:
    (file := tmp_path / "secret").write_text("password=a\n")
    file.chmod(0o600)
    await (runner := ocf_runner(str(file))).load()
    with hung_mount(file):
        await runner.load()
    assert runner.secrets == {"password": "a"}


class RunningFile:
    """A ConfigFile driver, and its states."""

    def __init__(self, path: Path, *, is_adopted: bool = False) -> None:
        self._changed = anyio.Event()
        context = DriverContext(
            ResourceInstance("n1", "db", "cnf", 1), AsyncMock(), lambda: self._changed.set(), Mock()
        )
        resource = pb.ConfigFile(spec={"path": str(path), "content": "a\n"})
        self.driver = ConfigFileDriver(context, resource, Mock(is_record_current=lambda _: is_adopted), AsyncMock())

    async def wait_until(self, state: State, has_message: bool) -> None:
        with anyio.fail_after(60):
            while (self.driver.condition.state, bool(self.driver.condition.message)) != (state, has_message):
                await self._changed.wait()
                self._changed = anyio.Event()


async def test_config_file_on_a_hung_mount_fails_to_start(tmp_path: Path) -> None:
    driver = RunningFile(tmp_path / "my.cnf").driver
    with hung_mount(tmp_path):
        await driver.run()
    assert driver.condition.state is State.FAILED
    assert str(tmp_path / "my.cnf") in driver.condition.message


async def test_config_file_reports_a_hung_mount_and_can_stop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.resources.config_file.driver.POLL_SECONDS", 0.01)
    monkeypatch.setattr("hasys.resources.config_file.driver.RETRY_SECONDS", 0.01)
    file = RunningFile(tmp_path / "my.cnf")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(file.driver.run)
        await file.wait_until(State.RUNNING, False)
        with hung_mount(tmp_path):
            await file.wait_until(State.RUNNING, True)
            assert str(tmp_path / "my.cnf") in file.driver.condition.message
        await file.wait_until(State.RUNNING, False)
        tasks.cancel_scope.cancel()
    with hung_mount(tmp_path):
        await file.driver.stop(force=False)


async def test_new_content_of_a_running_config_file_arrives_once_its_mount_responds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.resources.config_file.driver.POLL_SECONDS", 0.01)
    monkeypatch.setattr("hasys.resources.config_file.driver.RETRY_SECONDS", 0.01)
    await to_thread.run_sync(ManagedFile(str(path := tmp_path / "my.cnf")).write, b"old\n", FileOwnership())
    file = RunningFile(path, is_adopted=True)
    async with anyio.create_task_group() as tasks:
        with hung_mount(tmp_path):
            tasks.start_soon(file.driver.run)
            await file.wait_until(State.RUNNING, True)
        await file.wait_until(State.RUNNING, False)
        tasks.cancel_scope.cancel()
    assert path.read_text() == "a\n"


async def test_slow_write_of_a_config_file_is_awaited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """In a replicated directory, a write waits until a lost node is fenced."""
    (path := tmp_path / "my.cnf").write_text("edited\n")
    driver = RunningFile(path).driver
    monkeypatch.setattr(disk_threads, "LONG_TIMEOUT_SECONDS", 0.0)
    await driver._write_local_file(b"a\n", "edited")
    assert path.read_text() == "a\n"
    assert driver.context.record_event.call_args.args[0] == "ConfigFileReplaced"


async def test_config_file_resolves_no_path_in_the_event_loop(tmp_path: Path) -> None:
    resource = pb.ConfigFile(spec={"path": str(tmp_path / "my.cnf")})
    driver = ConfigFileDriver(Mock(instance=ResourceInstance("n1", "db", "cnf", 1)), resource, Mock(), AsyncMock())
    with hung_mount(tmp_path), anyio.move_on_after(0.5):
        await driver._save_to_store(b"a\n")


@pytest.mark.parametrize("fault", ["pipe", "huge file", "long line", "many lines", "loop"])
def test_redis_configuration_is_refused_with_the_name_of_the_file(tmp_path: Path, fault: str) -> None:
    (tmp_path / "redis.conf").write_text(include := f"include {tmp_path}/*.local\n")
    file = tmp_path / "a.local"
    if fault == "pipe":
        os.mkfifo(file)
    elif fault == "huge file":
        file.touch()
        os.truncate(file, 4 << 30)
    elif fault == "loop":
        for name in "abc":
            file.with_stem(name).write_text(include)
    else:
        file.write_text("a b" + {"long line": "c", "many lines": "\n"}[fault] * (1 << 20))
    with pytest.raises(OSError, match=r"/[abc]\.local"):
        redis.list_data_files({"config": str(tmp_path / "redis.conf")})


def test_pipe_in_place_of_a_log_counts_as_empty(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "log")
    assert output_files.tail(tmp_path / "log") == ""
