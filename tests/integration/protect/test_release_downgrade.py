"""Fetch and install a copy on a Standby whose packages were upgraded before those of the Active."""

import os
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema import kinds
from hasys.features.protect.agent import copies
from hasys.features.protect.steps.preparation import inventory, release_job, standby
from hasys.features.protect.steps.preparation.blueprint import Blueprint, Package, Software
from hasys.features.protect.steps.preparation.channel import Reader
from hasys.features.protect.steps.preparation.file_survey import FileSurvey
from hasys.features.protect.steps.preparation.inventory import Inventory, read_platform
from hasys.model.preparation import Needs
from hasys.reconciler.upgrades.requests import Request
from hasys.v1 import objects_pb2 as pb
from tests.support.surveyed_files import open_files, write

OTHER_PLATFORM = "another 1 x86_64"
ACTIVE = {"server.sh": "old server", "dropped.sh": "old helper"}
"""The files of version 2 of the Active's package. Later versions have only the first."""


class Offer(Reader):
    """The Active's files that differ, which are then deleted. Its package has those of ``ACTIVE``."""

    def __init__(self, root: Path, files: dict[str, str], platform: str) -> None:
        write(root, files)
        package = Package("server", "2")
        survey = FileSurvey(open_files("n1"), Inventory([package], {"server": [f"{root}/{name}" for name in ACTIVE]}))
        self._contents = {f"{root}/{name}": text.encode() for name, text in files.items()}
        for path in self._contents:
            survey.add_exactly(path)
            os.unlink(path)
        blueprint = Blueprint(Needs("web", "n1"), Software(platform, (package,)), entries=survey.list_entries())
        self.read_whole = AsyncMock(return_value=b"[true, []]\n" + blueprint.encode())

    async def read(self, ranges: Sequence[tuple[str, int, int]]) -> list[bytes | None]:
        return [self._contents.get(path, b"")[offset : offset + length] for path, offset, length in ranges]


class Standby:
    """The node n2, on which the comparison has found other programs than on the Active."""

    def __init__(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, platform: str, files: dict[str, str] = ACTIVE
    ) -> None:
        self._root, own, self._monkeypatch = tmp_path / "programs", tmp_path / "node", monkeypatch
        own.mkdir()
        self._config = SimpleNamespace(
            name="n2", path=own / "n2/node.yaml", data_dir=own, run_dir=own, me=SimpleNamespace(addresses=())
        )
        offer, group = Offer(self._root, files, platform), pb.Group(metadata=pb.Metadata(name="web", uid="1"))
        group.spec.nodes.extend([pb.GroupNode(name="n1"), pb.GroupNode(name="n2")])
        group.status.assignment.node = "n1"
        facts = {"n1": pb.Fact(attributes={"type": "file", "content": "packaged"}), "n2": pb.Fact()}
        group.status.comparison.differences.add(key=f"program:{self._root}/dropped.sh", required=True, nodes=facts)
        monkeypatch.setattr(release_job.persistent_object_cache, "read_objects", lambda _: [kinds.wrap(group)])
        monkeypatch.setattr(release_job, "open_channel", lambda *_: nullcontext(offer))
        monkeypatch.setattr(release_job, "quarantine", Mock())
        monkeypatch.setattr(release_job.commands, "run", Mock())
        monkeypatch.setattr(standby, "systemctl", Mock())

    def set_package(self, name: str, version: str) -> None:
        installed = Inventory([Package(name, version)], {name: [f"{self._root}/server.sh"]})
        for reader in ("_read_dpkg", "_read_rpm"):
            self._monkeypatch.setattr(inventory, reader, lambda: installed)
        self.write_early("server.sh", "own server")

    def write_early(self, name: str, text: str) -> None:
        """The modification times must not be what protects a file."""
        os.utime(write(self._root, {name: text}) / name, (1, 1))

    def run(self, action: str) -> tuple[str, ...]:
        (job := release_job.ReleaseJob(self._config, Request(action, "web"))).run()
        return job.outcome.changes

    def read_files(self) -> dict[str, str]:
        return {path.name: path.read_text() for path in self._root.iterdir()}


UPGRADES = pytest.mark.parametrize(
    ("platform", "name", "version"),
    [
        (read_platform(), "server", "10"),
        (OTHER_PLATFORM, "server", "10"),
        (OTHER_PLATFORM, "server10", "10"),
        (OTHER_PLATFORM, "server", "1"),
    ],
    ids=["newer package", "next release", "renamed in the next release", "previous release"],
)


@UPGRADES
def test_files_of_an_unsuitable_package_are_neither_called_newer_nor_installed(
    platform: str, name: str, version: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (node := Standby(tmp_path, monkeypatch, platform)).set_package(name, version)
    events = node.run(copies.FETCH), node.run(copies.INSTALL)
    assert node.read_files() == {"server.sh": "own server"}
    assert events == ((), ())


def test_copy_from_before_the_upgrade_is_not_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (node := Standby(tmp_path, monkeypatch, read_platform())).set_package("server", "2")
    assert node.run(copies.FETCH)
    node.set_package("server", "10")
    assert not node.run(copies.INSTALL)
    assert node.read_files() == {"server.sh": "own server"}


@UPGRADES
def test_application_is_upgraded_without_those_files(
    platform: str, name: str, version: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (node := Standby(tmp_path, monkeypatch, platform, ACTIVE | {"main.js": "2"})).set_package(name, version)
    node.write_early("main.js", "1")
    assert node.run(copies.FETCH)
    assert node.run(copies.INSTALL)
    assert node.read_files() == {"server.sh": "own server", "main.js": "2"}


@pytest.mark.parametrize("platform", [read_platform(), OTHER_PLATFORM], ids=["same platform", "other platform"])
def test_edited_files_of_the_same_package_are_installed(
    platform: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (node := Standby(tmp_path, monkeypatch, platform)).set_package("server", "2")
    assert node.run(copies.FETCH)
    assert node.run(copies.INSTALL)
    assert node.read_files() == ACTIVE
