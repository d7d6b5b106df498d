"""Test that a configuration file has the same content wherever its group runs, and that no edit is lost (D8)."""

import os
from collections.abc import Callable
from pathlib import Path

import anyio
import pytest
from anyio import to_thread

from hasys.config.state.quarantine import Quarantine
from hasys.model.errors import Unavailable
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application import script_runner
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.process import CommandSpec
from hasys.resources.application.script_runner import ScriptResult
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.config_file.content_encoding import MAX_BINARY_BYTES
from hasys.resources.config_file.driver import ConfigFileDriver
from hasys.resources.config_file.managed_file import BACKUP_SUFFIX, MAX_FILE_BYTES, SyncAction, choose_sync_action
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [pytest.mark.anyio, proves("D8")]


class FakeStore:
    """The stored ``ConfigFile`` resource, together with the file and the driver of one node."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.path = directory / "my.cnf"
        self.object = pb.ConfigFile(spec=pb.ConfigFileSpec(path=str(self.path)))
        self.unavailable = False
        self.cluster_generation = 0
        self.events: list[str] = []

    async def save(self, request: api_pb2.SaveFileRequest) -> None:
        if self.unavailable:
            raise Unavailable("no leader")
        assert request.generation == self.object.metadata.generation
        self.set_content(request.content, request.encoding)

    def set_content(self, text: str, encoding: pb.ConfigFileSpec.Encoding = pb.ConfigFileSpec.UTF8) -> None:
        self.object.spec.content, self.object.spec.encoding = text, encoding
        self.object.metadata.generation += 1

    def make_driver(self, epoch: int = 1) -> ConfigFileDriver:
        instance = ResourceInstance("n1", "db", "settings", epoch)
        context = DriverContext(
            instance, anyio.lowlevel.checkpoint, lambda: None, lambda reason, cause: self.events.append(reason)
        )
        paths = ServicePaths(
            instance,
            Cgroup(self.directory),
            Cgroup(self.directory),
            RuntimeRecords(self.directory / "r"),
            OutputFiles(self.directory),
        )
        resource = pb.ConfigFile()
        resource.CopyFrom(self.object)
        quarantine = Quarantine(self.directory / "quarantine")
        return ConfigFileDriver(context, resource, paths, self.save, quarantine, self.cluster_generation)

    async def run_driver(self, epoch: int = 1) -> ConfigFileDriver:
        """Run a new driver until it has settled, and return it."""
        driver = self.make_driver(epoch)
        with anyio.move_on_after(3):
            await driver.run()
        return driver

    def backups(self) -> dict[str, str]:
        return {file.name: file.read_text() for file in self.directory.glob(f"*{BACKUP_SUFFIX}*")}


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeStore:
    async def run_inline(work: Callable[..., object], *args: object, **_: object) -> object:
        return work(*args)  # virtual time does not wait for threads

    monkeypatch.setattr(to_thread, "run_sync", run_inline)
    if os.geteuid() != 0:  # Only root has trusted attributes.
        for name in ("DIGEST_XATTR", "HISTORY_XATTR"):
            monkeypatch.setattr(f"hasys.resources.config_file.managed_file.{name}", f"user.{name}")
    return FakeStore(tmp_path)


async def test_existing_file_is_adopted_when_spec_has_no_content(store: FakeStore) -> None:
    store.path.write_text("port = 1\n")
    driver = await store.run_driver()
    assert (driver.condition.state, store.object.spec.content) == (State.RUNNING, "port = 1\n")


async def test_driver_fails_without_content_and_file(store: FakeStore) -> None:
    driver = await store.run_driver()
    assert driver.condition.state is State.FAILED
    assert has_message(driver.condition.message, "config_file.no_initial_content")


async def test_unedited_file_is_replaced_and_edited_file_is_backed_up(store: FakeStore) -> None:
    store.set_content("a\n")
    await store.run_driver(1)
    store.set_content("b\n")
    await store.run_driver(2)
    assert (store.path.read_text(), store.backups()) == ("b\n", {})
    store.path.write_text("edited while the group was elsewhere\n")
    await store.run_driver(3)
    assert store.path.read_text() == "b\n"
    assert store.backups() == {f"my.cnf{BACKUP_SUFFIX}": "edited while the group was elsewhere\n"}
    assert store.events == ["ConfigFileReplaced"]
    (entry,) = Quarantine(store.directory / "quarantine").entries()
    assert (entry.location.name, entry.origin.path) == (f"my.cnf{BACKUP_SUFFIX}", str(store.path))


@pytest.mark.parametrize("cause", ["restore", "recreation"])
async def test_published_edit_is_backed_up_when_the_store_has_lost_it(store: FakeStore, cause: str) -> None:
    store.set_content("old\n")
    await store.run_driver(1)
    store.path.write_text("new\n")
    await store.run_driver(1)
    assert store.object.spec.content == "new\n"
    store.set_content("old\n")
    if cause == "restore":
        store.cluster_generation += 1
    else:
        store.object.metadata.uid = "another"
    await store.run_driver(2)
    assert (store.path.read_text(), store.backups()) == ("old\n", {f"my.cnf{BACKUP_SUFFIX}": "new\n"})
    assert store.events == ["ConfigFileReplaced"]
    assert len(Quarantine(store.directory / "quarantine").entries()) == 1
    store.set_content("newer\n")
    await store.run_driver(3)
    assert len(store.backups()) == 1, "a later version of the same history needs no backup"


async def test_edit_on_active_node_is_published_to_store(store: FakeStore) -> None:
    store.set_content("a\n")
    driver = store.make_driver()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await anyio.sleep(3)
        store.path.write_text("b\n")
        await anyio.sleep(5)
        tasks.cancel_scope.cancel()
    assert store.object.spec.content == "b\n"
    assert (await store.run_driver()).condition.state is State.RUNNING
    assert (store.path.read_text(), store.backups()) == ("b\n", {})


@pytest.mark.parametrize(("force", "stored"), [(False, "b\n"), (True, "a\n")])
async def test_edit_just_before_a_graceful_stop_is_published(store: FakeStore, force: bool, stored: str) -> None:
    store.set_content("a\n")
    driver = await store.run_driver()
    (store.directory / "new").write_text("b\n")
    (store.directory / "new").replace(store.path)
    await driver.stop(force=force)
    assert (store.object.spec.content, store.path.read_text()) == (stored, "b\n")


async def test_stop_saves_nothing_if_the_file_has_the_stored_content(store: FakeStore) -> None:
    store.set_content("a\n")
    driver = await store.run_driver()
    (store.directory / "new").write_text("a\n")  # This file has no record of a write by hasys.
    (store.directory / "new").replace(store.path)
    await driver.stop(force=False)
    assert store.object.metadata.generation == 1


async def test_unpublished_edit_is_published_by_next_agent(store: FakeStore) -> None:
    store.set_content("a\n")
    await store.run_driver()
    store.path.write_text("b\n")
    await store.run_driver()
    assert store.object.spec.content == "b\n"


async def test_edit_without_leader_is_kept_and_group_keeps_running(store: FakeStore) -> None:
    store.set_content("a\n")
    driver = store.make_driver()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await anyio.sleep(3)
        store.unavailable = True
        store.path.write_text("b\n")
        await anyio.sleep(5)
        assert driver.condition.state is State.RUNNING
        assert "no leader" in driver.condition.message
        store.unavailable = False
        await anyio.sleep(15)
        assert (store.object.spec.content, driver.condition.message) == ("b\n", "")
        tasks.cancel_scope.cancel()


async def test_cp949_file_with_crlf_round_trips_unchanged(store: FakeStore) -> None:
    original = "# 데이터베이스 설정\r\n".encode("cp949")
    store.path.write_bytes(original)
    await store.run_driver()
    assert store.object.spec.content == "# 데이터베이스 설정\r\n"
    store.path.unlink()
    await store.run_driver(2)
    assert store.path.read_bytes() == original


@pytest.mark.parametrize("original", [bytes(range(256)) * 192, b"key\0", "# caf\xe9\n".encode("latin-1")], ids=len)
async def test_binary_file_round_trips_unchanged(store: FakeStore, original: bytes) -> None:
    store.path.write_bytes(original)
    await store.run_driver()
    assert store.object.spec.encoding == pb.ConfigFileSpec.Base64
    assert len(store.object.spec.content) <= MAX_FILE_BYTES
    store.path.unlink()
    await store.run_driver(2)
    assert store.path.read_bytes() == original


@pytest.mark.parametrize(
    ("byte", "size", "code"),
    [(b"\0", MAX_BINARY_BYTES, "config_file.binary_too_large"), (b"x", MAX_FILE_BYTES, "config_file.file_too_large")],
)
async def test_file_above_the_limit_is_refused_and_left_alone(
    store: FakeStore, byte: bytes, size: int, code: str
) -> None:
    store.path.write_bytes(byte * (size + 1))
    driver = await store.run_driver()
    assert driver.condition.state is State.FAILED
    assert has_message(driver.condition.message, code)
    assert store.path.read_bytes() == byte * (size + 1)


async def test_file_mode_is_preserved_unless_specified(store: FakeStore) -> None:
    store.path.write_text("a\n")
    store.path.chmod(0o640)
    store.set_content("b\n")
    await store.run_driver()
    assert store.path.stat().st_mode & 0o777 == 0o640
    store.object.spec.mode = "0600"
    await store.run_driver(2)
    assert store.path.stat().st_mode & 0o777 == 0o600


async def test_symlink_is_preserved(store: FakeStore) -> None:
    target = store.directory / "mariadb.cnf"
    target.write_text("a\n")
    os.symlink(target, store.path)
    store.set_content("b\n")
    await store.run_driver()
    assert (store.path.is_symlink(), target.read_text()) == (True, "b\n")


@pytest.mark.parametrize(
    ("current", "written", "desired", "expected"),
    [
        ("a", "a", "a", SyncAction.NOTHING),
        ("a", "", "a", SyncAction.NOTHING),
        ("", "", "a", SyncAction.WRITE),
        ("a", "a", "b", SyncAction.WRITE),
        ("b", "a", "a", SyncAction.PUBLISH),
        ("b", "a", "c", SyncAction.BACK_UP_AND_WRITE),
        ("b", "", "c", SyncAction.BACK_UP_AND_WRITE),
    ],
)
async def test_sync_action_depends_on_current_written_and_desired_content(
    current: str, written: str, desired: str, expected: SyncAction
) -> None:
    assert choose_sync_action(current, written, desired) is expected


class FakeScripts:
    """Fake ``check`` and ``reload`` commands that record their calls. The check rejects content with "mistake"."""

    def __init__(self, store: FakeStore, monkeypatch: pytest.MonkeyPatch) -> None:
        self.store, self.called = store, list[str]()
        spec = store.object.spec
        spec.check.command.append("check")
        spec.reload.command.append("reload")
        monkeypatch.setattr(script_runner, "run", self.run)

    async def run(self, command: CommandSpec, *_: object) -> ScriptResult:
        (name,) = command.argv
        self.called.append(name)
        rejected = name == "check" and "mistake" in self.store.path.read_text()
        return ScriptResult(1 if rejected else 0, 1.0)


async def test_invalid_edit_stays_local_until_fixed(store: FakeStore, monkeypatch: pytest.MonkeyPatch) -> None:
    FakeScripts(store, monkeypatch)
    store.set_content("a\n")
    driver = store.make_driver()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await anyio.sleep(3)
        store.path.write_text("mistake\n")
        await anyio.sleep(5)
        assert (driver.condition.state, store.object.spec.content) == (State.RUNNING, "a\n")
        assert has_message(driver.condition.message, "config_file.edit_not_published", error="check: exit status 1")
        store.path.write_text("b\n")
        await anyio.sleep(5)
        tasks.cancel_scope.cancel()
    assert (driver.condition.message, store.object.spec.content) == ("", "b\n")


async def test_invalid_content_from_manifest_is_rolled_back_everywhere(
    store: FakeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_scripts = FakeScripts(store, monkeypatch)
    store.set_content("a\n")
    await store.run_driver()
    store.set_content("mistake\n")
    store.unavailable = True
    driver = await store.run_driver()
    assert (driver.condition.state, store.path.read_text()) == (State.RUNNING, "a\n")
    assert (store.events, set(fake_scripts.called)) == (["ConfigFileRefused"], {"check"})
    store.unavailable = False
    await store.run_driver()
    assert (store.path.read_text(), store.object.spec.content, store.backups()) == ("a\n", "a\n", {})
    store.set_content("b\n")
    await store.run_driver()
    assert (store.path.read_text(), fake_scripts.called[-2:]) == ("b\n", ["check", "reload"])


async def test_second_edit_gets_own_quarantine_entry_despite_same_file_name(store: FakeStore) -> None:
    quarantine, ids = Quarantine(store.directory / "quarantine"), set()
    store.set_content("a\n")
    await store.run_driver(1)
    for epoch in (2, 3):
        store.path.write_text(f"edit {epoch}\n")
        await store.run_driver(epoch)
        (entry,) = quarantine.entries()
        ids.add(entry.id)
        entry.location.unlink()
    assert len(ids) == 2, "deleting the old entry would delete the new edit"


async def test_start_changes_nothing_in_a_file_that_is_current(
    store: FakeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a replicated directory, each change would wait for the other nodes."""
    store.set_content("a\n")
    await store.run_driver(1)
    changes: list[object] = []
    for call in ("chown", "chmod"):
        monkeypatch.setattr(os, call, lambda *args: changes.append(args))
    driver = await store.run_driver(2)
    assert (driver.condition.state, changes) == (State.RUNNING, [])


@pytest.mark.parametrize(("mode", "state"), [("", State.FAILED), ("0600", State.RUNNING)])
async def test_private_file_is_not_published_by_default(store: FakeStore, mode: str, state: State) -> None:
    store.path.write_text("password = 1\n")
    store.path.chmod(0o600)
    store.object.spec.mode = mode
    condition = (await store.run_driver()).condition
    assert (condition.state, bool(store.object.spec.content)) == (state, bool(mode))
    assert has_message(condition.message, "config_file.private") == (not mode)
