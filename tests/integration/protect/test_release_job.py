"""Offer, fetch and install a copy when a part of the work fails."""

import errno
import json
import os
import threading
from collections.abc import AsyncIterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.api.schema import kinds
from hasys.features.protect.agent import copies
from hasys.features.protect.steps.preparation import release_job, release_packages
from hasys.features.protect.steps.preparation.blueprint import Blueprint, Package, Software
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.features.protect.steps.preparation.release_copy import CopiedFiles
from hasys.model.errors import Refused
from hasys.model.preparation import Needs
from hasys.reconciler.upgrades.installer import copy_directory
from hasys.reconciler.upgrades.requests import Request
from hasys.resources.adoption_records import RuntimeRecords
from hasys.util.offers import DESCRIPTION, Offer
from hasys.v1 import objects_pb2 as pb
from tests.support.offered_tree import Source
from tests.support.surveyed_files import write

NEEDED = {"shop.service": "2"}
SOFTWARE = Software(release_packages.read_platform(), (Package("converter", "1"),), used=("converter",))


class Standby:
    """A node with a copy, whose installation fails once the quarantine has the former files."""

    def __init__(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, needed: dict[str, str] = NEEDED) -> None:
        self.needed = needed
        self.config = SimpleNamespace(name="n2", data_dir=tmp_path, run_dir=tmp_path)
        self.copy, self.quarantined = copy_directory(self.config, "web"), list[str]()
        source = self.source = Source(write(tmp_path / "app", {"main.js": "2", "same.js": ""}))
        os.utime(write(tmp_path / "app", {"main.js": "1", "same.js": ""}) / "main.js", (1, 1))
        self.copy.mkdir(parents=True)
        anyio.run(CopiedFiles(self.copy / "files").fetch, source.blueprint, source.plan(), source)
        lag = copies.Lag("1", "offer", needed, unversioned=() if needed else ("/opt/shop",))
        copies.write_index(self.copy, copies.Index(lag, is_newer=True))
        monkeypatch.setattr(release_job.persistent_object_cache, "read_objects", lambda _: [])
        monkeypatch.setattr(release_job.ReleaseJob, "_plan", lambda *_: source.plan())
        monkeypatch.setattr(release_job, "quarantine", self._quarantine)
        monkeypatch.setattr(release_job, "apply_files", self._fail)

    def run(self, action: str) -> None:
        release_job.ReleaseJob(self.config, Request(action, "web", versions=self.needed)).run()

    def fail_to_install(self) -> None:
        with pytest.raises(Refused, match="interrupted"):
            self.run(copies.INSTALL)

    def _quarantine(self, config: object, needs: object, paths: list[str], on_progress: object) -> None:
        self.quarantined += (Path(path).read_text() for path in paths)

    def _fail(self, *_: object) -> None:
        raise OSError("interrupted")


def test_repetition_keeps_the_files_that_were_moved_into_place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own, node = write(tmp_path / "own", {"main.js": "own", "same.js": ""}), Standby(tmp_path, monkeypatch)
    node.fail_to_install()
    node.fail_to_install()
    assert node.quarantined == ["1"]
    (tmp_path / "app").rename(tmp_path / "broken")
    own.rename(tmp_path / "app")
    node.fail_to_install()
    assert node.quarantined == ["1", "own"]


def test_unfinished_copy_is_not_discarded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (node := Standby(tmp_path, monkeypatch)).fail_to_install()
    node.run(copies.DISCARD)
    assert (index := copies.read_index(node.copy)) is not None
    assert index.is_unfinished


def test_later_code_on_the_node_is_no_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = Standby(tmp_path, monkeypatch, {})
    os.utime(write(tmp_path / "app", {"same.js": "3"}) / "same.js", (2**32, 2**32))
    node.run(copies.INSTALL)
    assert node.quarantined == []


@pytest.mark.parametrize("has_written", [False, True])
def test_old_code_may_start_if_nothing_was_written(
    has_written: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        write(tmp_path / "app", {"main.js": "2"} if has_written else {})
        raise OSError("interrupted")

    node = Standby(tmp_path, monkeypatch, {})
    monkeypatch.setattr(release_job, "apply_files", fail)
    node.fail_to_install()
    assert (index := copies.read_index(node.copy)) is not None
    assert index.is_unfinished == has_written


@pytest.mark.parametrize("has_started", [False, True])
def test_active_drops_the_copy_that_it_started_without(
    has_started: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, group = Standby(tmp_path, monkeypatch, {}), pb.Group(metadata=pb.Metadata(name="web"))
    group.spec.nodes.add(name="n2")
    group.status.assignment.node = "n2"
    unit = pb.SystemdUnit(metadata=pb.Metadata(name="shop", group="web"))
    directory = pb.ReplicatedDirectory(metadata=pb.Metadata(name="data", group="web"))
    objects = [kinds.wrap(obj) for obj in (group, unit, directory)]
    monkeypatch.setattr(release_job.persistent_object_cache, "read_objects", lambda _: objects)
    if has_started:
        RuntimeRecords(tmp_path / "resources").write("web", "shop", {"epoch": 1})
    node.run(copies.OFFER)
    assert node.copy.exists() != has_started


@pytest.mark.parametrize("fault", ["query", "error", "hang"])
def test_release_starts_whatever_becomes_of_its_packages(
    fault: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, has_ended = Standby(tmp_path, monkeypatch), threading.Event()

    def install(*_: object, **__: object) -> None:
        if fault != "hang":
            raise OSError("apt-get has stalled")
        assert has_ended.wait(20), "the takeover waits for a script that hangs"

    monkeypatch.setattr(CopiedFiles, "read_blueprint", lambda _: replace(node.source.blueprint, software=SOFTWARE))
    monkeypatch.setattr(release_job, "apply_files", AsyncMock())
    query = Mock(return_value={}, side_effect=OSError("the database is locked") if fault == "query" else None)
    monkeypatch.setattr(release_packages, "read_installed", query)
    monkeypatch.setattr(release_packages, "wait_until", Mock())
    monkeypatch.setattr(release_packages, "INSTALL_SECONDS", 0.0 if fault == "hang" else 60.0)
    monkeypatch.setattr(release_packages.installer, "install", install)
    try:
        with pytest.raises(Refused, match="converter"):
            node.run(copies.INSTALL)
    finally:
        has_ended.set()
    assert copies.read_index(node.copy) is None


class Active:
    """A node that has a new release, and has installed its packages just before the group was created."""

    def __init__(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, packages: dict[str, str]) -> None:
        self.config = SimpleNamespace(name="n1", data_dir=tmp_path, run_dir=tmp_path)
        self.group = pb.Group(metadata=pb.Metadata(name="web"))
        self.group.metadata.created.seconds, self.group.status.assignment.node = 1000, "n1"
        self.unavailable = ""
        inventory = Inventory(
            [
                Package("server", "2", depends=(("libserver",),), installed_at=900),
                Package("libserver", "2", is_automatic=True, installed_at=900),
                Package("converter", "1", installed_at=2000),
            ],
            {},
        )
        self.blueprint = Blueprint(Needs("web", "n1"), Software(unrelated=("converter",)))
        monkeypatch.setattr(release_job.persistent_object_cache, "read_objects", lambda _: [kinds.wrap(self.group)])
        monkeypatch.setattr(copies, "list_lags", lambda _: {"n2": copies.Lag("1", "offer", NEEDED, packages)})
        monkeypatch.setattr(release_job, "read_inventory", lambda: inventory)
        monkeypatch.setattr(release_job.ReleaseJob, "_survey", lambda *_: self.blueprint)
        monkeypatch.setattr(release_job.ReleaseJob, "_provide_archives", self._provide)

    def offer(self) -> tuple[list[str], tuple[str, ...]]:
        """Return the offered archives, and the packages that a takeover would add."""
        release_job.ReleaseJob(self.config, Request(copies.OFFER, "web")).run()
        (content,) = Offer(self.config.run_dir, "offer").read("n2", [(DESCRIPTION, 0, 100_000)])
        head, _, description = (content or b"").partition(b"\n")
        return json.loads(head)[1], Blueprint.decode(description).software.used

    def _provide(self, lag: copies.Lag, names: list[str]) -> list[Path]:
        if self.unavailable in names:
            raise OSError(errno.ENOSPC, "No space left on device")
        return [Path(name) for name in names]


@pytest.mark.parametrize(("packages", "archives"), [({}, []), ({"server": "2"}, ["libserver", "server"])])
def test_release_and_upgrade_are_offered_without_the_archive_of_an_addition(
    packages: dict[str, str], archives: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Active(tmp_path, monkeypatch, packages)
    assert node.offer() == (["converter", *archives], ("converter",))
    node.unavailable = "converter"
    assert node.offer() == (archives, ("converter",))


def test_release_is_copied_although_the_disk_has_no_room_for_its_packages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def stream(_: str) -> AsyncIterator[bytes]:
        yield b"a part"
        raise OSError(errno.ENOSPC, "No space left on device")

    node, lag = Standby(tmp_path, monkeypatch), copies.Lag("1", "later", NEEDED)
    description = b'[true, ["/converter.deb"]]\n' + replace(node.source.blueprint, software=SOFTWARE).encode()
    channel = SimpleNamespace(read_whole=AsyncMock(return_value=description), read=AsyncMock(), stream=stream)
    monkeypatch.setattr(copies, "find_lag", lambda *_: lag)
    monkeypatch.setattr(release_job, "open_channel", lambda *_: nullcontext(channel))
    monkeypatch.setattr(CopiedFiles, "fetch", AsyncMock())
    monkeypatch.setattr(release_packages, "read_installed", lambda _: {})
    monkeypatch.setattr(release_job.commands, "run", Mock())
    node.run(copies.FETCH)
    assert (index := copies.read_index(node.copy)) is not None
    assert (index.lag, list(node.copy.glob("*.deb"))) == (lag, [])


@pytest.mark.parametrize("is_accepted", [False, True])
def test_package_is_not_added_if_the_standby_has_it_or_may_lack_it(
    is_accepted: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Active(tmp_path, monkeypatch, {})
    if is_accepted:
        node.blueprint = replace(node.blueprint, needs=Needs("web", "n1", accepted=("package:converter",)))
    else:
        facts = {"n1": pb.Fact(attributes={"version": "1"}), "n2": pb.Fact(attributes={"version": "0.9"})}
        node.group.status.comparison.differences.add(key="package:converter", nodes=facts)
    assert node.offer() == ([], ())


@pytest.mark.parametrize(
    ("state", "uptime", "is_offered"), [("active", 2.0, True), ("active", 0.1, False), ("failed", 2.0, False)]
)
def test_unit_that_crashes_during_an_installation_does_not_hasten_the_offer(
    state: str, uptime: float, is_offered: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    properties = {"ActiveState": state, "ActiveEnterTimestampMonotonic": str(int((100 - uptime) * 1e6))}
    monkeypatch.setattr(release_job, "time", SimpleNamespace(monotonic=lambda: 100.0))
    monkeypatch.setattr(release_job, "measure_age", lambda _: 3e9)
    monkeypatch.setattr(release_job.systemd, "show", lambda *_: properties)
    with nullcontext() if is_offered else pytest.raises(Refused, match="has changed"):
        assert release_job._has_run(Blueprint(Needs("web", "n1", units=("shop.service",))), 1, "/opt/shop/main.js")


@pytest.mark.parametrize("uses_dpkg", [False, True])
def test_added_package_restarts_no_service(uses_dpkg: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    installer, settings = release_packages.installer, set[str | None]()

    def run(argv: object, *, environment: dict[str, str], **_: object) -> SimpleNamespace:
        settings.add(environment.get("SYSTEMD_OFFLINE"))
        return SimpleNamespace(status=0)

    monkeypatch.setattr(installer, "detect_package_manager", lambda: "")
    monkeypatch.setattr(installer.packages, "uses_dpkg", lambda: uses_dpkg)
    monkeypatch.setattr(installer.packages, "DPKG_DIR", tmp_path)
    monkeypatch.setattr(installer.commands, "run", run)
    monkeypatch.setattr(installer.dnf.Runner, "run", lambda self, *argv: bool(run(argv, environment=self.environment)))
    monkeypatch.setattr(release_packages, "read_installed", lambda _: {})
    monkeypatch.setattr(release_packages, "wait_until", Mock())
    release_packages.install(SOFTWARE, None, tmp_path)
    assert settings == {"1"}
