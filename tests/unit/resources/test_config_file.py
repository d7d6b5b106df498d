"""D8: a file of settings says the same wherever its group runs, and nobody's text is lost."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import anyio
import pytest
from anyio import to_thread

from hasys.model.errors import Unavailable
from hasys.quarantine import Quarantine
from hasys.resources import scripts
from hasys.resources.cgroup import Cgroup
from hasys.resources.config_file import ConfigFile
from hasys.resources.kept_file import OLD, Do, decide
from hasys.resources.output import Outputs
from hasys.resources.port import Place, State, Surroundings
from hasys.resources.process import Command
from hasys.resources.records import Records
from hasys.resources.scripts import Ended
from hasys.resources.service import Home
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves

pytestmark = [pytest.mark.anyio, proves("D8")]


class Store:
    """What a node knows of the file's text."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.path = folder / "my.cnf"
        self.object = pb.ConfigFile(spec=pb.ConfigFileSpec(path=str(self.path)))
        self.lost = False
        self.told: list[str] = []

    async def save(self, request: api_pb2.SaveFileRequest) -> None:
        if self.lost:
            raise Unavailable("no leader")
        assert request.generation == self.object.metadata.generation
        self.wants(request.content, request.encoding)

    def wants(self, text: str, encoding: pb.ConfigFileSpec.Encoding = pb.ConfigFileSpec.UTF8) -> None:
        self.object.spec.content, self.object.spec.encoding = text, encoding
        self.object.metadata.generation += 1

    def driver(self, epoch: int = 1) -> ConfigFile:
        place = Place("n1", "db", "settings", epoch)
        around = Surroundings(
            place, anyio.lowlevel.checkpoint, lambda: None, lambda reason, cause: self.told.append(reason)
        )
        home = Home(place, Cgroup(self.folder), Cgroup(self.folder), Records(self.folder / "r"), Outputs(self.folder))
        resource = pb.ConfigFile()
        resource.CopyFrom(self.object)
        return ConfigFile(around, resource, home, self.save, Quarantine(self.folder / "quarantine"))

    async def run(self, epoch: int = 1) -> ConfigFile:
        """One that has settled."""
        driver = self.driver(epoch)
        with anyio.move_on_after(3):
            await driver.run()
        return driver

    def kept(self) -> dict[str, str]:
        return {file.name: file.read_text() for file in self.folder.glob(f"*{OLD}*")}


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Store:
    async def at_once(work: Callable[..., object], *args: object) -> object:
        return work(*args)  # virtual time would not wait for a thread

    monkeypatch.setattr(to_thread, "run_sync", at_once)
    return Store(tmp_path)


async def test_without_a_text_the_file_is_taken_as_it_is(store: Store) -> None:
    store.path.write_text("port = 1\n")
    driver = await store.run()
    assert (driver.condition.state, store.object.spec.content) == (State.RUNNING, "port = 1\n")


async def test_without_text_and_file_the_group_does_not_start(store: Store) -> None:
    driver = await store.run()
    assert driver.condition.state is State.FAILED
    assert "set spec.content" in driver.condition.message


async def test_a_file_that_hasys_wrote_is_replaced_and_an_edited_one_is_kept_beside(store: Store) -> None:
    store.wants("a\n")
    await store.run(1)
    store.wants("b\n")
    await store.run(2)
    assert (store.path.read_text(), store.kept()) == ("b\n", {})
    store.path.write_text("edited while the group was elsewhere\n")
    await store.run(3)
    assert store.path.read_text() == "b\n"
    assert store.kept() == {f"my.cnf{OLD}": "edited while the group was elsewhere\n"}
    assert store.told == ["ConfigFileReplaced"]
    (entry,) = Quarantine(store.folder / "quarantine").entries()
    assert (entry.location.name, entry.origin.path) == (f"my.cnf{OLD}", str(store.path))


async def test_an_edit_where_the_group_runs_changes_the_text_for_all(store: Store) -> None:
    store.wants("a\n")
    driver = store.driver()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await anyio.sleep(3)
        store.path.write_text("b\n")
        await anyio.sleep(5)
        tasks.cancel_scope.cancel()
    assert store.object.spec.content == "b\n"
    assert (await store.run()).condition.state is State.RUNNING
    assert (store.path.read_text(), store.kept()) == ("b\n", {})


async def test_an_edit_that_the_store_did_not_hear_of_is_shared_by_the_next_agent(store: Store) -> None:
    store.wants("a\n")
    await store.run()
    store.path.write_text("b\n")
    await store.run()
    assert store.object.spec.content == "b\n"


async def test_an_edit_without_a_leader_stays_and_the_group_runs_on(store: Store) -> None:
    store.wants("a\n")
    driver = store.driver()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await anyio.sleep(3)
        store.lost = True
        store.path.write_text("b\n")
        await anyio.sleep(5)
        assert driver.condition.state is State.RUNNING
        assert "no leader" in driver.condition.message
        store.lost = False
        await anyio.sleep(15)
        assert (store.object.spec.content, driver.condition.message) == ("b\n", "")
        tasks.cancel_scope.cancel()


async def test_korean_text_of_windows_stays_as_it_lies_on_the_disk(store: Store) -> None:
    lies = "# 데이터베이스 설정\r\n".encode("cp949")
    store.path.write_bytes(lies)
    await store.run()
    assert store.object.spec.content == "# 데이터베이스 설정\r\n"
    store.path.unlink()
    await store.run(2)
    assert store.path.read_bytes() == lies


async def test_owner_and_mode_are_those_of_the_file_unless_said(store: Store) -> None:
    store.path.write_text("a\n")
    store.path.chmod(0o640)
    store.wants("b\n")
    await store.run()
    assert store.path.stat().st_mode & 0o777 == 0o640
    store.object.spec.mode = "0600"
    await store.run(2)
    assert store.path.stat().st_mode & 0o777 == 0o600


async def test_a_link_stays_a_link(store: Store) -> None:
    real = store.folder / "mariadb.cnf"
    real.write_text("a\n")
    os.symlink(real, store.path)
    store.wants("b\n")
    await store.run()
    assert (store.path.is_symlink(), real.read_text()) == (True, "b\n")


@pytest.mark.parametrize(
    ("there", "written", "wanted", "do"),
    [
        ("a", "a", "a", Do.NOTHING),
        ("a", "", "a", Do.NOTHING),
        ("", "", "a", Do.WRITE),
        ("a", "a", "b", Do.WRITE),
        ("b", "a", "a", Do.SHARE),
        ("b", "a", "c", Do.SET_ASIDE),
        ("b", "", "c", Do.SET_ASIDE),
    ],
)
async def test_what_is_done_about_a_file(there: str, written: str, wanted: str, do: Do) -> None:
    assert decide(there, written, wanted) is do


class Checked:
    """A program that refuses some texts, and what was called."""

    def __init__(self, store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
        self.store, self.called = store, list[str]()
        spec = store.object.spec
        spec.check.command.append("check")
        spec.reload.command.append("reload")
        monkeypatch.setattr(scripts, "run", self.run)

    async def run(self, command: Command, *_: object) -> Ended:
        (word,) = command.argv
        self.called.append(word)
        bad = word == "check" and "mistake" in self.store.path.read_text()
        return Ended(1 if bad else 0, 1.0)


async def test_an_edit_with_a_mistake_stays_where_it_was_made_until_it_is_mended(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    Checked(store, monkeypatch)
    store.wants("a\n")
    driver = store.driver()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await anyio.sleep(3)
        store.path.write_text("mistake\n")
        await anyio.sleep(5)
        assert (driver.condition.state, store.object.spec.content) == (State.RUNNING, "a\n")
        assert "stays on this node: check exit status 1" in driver.condition.message
        store.path.write_text("b\n")
        await anyio.sleep(5)
        tasks.cancel_scope.cancel()
    assert (driver.condition.message, store.object.spec.content) == ("", "b\n")


async def test_a_text_of_the_manifest_with_a_mistake_is_taken_back_everywhere(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked = Checked(store, monkeypatch)
    store.wants("a\n")
    await store.run()
    store.wants("mistake\n")
    store.lost = True
    driver = await store.run()
    assert (driver.condition.state, store.path.read_text()) == (State.RUNNING, "a\n")
    assert (store.told, set(checked.called)) == (["ConfigFileRefused"], {"check"})
    store.lost = False
    await store.run()
    assert (store.path.read_text(), store.object.spec.content, store.kept()) == ("a\n", "a\n", {})
    store.wants("b\n")
    await store.run()
    assert (store.path.read_text(), checked.called[-2:]) == ("b\n", ["check", "reload"])


async def test_a_second_edit_gets_its_own_quarantine_entry_although_it_reuses_the_file_name(store: Store) -> None:
    quarantine, ids = Quarantine(store.folder / "quarantine"), set()
    store.wants("a\n")
    await store.run(1)
    for epoch in (2, 3):
        store.path.write_text(f"edit {epoch}\n")
        await store.run(epoch)
        (entry,) = quarantine.entries()
        ids.add(entry.id)
        entry.location.unlink()
    assert len(ids) == 2, "deleting the old entry would delete the new edit"
