"""Test that a node starts a group only with unpackaged programs that suit its data."""

import base64
import errno
import os
import random
import zlib
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import anyio
import pytest
from anyio import to_thread

from hasys.api.schema import differences, kinds
from hasys.api.server.difference_updates import set_acceptances, update_differences
from hasys.comparison.machine import Machine
from hasys.comparison.software.digests import hash_file
from hasys.comparison.software.releases import read_release
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.upgrades import programs, requests
from hasys.reconciler.upgrades.gate import PackageGate
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.driver import DriverContext, PermanentError, ResourceInstance
from hasys.resources.kind_registration import COMPARE_SOON, RELEASE_SUPPLIER, NodeServices, PreprovisionedDriver
from hasys.resources.systemd_unit.upgrades import notes, packages, record
from hasys.resources.systemd_unit.upgrades.record import DataRelease
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.resources.systemd_unit.upgrades.tracker import Tracker
from hasys.resources.systemd_unit.upgrades.versions import DataVersion, Installed
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio

UNIT = "app.service"


class Data:
    """The replicated directory, of which only the attribute with the record exists."""

    def __init__(self) -> None:
        self.attribute, self.restore, self.is_readable = b"", "", True
        self.units, self.reads = {"web": UNIT}, 0
        self.group = pb.Group(metadata=pb.Metadata(name="app"))
        self.group.spec.nodes.extend([pb.GroupNode(name="n1"), pb.GroupNode(name="n2")])
        self.group.status.phase = "Running"

    def read(self, _: str) -> str:
        self.reads += 1
        if not self.is_readable:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return self.attribute.decode()

    def differ(self, **versions: str) -> None:
        facts = {node: pb.Fact(attributes={"version": version}) for node, version in versions.items()}
        self.group.status.comparison.differences.add(key=f"version:{UNIT}", required=True, nodes=facts)


class Server:
    def __init__(self, root: Path, name: str, data: Data) -> None:
        self.root, self.name, self.data, self.cache, self.events = root / name, name, data, ObjectCache(), list[str]()
        self.config: Any = SimpleNamespace(name=name, run_dir=self.root / "run", data_dir=self.root / "data")
        self.records = RuntimeRecords(self.config.run_dir / "resources")
        self.write(f"etc/systemd/system/{UNIT}", "[Service]\nExecStart=/opt/app/run")
        self.config.run_dir.mkdir()
        self.install("1.0")
        self.services = NodeServices()
        self.restart_agent()

    def restart_agent(self) -> None:
        self.gate = PackageGate(
            self.config,
            self.cache,
            lambda reason, *_: self.events.append(reason),
            root=str(self.root),
            services=self.services,
        )

    def write(self, path: str, text: str) -> None:
        (file := self.root / path).parent.mkdir(parents=True, exist_ok=True)
        file.with_name("new").write_text(text)
        file.with_name("new").chmod(0o755)
        file.with_name("new").replace(file)

    def install(self, release: str) -> None:
        """A release that is a word stands for a compiled program."""
        self.write("opt/app/VERSION", release)
        self.write("opt/app/run", "#!/bin/sh" if release[0].isdigit() else f"\x7fELF{release}")

    def assign(self) -> PreprovisionedDriver:
        assignment = self.data.group.status.assignment
        assignment.previous_node, assignment.node, assignment.epoch = assignment.node, self.name, assignment.epoch + 1
        self.update()
        instance = ResourceInstance(self.name, "app", "web", assignment.epoch)
        return PreprovisionedDriver(DriverContext(instance, anyio.sleep_forever, lambda: None, lambda *_: None))

    def update(self) -> None:
        units = (
            pb.SystemdUnit(metadata=pb.Metadata(name=name, group="app"), spec=pb.SystemdUnitSpec(unit=unit))
            for name, unit in self.data.units.items()
        )
        directory = pb.ReplicatedDirectory(metadata=pb.Metadata(name="data", group="app"))
        directory.spec.path = str(self.root.parent)
        objects: list[Any] = [self.data.group, *units, directory]
        self.cache.apply(WatchBatch([(kinds.wrap(obj), False) for obj in objects], synced=True))

    async def may_start(self) -> bool:
        self.driver = self.assign()
        try:
            await self.gate.admit(self.driver)
        except PermanentError:
            return False
        return True

    @asynccontextmanager
    async def running(self, *, is_discovered: bool = True) -> AsyncIterator[None]:
        """The end is a power loss."""
        assert await self.may_start()
        self.launch("web")
        if is_discovered:
            self.gate.note_programs("app", [UNIT])
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self.gate.run)
            await until(lambda: bool(self.read_record()))
            yield
            tasks.cancel_scope.cancel()

    async def upgrade(self, release: str) -> None:
        before = self.read_record()
        self.install(release)
        await until(lambda: self.read_record() != before)

    def launch(self, name: str) -> None:
        self.records.write("app", name, {"epoch": self.data.group.status.assignment.epoch})

    async def poll(self) -> None:
        """Take one look at the programs, as the Active does."""
        async with (poll := self.gate._starts["app"].poll).lock:
            await poll.observe(self.scope)

    def read_record(self) -> Mapping[str, DataRelease]:
        return record.read(self.scope).programs

    @property
    def scope(self) -> Scope:
        scope = self.gate.find_scope("app")
        assert scope
        return scope

    def override(self) -> None:
        """Do what ``hasys data downgrade`` does."""
        requests.refusal_file(self.config, "app").rename(requests.permission_file(self.config, "app"))


class Supplier:
    """It has a copy of at most one release."""

    def __init__(self, server: Server, release: str = "") -> None:
        self.server, self.release, self.calls = server, release, list[Mapping[str, str]]()
        self.is_broken = self.is_interrupted = False
        self.looks = 0
        server.services[RELEASE_SUPPLIER] = self

    async def install(self, group: str, needed: Mapping[str, str]) -> str:
        self.calls.append(needed)
        await anyio.wait_all_tasks_blocked()
        if not self.is_broken:
            self.server.install(self.release)
            self.is_interrupted = False
        return "the disk is full" if self.is_interrupted else ""

    def has(self, group: str, needed: Mapping[str, str]) -> bool:
        self.looks += 1
        return needed == {UNIT: self.release}

    def is_unfinished(self, group: str) -> bool:
        return self.is_interrupted


def compare(pair: tuple[Server, Server]) -> bool:
    """Store the comparison of the installed releases, and return whether it calls the group redundant."""
    key, group, reports = f"version:{UNIT}", pair[0].data.group, {}
    for server in pair:
        (machine := Machine(str(server.root))).begin_pass(())
        fact = pb.Fact(attributes={"version": read_release(machine, UNIT).version})
        reports[server.name] = api.GroupFacts(facts={key: fact}, discovered={key: True})
    update_differences(group, reports)
    return not any(item.needs_attention for item in differences.evaluate(group))


async def until(condition: Callable[[], bool]) -> None:
    with anyio.fail_after(60):
        while not condition():  # noqa: ASYNC110  # A thread makes the change.
            await anyio.sleep(0.01)


@pytest.fixture
def pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Server, Server]:
    data = Data()
    monkeypatch.setattr(record, "_read_attribute", data.read)
    monkeypatch.setattr(os, "setxattr", lambda _path, _name, value: setattr(data, "attribute", value))
    monkeypatch.setattr(os.path, "ismount", lambda _: True)
    monkeypatch.setattr(programs, "read_stamp", lambda _: data)
    monkeypatch.setattr(packages, "read_installed", lambda _: {})
    for name in ("poll.POLL_SECONDS", "gate.IDLE_SECONDS", "gate.REPAIR_POLL_SECONDS"):
        monkeypatch.setattr(f"hasys.reconciler.upgrades.{name}", 0.01)
    for name in ("RECORD_WAIT_SECONDS", "STARTED_RECORD_WAIT_SECONDS"):
        monkeypatch.setattr(f"hasys.reconciler.upgrades.gate.{name}", 0.0)
    return Server(tmp_path, "n1", data), Server(tmp_path, "n2", data)


@pytest.mark.parametrize(("old", "new"), [("1.0", "1.1"), ("first", "second"), ("1.0", "compiled")])
async def test_standby_refuses_until_it_has_the_upgrade(pair: tuple[Server, Server], old: str, new: str) -> None:
    n1, n2 = pair
    n1.install(old)
    n2.install(old)
    async with n1.running():
        await n1.upgrade(new)
    assert not await n2.may_start()
    n2.install(new)
    assert await n2.gate.wait_for_repair(n2.driver)
    assert await n2.may_start()


@pytest.mark.parametrize("pids", [[], [1]])
async def test_announcement_of_a_package_manager_that_has_died_is_taken_back(
    pair: tuple[Server, Server], pids: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    n1, _ = pair
    async with n1.running():
        monkeypatch.setattr(packages, "read_installed", lambda _: {"ledger": Installed("1", "1")})
        monkeypatch.setattr(packages, "digest_scripts", lambda *_: "")
        monkeypatch.setattr(packages, "read_scriptlets", lambda *_: [])
        monkeypatch.setattr(n1.gate, "find_package_manager", lambda: pids)
        tracker = Tracker(n1.config.data_dir, n1.scope)
        await to_thread.run_sync(partial(tracker.observe, packages.read_installed(()), has_data=True))
        await to_thread.run_sync(tracker.announce, {"ledger": Installed("2", "")})
        await n1.gate.retract("app")
        assert (await to_thread.run_sync(tracker.measure)).too_old == ({"ledger": "2"} if pids else {})


async def test_new_release_is_compared_at_once(pair: tuple[Server, Server]) -> None:
    compare = pair[0].services[COMPARE_SOON] = Mock()
    async with pair[0].running():
        await pair[0].poll()
        compare.assert_not_called()
        await pair[0].upgrade("2.0")
        await pair[0].poll()
    compare.assert_called_once()


@pytest.mark.parametrize(("old", "new"), [("1.0", "2.0"), ("first", "second")])
async def test_newer_standby_is_recorded_before_it_starts(pair: tuple[Server, Server], old: str, new: str) -> None:
    n1, n2 = pair
    n1.install(old)
    async with n1.running():
        n2.install(new)
    assert await n2.may_start()
    assert not await n1.may_start()


@pytest.mark.parametrize(("old", "new"), [("1.0", "2.0"), ("first", "second")])
async def test_rollback_on_the_active_admits_both(pair: tuple[Server, Server], old: str, new: str) -> None:
    n1, n2 = pair
    n1.install(old)
    n2.install(new)
    async with n1.running():
        await n1.upgrade(new)
        await n1.upgrade(old)
    assert await n1.may_start()
    assert await n2.may_start()


async def test_unit_restarts_with_a_rollback_that_no_poll_has_seen(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    async with n1.running():
        n1.install("2.0")
        await n1.poll()
    n1.install("1.0")
    await n1.gate.admit(n1.driver)
    assert await n2.may_start()


async def test_newer_standby_starts_after_a_rollback_by_way_of_a_digest(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    for server in pair:
        server.install("2.0")
    async with n1.running():
        await n1.upgrade("between")
        await n1.upgrade("1.0")
    assert await n2.may_start()


async def test_replaced_server_with_an_older_version_refuses_until_an_override(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    n2.install("0.9")
    async with n1.running():
        pass
    assert not await n2.may_start()
    n2.override()
    assert await n2.gate.wait_for_repair(n2.driver)
    assert await n2.may_start()
    assert (n2.read_record()[UNIT].version, n2.events) == ("0.9", ["PackagesUpdated"])
    assert await n1.may_start()
    assert not await n2.may_start()  # The override was for one start.


async def test_last_server_records_an_upgrade_without_the_comparison(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    async with n1.running():
        pass
    n1.restart_agent()
    async with n1.running(is_discovered=False):
        await n1.upgrade("2.0")
    assert not await n2.may_start()


async def test_upgrade_on_a_full_disk_is_reported_with_its_cause(
    pair: tuple[Server, Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    n1, n2 = pair
    async with n1.running():
        pass
    n1.install("2.0")
    with monkeypatch.context() as patch:
        patch.setattr(n1.gate, "_record_event", record_event := Mock())
        patch.setattr(record, "write", Mock(side_effect=OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))))
        await n1.poll()
        await n1.poll()
    (event,) = record_event.call_args_list
    assert os.strerror(errno.ENOSPC) in event.args[-1]
    await n1.poll()
    assert not await n2.may_start()


async def test_acceptance_admits_one_pair_of_versions(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    n1.install("2.0")
    n1.data.differ(n1="2.0", n2="1.0")
    set_acceptances(n1.data.group, [f"version:{UNIT}"], pb.DifferenceAcceptance())
    async with n1.running():
        pass
    assert await n2.may_start()
    assert (n2.read_record()[UNIT].version, n2.events) == ("1.0", ["PackageUpdateFailed"])
    async with n1.running():
        assert n1.read_record()[UNIT].version == "2.0"
        await n1.upgrade("3.0")
    assert not await n2.may_start()


@pytest.mark.parametrize(("standby", "may_start"), [("0.9", False), ("1.0", True), ("1.5", True)])
async def test_accepted_release_that_has_run_decides_about_the_standby(
    pair: tuple[Server, Server], standby: str, may_start: bool
) -> None:
    n1, n2 = pair
    n1.install("2.0")
    n1.data.differ(n1="2.0", n2="1.0")
    set_acceptances(n1.data.group, [f"version:{UNIT}"], pb.DifferenceAcceptance())
    async with n1.running():
        pass
    async with n2.running():
        n1.install(standby)
    assert compare(pair) == may_start
    assert await n1.may_start() == may_start


async def test_unit_of_an_earlier_epoch_does_not_count_as_running(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    async with n2.running():
        pass
    async with n1.running():
        await n1.upgrade("2.0")
    assert not await n2.may_start()
    await n2.poll()
    assert not await n2.may_start()


@pytest.mark.parametrize("has_exited", [False, True])
async def test_record_follows_a_rollback_while_the_agent_was_down(
    pair: tuple[Server, Server], has_exited: bool
) -> None:
    n1, n2 = pair
    async with n1.running():
        await n1.upgrade("2.0")
    n1.install("1.0")
    n1.restart_agent()
    n1.gate.watch(n1.driver, lambda _: None)
    await (n1.gate.admit(n1.driver) if has_exited else n1.poll())
    assert n1.events == ["PackageUpdateFailed"]  # It may also have started before the record could be read.
    assert await n2.may_start()


async def test_record_follows_an_older_program_as_soon_as_the_last_unit_has_started(
    pair: tuple[Server, Server],
) -> None:
    n1, n2 = pair
    n1.data.units["proxy"] = "proxy.service"
    async with n1.running():
        await n1.upgrade("2.0")
    n1.data.is_readable = False
    assert await n2.may_start()
    n1.data.is_readable = True
    n2.launch("web")
    await n2.poll()
    assert n2.read_record()[UNIT].version == "2.0"
    n2.launch("proxy")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(n2.gate.run)
        await until(lambda: n2.read_record()[UNIT].version == "1.0")
        tasks.cancel_scope.cancel()


@pytest.mark.parametrize("seed", range(8))
async def test_standby_of_a_redundant_group_is_never_refused(pair: tuple[Server, Server], seed: int) -> None:
    rng, (active, standby), data = random.Random(seed), pair, pair[0].data
    releases = ["1.0", "2.0", "3.0", *["first", "second"] * (seed % 2)]
    async with active.running():
        pass
    for step in range(60):
        if rng.random() < 0.3:
            active.restart_agent()
            active.gate.watch(active.driver, lambda _: None)
        rng.choice(pair).install(rng.choice(releases))
        await active.poll()
        if not compare(pair) and rng.random() < 0.4:
            set_acceptances(data.group, [f"version:{UNIT}"], pb.DifferenceAcceptance())
        if compare(pair) and rng.random() < 0.7:
            active, standby = standby, active
            data.is_readable = rng.random() < 0.8
            assert await active.may_start(), f"step {step}"
            data.is_readable = True
            active.launch("web")
            await active.poll()


async def test_restore_admits_only_the_program_that_it_has_taken_back(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    async with n1.running():
        await n1.upgrade("2.0")
    n1.install("1.0")
    assert not await n1.may_start()
    n1.data.restore = "r1"
    assert not await n2.may_start()  # The backup may be of the migrated data.
    assert await n1.may_start()
    assert await n2.may_start()


async def test_upgrade_that_is_repeated_after_a_restore_counts_again(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    async with n1.running():
        await n1.upgrade("2.0")
    n1.data.restore = "r1"
    for server in pair:
        server.install("mixed")
    async with n1.running():
        await n1.upgrade("2.0")
    assert not await n2.may_start()


async def test_comparison_stands_in_for_an_unreadable_record(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    n1.install("2.0")
    n1.data.differ(n1="2.0", n2="1.0")
    n1.data.is_readable = False
    assert await n1.may_start()
    assert not await n2.may_start()
    n2.override()
    assert await n2.may_start()


async def test_unit_restarts_without_the_record_after_the_standby_was_upgraded(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    async with n1.running():
        pass
    async with n2.running():
        n1.install("2.0")
        n1.data.differ(n1="2.0", n2="1.0")
    n2.update()
    n1.data.is_readable = False
    await n2.gate.admit(n2.driver)


async def test_unit_that_starts_before_the_data_does_not_admit_an_older_program(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    n1.data.units["proxy"] = "proxy.service"
    async with n1.running():
        await n1.upgrade("2.0")
    n1.data.differ(n1="2.0", n2="1.0")
    n2.gate.watch(driver := n2.assign(), lambda _: None)
    n2.launch("proxy")
    await n2.poll()
    for is_readable in (True, False):
        n1.data.is_readable = is_readable
        with pytest.raises(PermanentError):
            await n2.gate.admit(driver)


async def test_drill_on_an_older_standby_is_inconclusive(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    n1.data.differ(n1="2.0", n2="1.0")
    n1.assign()
    n2.cache.apply(WatchBatch([(kinds.wrap(n1.data.group), False)], synced=True))
    assert UNIT in await n2.gate.explain_postponed("app")


async def test_record_of_packages_neither_loses_the_programs_nor_counts_them(
    pair: tuple[Server, Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The tracker of the packages is all that an older hasys has."""
    n1, n2 = pair
    async with n1.running():
        await n1.upgrade("2.0")
    gap = await n1.gate.measure(scope := n1.scope)
    assert gap
    assert not gap.is_recorded
    monkeypatch.setattr(packages, "digest_scripts", lambda *_: "")
    monkeypatch.setattr(packages, "find_script", lambda *_: "script")
    observe = partial(Tracker(n1.config.data_dir, scope).observe, {"db": Installed("1", "1")}, has_data=True)
    await to_thread.run_sync(observe)
    assert "db" in record.read(scope).packages
    assert not await n2.may_start()


STORED = (
    rb'{"is":"Record","uid":"app","serial":1,"packages":{"hasys-unpackaged-programs":{"is":"DataVersion","version":"0",'
    rb'"configured":"0","minimum":"","digest":"{\"app.service\":{\"is\":\"DataRelease\",\"version\":\"1.0\",'
    rb'\"former\":[],\"restore\":\"\"}}","rejected":"","proven":""}}}'
)


async def test_programs_are_stored_as_a_package_that_an_older_hasys_keeps(pair: tuple[Server, Server]) -> None:
    async with pair[0].running():
        assert zlib.decompress(base64.b64decode(pair[0].data.attribute)) == STORED


@pytest.mark.parametrize("change", [(b"restore", b"later_field"), (b"former", b"damaged\\n")])
def test_write_of_the_packages_keeps_the_stored_programs(
    pair: tuple[Server, Server], change: tuple[bytes, bytes]
) -> None:
    n1, stored = pair[0], STORED.replace(*change)
    n1.update()
    n1.data.attribute = base64.b64encode(zlib.compress(stored))
    with notes.editing(n1.config.data_dir, "app") as own:
        own.assumed = {"db": DataVersion("1", "1")}
    Tracker(n1.config.data_dir, n1.scope).confirm({"db": "1"})
    assert list(record.read(n1.scope).packages) == ["db"]
    assert stored.partition(b'"packages":{')[2] in zlib.decompress(base64.b64decode(n1.data.attribute))


def test_programs_in_the_notes_of_an_older_hasys_are_no_package(pair: tuple[Server, Server]) -> None:
    (n1 := pair[0]).update()
    with notes.editing(n1.config.data_dir, "app") as own:
        own.assumed = {"hasys-unpackaged-programs": DataVersion("0", "0", digest="{}")}
    assert not Tracker(n1.config.data_dir, n1.scope).measure().is_recorded


@pytest.fixture
async def outdated(pair: tuple[Server, Server]) -> Server:
    """Return the Standby, which has 1.0, after a power loss of the Active, which had 2.0."""
    async with pair[0].running():
        await pair[0].upgrade("2.0")
    pair[0].data.differ(n1="2.0", n2="1.0")
    pair[1].update()
    return pair[1]


@pytest.mark.parametrize("is_readable", [True, False])
async def test_supplier_installs_the_release_once_for_all_units(outdated: Server, is_readable: bool) -> None:
    supplier, driver, outdated.data.is_readable = Supplier(outdated, "2.0"), outdated.assign(), is_readable
    async with anyio.create_task_group() as tasks:
        for _ in range(2):
            tasks.start_soon(outdated.gate.admit, driver)
    assert supplier.calls == [{UNIT: "2.0"}]
    assert driver.condition.progress
    assert not requests.refusal_file(outdated.config, "app").exists()


async def test_permission_of_an_operator_precedes_the_supplier(outdated: Server) -> None:
    assert not await outdated.may_start()
    outdated.override()
    supplier = Supplier(outdated, "2.0")
    assert await outdated.may_start()
    assert (supplier.calls, outdated.read_record()[UNIT].version) == ([], "1.0")


async def test_refusal_ends_when_the_supplier_gets_the_release(outdated: Server) -> None:
    supplier = Supplier(outdated)
    assert not await outdated.may_start()
    supplier.release = "2.0"
    assert await outdated.gate.wait_for_repair(outdated.driver)
    assert await outdated.may_start()
    assert supplier.calls == [{UNIT: "2.0"}]
    assert not requests.refusal_file(outdated.config, "app").exists()


async def test_failed_installation_is_repeated_only_with_another_copy(outdated: Server) -> None:
    supplier, results = Supplier(outdated, "2.0"), list[bool]()
    supplier.is_broken = True
    assert not await outdated.may_start()

    async def wait() -> None:
        results.append(await outdated.gate.wait_for_repair(outdated.driver))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)
        for release in ("2.0", ""):
            supplier.release, supplier.looks = release, 0
            await until(lambda: supplier.looks > 2 or bool(results))
        assert not results
        supplier.release = "2.0"
    assert (results, len(supplier.calls)) == ([True], 1)


async def test_interrupted_installation_ends_before_its_mixture_is_recorded(outdated: Server) -> None:
    supplier, before = Supplier(outdated, "2.0"), outdated.read_record()
    outdated.install("mixture")
    supplier.is_interrupted = True
    assert await outdated.may_start()
    assert (supplier.calls, outdated.read_record()) == ([{}], before)


async def test_mixture_that_cannot_be_replaced_does_not_start(outdated: Server) -> None:
    supplier, before = Supplier(outdated, "2.0"), outdated.read_record()
    outdated.install("mixture")
    supplier.is_interrupted = supplier.is_broken = True
    with pytest.raises(PermanentError, match="the disk is full"):
        await outdated.gate.admit(outdated.assign())
    start = outdated.gate._starts["app"]
    for supplier.is_interrupted in (True, False):
        assert await outdated.gate._is_repaired(outdated.scope, start, start.obstacle) != supplier.is_interrupted
    assert outdated.read_record() == before


async def test_newer_code_without_a_version_is_installed_before_the_first_unit(outdated: Server) -> None:
    supplier = Supplier(outdated, "2.0")
    supplier.has = lambda _, needed: not needed
    assert await outdated.may_start()
    await outdated.gate.admit(outdated.driver)
    assert supplier.calls == [{}]


async def test_poll_does_not_record_a_mixture_before_the_start(outdated: Server) -> None:
    outdated.data.units["proxy"] = "proxy.service"
    supplier = Supplier(outdated, "2.0")
    outdated.gate.watch(outdated.assign(), lambda _: None)
    outdated.launch("proxy")
    for supplier.is_interrupted in (False, True):
        assert bool(outdated.gate._find_polled("app", outdated.gate._starts["app"])) != supplier.is_interrupted


async def test_unit_shows_progress_while_another_one_installs(outdated: Server) -> None:
    outdated.gate.watch(driver := outdated.assign(), lambda _: None)
    Supplier(outdated, "2.0")
    async with anyio.create_task_group() as tasks, outdated.gate._starts["app"].poll.lock:
        tasks.start_soon(outdated.gate.admit, driver)
        await until(lambda: bool(driver.condition.progress))


async def test_start_reads_the_record_once_to_compare_and_once_to_change_it(pair: tuple[Server, Server]) -> None:
    n1, n2 = pair
    assert (await n1.may_start(), n1.data.reads) == (True, 1)
    async with n1.running():
        await n1.upgrade("2.0")
    n1.data.reads = 0
    assert (await n2.may_start(), n1.data.reads) == (False, 1)
    assert (await n1.may_start(), n1.data.reads) == (True, 3)


async def test_compiled_program_is_hashed_once_for_all_units(
    pair: tuple[Server, Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    for server in pair:
        server.install("compiled")
    async with pair[0].running():
        pass
    monkeypatch.setattr("hasys.comparison.machine.is_settled", lambda _: True)
    monkeypatch.setattr("hasys.comparison.software.releases.hash_file", counted := Mock(wraps=hash_file))
    assert await pair[1].may_start()
    await pair[1].gate.admit(pair[1].driver)
    assert counted.call_count == 1


def test_record_forgets_a_program_only_after_the_group_has_run_without_it(pair: tuple[Server, Server]) -> None:
    (n1 := pair[0]).update()
    tracker, seconds = programs.ProgramTracker(n1.config.data_dir, Machine(str(n1.root))), programs.UNUSED_SECONDS + 1
    for step, found in enumerate(([UNIT], [], None, [], [UNIT], [])):
        assert UNIT in tracker.observe(n1.scope, found, step * seconds, is_running=True)[0]
    assert not tracker.observe(n1.scope, [], 6 * seconds, is_running=True)[0]


def test_releases_that_follow_each_other_at_once_do_not_displace_a_real_one(pair: tuple[Server, Server]) -> None:
    (n1 := pair[0]).update()
    tracker = programs.ProgramTracker(n1.config.data_dir, Machine(str(n1.root)))
    for size in range(1, 20):
        n1.install("x" * size)
        tracker.observe(n1.scope, [UNIT], size * 0.25, is_running=True)
        if size == 1:
            real = tracker.installed[UNIT]
    assert n1.read_record()[UNIT].forbids(real)


def test_many_upgrades_do_not_displace_the_release_of_the_standby() -> None:
    release = DataRelease("build-old")
    for number in range(50):
        release = release.move_to(f"build-{number}", in_use=["build-old"])
    assert release.forbids("build-old")


def test_file_that_is_being_written_does_not_displace_the_last_release() -> None:
    release = DataRelease("build-old").move_to("build-0")
    for size in range(1, 50):
        release = release.move_to(f"build-{size}", was_brief=True)
    assert release.forbids("build-old")
    assert len(release.former) == record.MAX_FORMER


async def test_newer_code_is_not_installed_under_a_unit_that_a_former_agent_started(outdated: Server) -> None:
    outdated.data.units["proxy"] = "proxy.service"
    supplier, driver = Supplier(outdated, "2.0"), outdated.assign()
    supplier.has = lambda _, needed: not needed
    outdated.install("2.0")
    outdated.launch("proxy")
    await outdated.gate.admit(driver)
    assert supplier.calls == []


@pytest.mark.parametrize("repair", ["install", "override"])
async def test_refusal_ends_after_the_group_has_left(pair: tuple[Server, Server], repair: str) -> None:
    n1, n2 = pair
    async with n1.running():
        await n1.upgrade("1.1")
    assert not await n2.may_start()
    n1.assign()
    n2.update()
    n2.data.is_readable = False
    assert not await n2.gate.has_refusal_ended("app", is_down=True)
    if repair == "install":
        n2.install("1.1")
    else:
        n2.override()
    assert await n2.gate.has_refusal_ended("app", is_down=True)
    assert not requests.refusal_file(n2.config, "app").exists()
    n2.data.is_readable = True
    assert await n2.may_start()
