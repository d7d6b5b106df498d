"""Offer, fetch and install a copy when a part of the work fails."""

from __future__ import annotations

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
from hasys.features.protect.steps.preparation.blueprint import Package, Software
from hasys.features.protect.steps.preparation.release_copy import CopiedFiles
from hasys.model.errors import Refused
from hasys.reconciler.upgrades.installer import copy_directory
from hasys.reconciler.upgrades.requests import Request
from hasys.resources.adoption_records import RuntimeRecords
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
