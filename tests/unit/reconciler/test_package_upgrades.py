"""Test when the agent runs the package job: around the start of a unit, and on a Standby."""

import math
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import anyio
import pytest

from hasys.api.schema import kinds
from hasys.api.schema.differences import evaluate, fact_fingerprint, summarize
from hasys.api.server import difference_updates
from hasys.model.difference_rules import MINIMUM
from hasys.model.errors import Unavailable
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.upgrades import requests
from hasys.reconciler.upgrades.follower import CHECK_SECONDS, RETRY_SECONDS, VERSION_CHECK_SECONDS, PackageFollower
from hasys.reconciler.upgrades.gate import REPAIR_POLL_SECONDS, PackageGate
from hasys.reconciler.upgrades.repairs import RepairReporter
from hasys.reconciler.upgrades.requests import ADMIT, FOLLOW, MIGRATE, RESTRICT, Outcome, Request, Restriction
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.driver import DriverContext, PermanentError, ResourceInstance, StartRefused
from hasys.resources.kind_registration import PreprovisionedDriver
from hasys.resources.systemd_unit.upgrades import notes, packages, record
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.resources.systemd_unit.upgrades.tracker import Gap
from hasys.resources.systemd_unit.upgrades.versions import DataVersion, Installed
from hasys.util import dataclass_json, systemd
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.anyio

OWNERS = {"apache2", "php8.2-fpm", "mariadb-server"}
OLD = DataVersion("1.0-1", "1.0-1", minimum="1.0-~", digest="a", proven="1.0-1")
NEW = DataVersion("2.0-1", "2.0-1", minimum="2.0-1")


@pytest.fixture(autouse=True)
def dpkg_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DPKG_ADMINDIR", str(tmp_path))


@pytest.fixture(autouse=True)
def without_disk_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """The virtual clock would jump to the next deadline while a thread compares the programs."""

    async def access(_: str, function: Callable[..., object], *arguments: object, timeout: float) -> object:
        return function(*arguments)

    monkeypatch.setattr("hasys.resources.disk_threads.access", access)


@contextmanager
def locking_dpkg(directory: Path) -> Iterator[int]:
    """Hold the lock as apt does while it downloads, before any hook has run. Yield the PID of the holder."""
    code = "import fcntl, sys; fcntl.lockf(file := open(sys.argv[1], 'w'), fcntl.LOCK_EX); print(); sys.stdin.read()"
    argv = [sys.executable, "-uSc", code, str(directory / "lock-frontend")]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        yield process.pid


class Gate(PackageGate):
    """The gate of n1 for the group ``app``, which has the units ``db`` and ``web``. Its jobs take a minute."""

    def __init__(self, directory: Path, installed: str, data: DataVersion, active: str = "n1") -> None:
        self.config: Any = SimpleNamespace(name="n1", run_dir=directory, data_dir=directory)
        self.cache, self.installed, self.data = ObjectCache(), installed, data
        self.requests: list[Request] = []
        self.events: list[str] = []
        self.problem = ""
        self.loses_lock = False
        self.readable_at = -math.inf
        self.group = pb.Group(metadata=pb.Metadata(name="app"))
        self.group.spec.nodes.extend([pb.GroupNode(name="n1"), pb.GroupNode(name="n2")])
        self.group.status.assignment.node, self.group.status.phase = active, "Running"
        self.node = pb.Node(metadata=pb.Metadata(name="n1"), status=pb.NodeStatus(state="Ready"))
        super().__init__(self.config, self.cache, lambda reason, *_: self.events.append(reason), self._run)
        self.update()

    def update(self) -> None:
        units = (pb.SystemdUnit(metadata=pb.Metadata(name=name, group="app")) for name in ("db", "web"))
        directory = pb.ReplicatedDirectory(metadata=pb.Metadata(name="data", group="app"))
        objects = (self.group, self.node, directory, *units)
        self.cache.apply(WatchBatch([(kinds.wrap(obj), False) for obj in objects], synced=True))

    def differ(self, own: dict[str, str], active: dict[str, str]) -> None:
        facts = {"n1": pb.Fact(attributes=own), "n2": pb.Fact(attributes=active)}
        self.group.status.comparison.differences.add(key="package:ledger", required=True, nodes=facts)
        self.update()

    @property
    def actions(self) -> list[str]:
        return [request.action for request in self.requests]

    async def measure(self, scope: Scope, *, is_standby: bool = False) -> Gap | None:
        if anyio.current_time() < self.readable_at:
            return None
        return Gap({"ledger": Installed(self.installed, self.installed)}, {"ledger": self.data})

    async def _run(self, config: object, request: Request) -> Outcome:
        self.requests.append(request)
        await anyio.sleep(60)
        if request.action == MIGRATE and self.loses_lock:
            return Outcome(is_postponed=True)
        if request.action == MIGRATE and not self.problem:
            self.data = self.data.finish(self.installed)
        return Outcome(problem=self.problem)

    async def launch(self, name: str) -> PreprovisionedDriver:
        driver = unit(name)
        await self.admit(driver)
        RuntimeRecords(self.config.run_dir / "resources").write("app", name, {})
        return driver

    async def follow(self, seconds: float) -> None:
        with anyio.move_on_after(seconds):
            await PackageFollower(self.config, self.cache, self).run()


def unit(name: str) -> PreprovisionedDriver:
    instance = ResourceInstance("n1", "app", name, 0)
    return PreprovisionedDriver(DriverContext(instance, anyio.sleep_forever, lambda: None, lambda *_: None))


@pytest.mark.parametrize(
    ("version", "digest", "forbids_old"), [("1.0-2", "a", False), ("1.0-2", "b", True), ("1.1-1", "a", True)]
)
def test_only_a_possible_migration_forbids_the_old_version(version: str, digest: str, forbids_old: bool) -> None:
    data = OLD.meet(version, digest)
    assert (data.forbids("1.0-1"), data.awaits(version), data.finish(version).awaits(version)) == (
        forbids_old,
        True,
        False,
    )
    assert data.meet("1.0-1", "a") == data


async def test_equal_versions_start_no_job(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", OLD)
    assert await gate.finish(await gate.launch("db"), has_failed=True) is None
    await gate.follow(3 * VERSION_CHECK_SECONDS)
    assert (gate.actions, await gate.explain_postponed("app")) == ([], "")


async def test_postponed_script_runs_once_after_the_last_unit(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "2.0-1", OLD)
    assert await gate.explain_postponed("app")
    assert await gate.finish(await gate.launch("db"), has_failed=False) is None
    web = await gate.launch("web")
    assert (await gate.finish(web, has_failed=False), await gate.finish(web, has_failed=True)) == ("", None)
    assert gate.actions == [ADMIT, MIGRATE]
    assert web.condition.progress > 10  # Otherwise the start would time out.


async def test_unit_that_fails_without_its_migration_gets_it(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "2.0-1", OLD)
    assert await gate.finish(await gate.launch("db"), has_failed=True) == ""


async def test_failed_script_is_repeated_only_by_another_start(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "2.0-1", OLD)
    await gate.launch("db")
    web, gate.problem = await gate.launch("web"), "it failed"
    assert await gate.finish(web, has_failed=False) == "it failed"
    gate.problem = ""
    await gate.follow(3 * VERSION_CHECK_SECONDS)
    assert (gate.actions, gate.events) == ([ADMIT, MIGRATE], ["PackageUpdateFailed"])
    assert await gate.finish(await gate.launch("web"), has_failed=False) == ""


async def test_new_agent_runs_the_script_of_a_running_group(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "2.0-1", OLD)
    await gate.follow(4 * VERSION_CHECK_SECONDS)
    assert gate.actions == [MIGRATE]


@pytest.mark.parametrize(("failed_on", "may_install"), [("n1", True), ("n2", False)])
async def test_old_node_does_not_install_a_version_that_has_failed(
    tmp_path: Path, failed_on: str, may_install: bool
) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.group.status.failures[failed_on].epoch, gate.problem = 1, "too old"
    gate.update()
    for name in ("db", "web"):
        with pytest.raises(PermanentError, match="too old"):
            await gate.admit(unit(name))
    assert gate.requests == [Request(ADMIT, "app", may_install)]


@pytest.mark.parametrize("is_installed", [True, False])
async def test_refusal_ends_with_the_package_or_the_permission(tmp_path: Path, is_installed: bool) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.problem, refusal = "too old", requests.refusal_file(gate.config, "app")
    refusal.parent.mkdir()
    refusal.touch()
    with pytest.raises(PermanentError):
        await gate.admit(unit("db"))
    with anyio.move_on_after(60):
        await gate.wait_for_repair(unit("db"))
        pytest.fail("nothing has changed")
    if is_installed:
        gate.installed = "2.0-1"
    else:
        refusal.rename(requests.permission_file(gate.config, "app"))
    assert await gate.wait_for_repair(unit("db"))


async def test_standby_follows_after_a_delay_and_reports_a_failure_once(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW, active="n2")
    gate.problem = "no repository"
    await gate.follow(1.5 * VERSION_CHECK_SECONDS)
    assert gate.requests == []
    await gate.follow(1.5 * RETRY_SECONDS)
    assert gate.requests == [Request(FOLLOW, "app", versions={"ledger": "2.0-1"})] * 2
    assert gate.events == ["PackageUpdateFailed"]


@pytest.mark.parametrize(
    "change",
    [
        lambda gate: setattr(gate.node.status, "state", "Drained"),
        lambda gate: setattr(gate.group.status, "phase", "Degraded"),
        lambda gate: setattr(gate.group.status, "maintenance", "by admin"),
        lambda gate: setattr(gate, "data", OLD.meet("2.0-1", "b")),
    ],
)
async def test_standby_stays_as_it_is_during_other_work(tmp_path: Path, change: Callable[[Gate], None]) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW, active="n2")
    change(gate)
    gate.update()
    await gate.follow(4 * VERSION_CHECK_SECONDS)
    assert gate.requests == []


async def test_standby_copies_a_hold_at_once(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", OLD, active="n2")
    gate.differ({"version": "1.0-1"}, {"version": "1.0-1", "hold": "yes", "pins": "version 1.* 1001"})
    await gate.follow(CHECK_SECONDS + 1)
    assert gate.requests == [
        Request(RESTRICT, "app", restrictions={"ledger": Restriction(True, "version 1.* 1001", "")})
    ]


async def test_standby_with_a_pin_of_its_own_does_not_follow(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW, active="n2")
    gate.differ({"version": "1.0-1", "pins": "version 1.* 1001"}, {"version": "2.0-1"})
    await gate.follow(4 * VERSION_CHECK_SECONDS)
    assert FOLLOW not in gate.actions


async def test_failed_job_does_not_refuse_a_version_that_suits_the_data(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "2.0-1", OLD)
    gate.problem = "no space left"
    await gate.launch("db")
    await gate.launch("web")
    assert (gate.actions, gate.events) == ([ADMIT], ["PackageUpdateFailed"])


async def test_installation_ends_a_refusal_that_left_no_file(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.problem = "the job did not start"
    with pytest.raises(PermanentError):
        await gate.admit(unit("db"))
    gate.installed = "2.0-1"
    with anyio.fail_after(60):
        assert await gate.wait_for_repair(unit("db"))


async def test_standby_asks_to_take_back_a_version_that_the_active_has_left(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "2.0-1", NEW.lower("1.0-1", "a"), active="n2")
    await gate.follow(4 * VERSION_CHECK_SECONDS)
    assert gate.actions == []  # The Active may have been upgraded again.
    gate.differ({"version": "2.0-1"}, {"version": "1.0-1"})
    await gate.follow(4 * VERSION_CHECK_SECONDS)
    assert gate.actions == [requests.REVERT]


def test_standby_finishes_an_upgrade_that_is_ahead_of_the_data() -> None:
    gap = Gap({"ledger": Installed("2.0-1", "1.0-1", is_complete=False)}, {"ledger": OLD})
    assert gap.lagging == {"ledger": "2.0-1"}


async def test_script_that_fails_after_the_start_degrades_the_units(tmp_path: Path) -> None:
    gate, problems = Gate(tmp_path, "2.0-1", OLD), list[str]()
    gate.group.status.phase, gate.problem = "Degraded", "it failed"
    gate.update()
    gate.watch(unit("db"), problems.append)
    await gate.follow(3 * VERSION_CHECK_SECONDS)
    assert (gate.actions, problems) == ([MIGRATE], ["it failed"])
    gate.data = NEW
    await gate.follow(2 * VERSION_CHECK_SECONDS)
    assert problems == ["it failed", ""]


@pytest.mark.parametrize(("phase", "actions"), [("Running", [requests.CONFIRM]), ("Degraded", [])])
async def test_active_records_once_that_a_new_version_runs(tmp_path: Path, phase: str, actions: list[str]) -> None:
    gate = Gate(tmp_path, "2.0-1", NEW)
    gate.group.status.phase = phase
    gate.update()
    await gate.follow(4 * VERSION_CHECK_SECONDS)
    assert gate.actions == actions


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the name service, and let each test describe the databases of dbconfig-common in ``tmp_path``."""
    (getent := tmp_path / "getent").write_text(
        """#!/bin/sh
        case $3 in
          alias.example.org) echo "192.0.2.1 STREAM $3" ;;
          cname.example.org) echo "192.0.2.7 STREAM Group.example.org" ;;
          myself.example.org) echo "127.0.1.1 STREAM $3" ;;
          db.example.org) echo "192.0.2.9 STREAM $3" ;;
          *) exit 2 ;;
        esac"""
    )
    getent.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(packages, "_find_owners", lambda paths: OWNERS)
    monkeypatch.setattr(packages, "DBCONFIG_SETTINGS", tmp_path)


@pytest.mark.usefixtures("hosts")
@pytest.mark.parametrize(
    ("server", "known", "is_covered"),
    [
        ("localhost", (), True),
        ("192.0.2.1", (), True),
        ("alias.example.org", (), True),
        ("cname.example.org", (), True),
        ("myself.example.org", (), True),
        ("unanswered.example.org", (), True),
        ("192.0.2.9", (), False),
        ("db.example.org", (), False),
        ("db.example.org", ("app",), True),
    ],
)
def test_only_packages_that_can_migrate_this_data_belong_to_a_group(
    tmp_path: Path, server: str, known: tuple[str, ...], is_covered: bool
) -> None:
    (tmp_path / "app.conf").write_text(f"dbc_install='true'\ndbc_dbtype='mysql'\ndbc_dbserver='{server}'\n")
    installed = {
        name: Installed("1", "1", source=name.partition("-")[0]) for name in (*OWNERS, "mariadb-client", "app")
    }
    scope = Scope(pb.Group(), {"db": "mariadb.service"}, ("/var/lib/mysql",), (), ("192.0.2.1", "group.example.org"))
    assert packages.find_packages(scope, installed, known) == ["mariadb-server", *["app"] * is_covered]


@pytest.mark.parametrize(
    ("command", "expected"),
    [("/usr/sbin/appd -d", ["app"]), ("-/usr/sbin/appd", ["app"]), ("env appd", []), ("/usr/sbin/snake app.py", [])],
)
def test_package_of_a_hand_written_units_program_belongs_to_its_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, expected: list[str]
) -> None:
    (tmp_path / "own.service").write_text(f"[Service]\nExecStart={command}\n")
    owners = {"/sbin/appd": "app", "/usr/sbin/snake": "python3.11-minimal", "/usr/bin/env": "coreutils"}
    monkeypatch.setattr(systemd, "UNIT_DIR", tmp_path)
    monkeypatch.setattr(packages, "_find_owners", lambda paths: {owners[path] for path in paths if path in owners})
    monkeypatch.setattr(packages, "DBCONFIG_SETTINGS", tmp_path)
    installed = {name: Installed("1", "1", source=name) for name in owners.values()}
    assert packages.find_packages(Scope(pb.Group(), {"own": "own.service"}, ("/srv",), ()), installed, ()) == expected


@pytest.mark.parametrize(("name", "source"), [("systemd-container", "systemd"), ("bsdutils", "util-linux")])
def test_tool_of_the_system_in_a_hand_written_unit_stays_outside_its_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, source: str
) -> None:
    (tmp_path / "own.service").write_text("[Service]\nExecStart=/usr/bin/tool /opt/app/run\n")
    monkeypatch.setattr(systemd, "UNIT_DIR", tmp_path)
    monkeypatch.setattr(packages, "_find_owners", lambda paths: {name} if "/usr/bin/tool" in paths else set())
    monkeypatch.setattr(packages, "DBCONFIG_SETTINGS", tmp_path)
    installed = {name: Installed("1", "1", source=source)}
    assert not packages.find_packages(Scope(pb.Group(), {"own": "own.service"}, ("/srv",), ()), installed, ())


def test_hold_or_pin_does_not_end_an_accepted_difference() -> None:
    before, after = ({"version": "1.0-1"} | extra for extra in ({}, {"hold": "yes", "pins": "version 1.* 1001"}))
    assert fact_fingerprint(pb.Fact(attributes=before)) == fact_fingerprint(pb.Fact(attributes=after))


async def test_unit_that_needs_its_migration_waits_for_apt_without_using_up_its_restarts(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "2.0-1", OLD)
    db = await gate.launch("db")
    with locking_dpkg(tmp_path) as pid:
        for _ in range(10):  # Only None counts as a failure of the unit.
            assert await gate.finish(db, has_failed=True)
        assert f"PID {pid}" in db.condition.message
        assert (gate.actions, gate.events) == ([ADMIT], ["PackageUpdateFailed"])
    assert (await gate.finish(db, has_failed=True), gate.actions) == ("", [ADMIT, MIGRATE])


@pytest.mark.parametrize("is_stale", [False, True])
async def test_units_serve_and_say_what_they_wait_for_until_apt_has_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_stale: bool
) -> None:
    gate, problems = Gate(tmp_path, "2.0-1", OLD), list[str]()
    monkeypatch.setattr(gate.cache, "stale", is_stale)
    await gate.launch("db")
    gate.watch(web := await gate.launch("web"), problems.append)
    with locking_dpkg(tmp_path):
        assert await gate.finish(web, has_failed=False) is None
        await gate.follow(2 * VERSION_CHECK_SECONDS)
        assert (gate.actions, has_message(problems[-1], "upgrades.waiting")) == ([ADMIT], True)
    await gate.follow(CHECK_SECONDS + 61)
    assert (gate.actions, problems[-1], gate.events) == ([ADMIT, MIGRATE], "", [])


async def test_migration_stays_pending_if_apt_gets_the_lock_before_the_job(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "2.0-1", OLD)
    db, gate.loses_lock = await gate.launch("db"), True
    assert await gate.finish(db, has_failed=True)
    gate.loses_lock = False
    assert (await gate.finish(db, has_failed=True), gate.data.configured) == ("", "2.0-1")


@pytest.mark.parametrize("active", ["n1", "n2"])
async def test_hold_is_restored_after_a_power_loss_even_without_a_majority(tmp_path: Path, active: str) -> None:
    gate = Gate(tmp_path, "1.0-1", OLD, active)
    gate.cache.stale, gate.problem = True, "apt-mark has failed"
    with notes.editing(tmp_path, "app") as own:
        own.lifted_holds = ("ledger",)
    await gate.follow(CHECK_SECONDS + 61)
    assert gate.actions == [requests.HOLD]
    await gate.follow(3 * VERSION_CHECK_SECONDS)
    assert gate.actions.count(requests.HOLD) > 2
    assert gate.events == ["PackageUpdateFailed"] * 2  # Once for each agent.


async def compare(directory: Path, data: DataVersion, standby: str, *, is_accepted: bool = False) -> dict[str, str]:
    """Return why the Standby n2 does not count as redundant, if the comparison knows no need for the package."""
    gate = Gate(directory, data.version, data)
    own = {"version": data.version, **(await gate.describe_data("app"))["ledger"]}
    reports = {
        node: api.GroupFacts(facts={"package:ledger": pb.Fact(attributes=fact)}, discovered={"package:ledger": False})
        for node, fact in (("n1", own), ("n2", {"version": standby}))
    }
    difference_updates.update_differences(gate.group, reports)
    assert bool(gate.group.status.comparison.differences) == (standby != data.version)
    if is_accepted:
        difference_updates.set_acceptances(gate.group, ["package:ledger"], pb.DifferenceAcceptance())
    return summarize(evaluate(gate.group))


async def test_standby_that_is_too_old_for_the_data_is_not_redundant_unless_that_is_accepted(tmp_path: Path) -> None:
    data = OLD.meet("1.0-2", "other scripts").meet("1.0-3", "other scripts").finish("1.0-3")
    assert has_message((await compare(tmp_path, data, "1.0-1"))["n2"], "difference.too_old")
    assert await compare(tmp_path, data, "1.0-1", is_accepted=True) == {}
    assert [await compare(tmp_path, data, version) for version in ("1.0-2", "1.0-3", "2.0-1")] == [{}] * 3


async def test_standby_follows_a_package_that_only_the_data_needs(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", OLD, active="n2")  # Its directories are hidden, so it cannot read the record.
    gate.differ({"version": "1.0-1"}, {"version": "2.0-1", MINIMUM: "2.0-1"})
    gate.group.status.comparison.differences[0].required = False
    gate.update()
    await gate.follow(3 * VERSION_CHECK_SECONDS)
    assert (gate.actions, await gate.describe_data("app")) == ([FOLLOW], {})


async def test_standby_with_an_abandoned_version_is_not_redundant_unless_that_is_accepted(tmp_path: Path) -> None:
    data = NEW.lower("1.0-1", "a")
    for version in ("2.0-1", "2.0-2"):
        assert has_message((await compare(tmp_path, data, version))["n2"], "difference.abandoned")
    assert await compare(tmp_path, data, "2.0-1", is_accepted=True) == {}
    assert [await compare(tmp_path, data, version) for version in ("1.0-1", "1.0-2", "3.0-1")] == [{}] * 3


async def test_active_begins_the_record_once(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", DataVersion("1.0-1", "1.0-1"))
    await gate.follow(4 * VERSION_CHECK_SECONDS)
    assert gate.actions == [requests.CONFIRM]


async def test_unit_waits_for_the_database_that_has_the_record(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.readable_at, gate.problem = anyio.current_time() + 20, "too old"
    with pytest.raises(PermanentError, match="too old"):
        await gate.admit(unit("web"))


async def test_unreadable_record_refuses_only_a_version_that_is_known_to_be_too_old(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.readable_at = math.inf
    await gate.admit(unit("web"))
    assert gate.events == ["PackageUpdateFailed"]
    gate.differ({"version": "1.0-1"}, {"version": "2.0-1", MINIMUM: "2.0-1"})
    with pytest.raises(PermanentError, match=pattern("upgrades.unreadable")):
        await gate.admit(unit("web"))


async def test_unit_that_starts_before_the_data_is_checked_afterwards(tmp_path: Path) -> None:
    gate, problems = Gate(tmp_path, "1.0-1", NEW), list[str]()
    gate.cache.resources("app")["data"].spec.after.append("web")
    gate.readable_at = anyio.current_time() + 1
    gate.watch(await gate.launch("web"), problems.append)
    await gate.follow(3 * VERSION_CHECK_SECONDS)
    assert (gate.actions, gate.events, len(problems)) == ([], ["PackageUpdateFailed"], 1)


async def test_takeover_waits_once_for_apt_and_is_repeated_when_apt_has_finished(tmp_path: Path) -> None:
    gate, db = Gate(tmp_path, "1.0-1", NEW), unit("db")
    gate.problem = "too old"
    async with anyio.create_task_group() as tasks:
        with locking_dpkg(tmp_path) as pid:
            with anyio.move_on_after(60):
                await gate.admit(db)
            assert (gate.actions, f"PID {pid}" in db.condition.message) == ([], True)
            with anyio.fail_after(600 + 61), pytest.raises(PermanentError):
                await gate.admit(db)
            tasks.start_soon(gate.wait_for_repair, db)
            await anyio.wait_all_tasks_blocked()
        tasks.cancel_scope.deadline = anyio.current_time() + 60
    assert not tasks.cancel_scope.cancelled_caught


async def test_unreadable_record_hardly_delays_a_unit_whose_data_has_started(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", OLD)
    gate.cache.resources("app")["web"].spec.after.append("data")
    gate.readable_at = math.inf
    with anyio.fail_after(5):
        await gate.admit(unit("web"))
    assert gate.events == ["PackageUpdateFailed"]


@pytest.mark.parametrize("data", [DataVersion("2.0-1", "2.0-1"), NEW])
async def test_active_repeats_a_record_that_it_could_not_write(tmp_path: Path, data: DataVersion) -> None:
    gate = Gate(tmp_path, "2.0-1", data)
    gate.problem = "no space left"
    await gate.follow(2 * VERSION_CHECK_SECONDS - 1)
    gate.problem = ""
    await gate.follow(4 * VERSION_CHECK_SECONDS)
    assert gate.actions == [requests.CONFIRM] * 2


@pytest.mark.parametrize(
    ("older", "newer"), [("1.0^20240101-1.el9", "1.0.1-1.el9"), ("1:1.2_3-1.el9", "1:1.2.4-1.el9")]
)
def test_first_record_orders_rpm_versions_by_the_rules_of_rpm(older: str, newer: str) -> None:
    old, new = (DataVersion(version, version).begin(version) for version in (older, newer))
    assert (old.forbids(older.replace("-1.", "-0.1.")), old.forbids(newer), new.forbids(older)) == (False, False, True)


def accept(gate: Gate, own: str, other: str) -> None:
    gate.differ({"version": own}, {"version": other, MINIMUM: other})
    difference_updates.set_acceptances(gate.group, ["package:ledger"], pb.DifferenceAcceptance())
    gate.update()


@pytest.fixture
def old_gate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Gate:
    """Return a gate that really compares its version 1.0-1 with the record of 2.0-1."""
    monkeypatch.setattr(Gate, "measure", PackageGate.measure)
    monkeypatch.setattr(record, "read", lambda scope: record.Record("app", 1, {"ledger": NEW}))
    monkeypatch.setattr(packages, "read_installed", lambda names: {"ledger": Installed("1.0-1", "1.0-1")})
    monkeypatch.setattr("anyio.to_thread.run_sync", AsyncMock(side_effect=lambda function, **_: function()))
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.problem = "too old"
    return gate


async def test_accepted_older_version_starts_at_once_and_stays_healthy(old_gate: Gate) -> None:
    accept(old_gate, "1.0-1", "2.0-1")
    await old_gate.launch("db")
    old_gate.group.status.comparison.differences[0].nodes["n2"].attributes["version"] = "3.0-1"  # Not on the data.
    old_gate.update()
    await old_gate.launch("web")
    await old_gate.follow(3 * VERSION_CHECK_SECONDS)
    assert (old_gate.actions, old_gate.events) == ([], ["PackageUpdateFailed"])


@pytest.mark.parametrize(("own", "other"), [("1.0-1", "1.5-1"), ("0.9-1", "2.0-1"), ("2.0-1", "1.0-1")])
async def test_acceptance_of_other_versions_admits_nothing(old_gate: Gate, own: str, other: str) -> None:
    accept(old_gate, own, other)
    with pytest.raises(PermanentError, match="too old"):
        await old_gate.admit(unit("db"))


async def test_version_that_was_accepted_on_the_other_node_starts_once_the_nodes_are_equal(old_gate: Gate) -> None:
    accept(old_gate, "2.0-1", "1.0-1")
    del old_gate.group.status.comparison.differences[:]
    old_gate.update()
    await old_gate.launch("db")
    assert (old_gate.actions, old_gate.events) == ([], ["PackageUpdateFailed"])


async def test_accepted_older_version_starts_although_the_record_is_unreadable(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.readable_at = math.inf
    accept(gate, "1.0-1", "2.0-1")
    await gate.admit(unit("web"))


async def test_operator_overrides_the_refusal_of_an_unreadable_record(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.readable_at, refusal = math.inf, requests.refusal_file(gate.config, "app")
    for needed in ("2.0-1", "3.0-1"):  # The first permission does not cover the next upgrade.
        gate.group.status.ClearField("comparison")
        gate.differ({"version": "1.0-1"}, {"version": needed, MINIMUM: needed})
        with pytest.raises(PermanentError, match="hasys data downgrade app"):
            await gate.admit(unit("db"))
        assert dataclass_json.decode(requests.Refusal, refusal.read_bytes()).needed == {"ledger": needed}
        with anyio.move_on_after(60):
            await gate.wait_for_repair(unit("db"))
            pytest.fail("nothing has changed")
        refusal.rename(requests.permission_file(gate.config, "app"))
        assert await gate.wait_for_repair(unit("db"))
        for name in ("db", "web"):
            await gate.admit(unit(name))


async def test_leader_of_0_5_0_ignores_what_the_active_reports_about_the_data(tmp_path: Path) -> None:
    """It leaves only these attributes out of both its comparison and its fingerprints."""
    attributes = (await Gate(tmp_path, "1.0-1", NEW.lower("1.0-1", "a")).describe_data("app"))["ledger"]
    assert sorted(attributes.values()) == ["1.0-1", "2.0-1"]
    assert attributes.keys() <= {"portable_names", "not_before", "not_after"}


# ---------------------------------------------------------------------------------- after the group has left


async def refuse(gate: Gate, monkeypatch: pytest.MonkeyPatch, phase: str = "Failed") -> None:
    """Let n1 refuse the group at epoch 7. It then moves to n2, and takes the record along."""
    monkeypatch.setattr(packages, "read_installed", lambda _: {"ledger": Installed(gate.installed, gate.installed)})
    gate.problem, gate.readable_at = "too old", -math.inf
    with pytest.raises(StartRefused):
        await gate.admit(unit("web"))
    gate.readable_at = math.inf
    leave(gate, phase)


def leave(gate: Gate, phase: str, *, refused: bool = True) -> None:
    gate.group.status.assignment.node, gate.group.status.phase = "n2", phase
    gate.group.status.failures["n1"].CopyFrom(pb.StartFailure(epoch=7, refused=refused))
    gate.update()


async def list_repairs(gate: Gate, polls: int = 1) -> list[tuple[object, ...]]:
    """Return the reports of some polls, none of which reaches a leader."""
    report = AsyncMock(side_effect=Unavailable())
    with anyio.move_on_after((polls + 0.5) * REPAIR_POLL_SECONDS):
        await RepairReporter("n1", gate.cache, gate, report).run()
    return [call.args for call in report.await_args_list]


def permit(gate: Gate) -> None:
    (file := requests.permission_file(gate.config, "app")).parent.mkdir(exist_ok=True)
    file.write_text("permitted")


@pytest.mark.parametrize("phase", ["Failed", "Running"])
async def test_installation_is_reported_after_the_group_has_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, phase: str
) -> None:
    await refuse(gate := Gate(tmp_path, "1.0-1", NEW), monkeypatch, phase)
    gate.installed = "1.5-1"
    assert await list_repairs(gate, 300) == []
    gate.installed = "2.0-1"
    assert await list_repairs(gate, 2) == [("app", 7)] * 2
    gate.group.status.ClearField("failures")
    gate.update()
    assert (await list_repairs(gate), gate.actions, gate.events) == ([], [ADMIT], [])


async def test_permission_brings_the_group_back_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    await refuse(gate := Gate(tmp_path, "1.0-1", NEW), monkeypatch, "Running")
    permit(gate)
    assert await list_repairs(gate) == []
    leave(gate, "Failed")
    assert await list_repairs(gate) == [("app", 7)]
    await refuse(gate, monkeypatch)  # The job fails before it reads the permission.
    assert await list_repairs(gate, 300) == []


async def test_new_agent_asks_for_one_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    for phase, refused in (("Running", True), ("Stopping", True), ("Failed", False)):
        leave(gate, phase, refused=refused)
        assert await list_repairs(gate) == []
    leave(gate, "Failed")
    assert await list_repairs(gate) == [("app", 7)]
    await refuse(gate, monkeypatch)
    assert await list_repairs(gate, 300) == []


async def test_refusal_without_a_record_lasts_as_long_as_the_difference(tmp_path: Path) -> None:
    gate = Gate(tmp_path, "1.0-1", NEW)
    gate.readable_at = math.inf
    gate.differ({"version": "1.0-1"}, {"version": "2.0-1", MINIMUM: "2.0-1"})
    with pytest.raises(StartRefused):
        await gate.admit(unit("web"))
    leave(gate, "Failed")
    assert await list_repairs(gate, 300) == []
    gate.group.status.ClearField("comparison")
    gate.update()
    assert await list_repairs(gate) == [("app", 7)]
