"""Fetch the kit of a snapshot from its repository."""

import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.state.quarantine import has_space
from hasys.features.backups.restic.repository import Repository
from hasys.features.backups.steps.kit import layout
from hasys.features.backups.steps.kit.layout import KitIndex
from hasys.features.protect.steps.preparation.blueprint import Blueprint
from hasys.features.protect.steps.preparation.file_plan import explain_no_space
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.model.recovery_kit import KIT_NAME
from hasys.model.snapshots import METADATA_PATH
from hasys.util import dataclass_json
from hasys.util.files import ensure_private_directory, exclusive_lock
from hasys.workflows.group_settings import layout as layouts

KIT_PATH = f"{METADATA_PATH}/{KIT_NAME}"
"""The kit's directory in a snapshot."""


@contextmanager
def download_directory(config: NodeConfig, name: str) -> Iterator[Path]:
    """Yield an empty private directory. What a killed command leaves in it is deleted when the command is repeated."""
    parent = config.data_dir.resolve() / "kit-downloads" / Path(name).name
    ensure_private_directory(parent.parent)
    ensure_private_directory(parent)
    with exclusive_lock(parent, msg("kit.busy", "another restore is running on this node; wait until it has ended")):
        shutil.rmtree(directory := parent / "kits", ignore_errors=True)
        directory.mkdir()
        try:
            yield directory
        finally:
            shutil.rmtree(directory, ignore_errors=True)


@dataclass(frozen=True, eq=False)
class Kit:
    """The kit of one snapshot. At first, only its index and its blueprints are on the disk."""

    repository: Repository
    snapshot_id: str
    target: Path

    @property
    def directory(self) -> Path:
        return Path(f"{self.target}{KIT_PATH}")

    @cached_property
    def index(self) -> KitIndex:
        index: KitIndex = dataclass_json.decode(KitIndex, (self.directory / layout.INDEX).read_bytes())
        return index

    @cached_property
    def objects(self) -> layouts.Layout:
        return layouts.decode(self.index.objects)

    def read_blueprint(self, group: str) -> Blueprint:
        return Blueprint.decode((self.directory / layout.BLUEPRINTS / group).read_bytes())

    async def fetch(self, names: Iterable[str], size: int = 0) -> None:
        """Download files and directories of the kit, which have at most this size. Raises ``HasysError``."""
        if not has_space(self.target, size):
            raise Refused(explain_no_space(self.target, size))
        if paths := [f"{KIT_PATH}/{name}" for name in names]:
            await self.repository.restore(self.snapshot_id, self.target, paths)


async def open_kit(repository: Repository, snapshot_id: str, downloads: Path) -> Kit | None:
    """Return the kit of a snapshot, or None unless it has a whole one. Raises ``HasysError``."""
    kit = Kit(repository, snapshot_id, downloads / Path(snapshot_id).name)
    try:
        if not (kit.directory / layout.INDEX).exists():
            await kit.fetch((layout.INDEX, layout.BLUEPRINTS))
    except NotFound:
        return None
    return kit if (kit.directory / layout.INDEX).exists() else None
