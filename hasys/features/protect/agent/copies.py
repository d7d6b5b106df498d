"""What a Standby needs a copy of, and the index of the copy that it has. The agent and its job share this."""

import hashlib
import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from hasys.api.schema import differences
from hasys.comparison.software.listing import is_code
from hasys.config import NodeConfig
from hasys.config.state import records
from hasys.model.difference_rules import LINK_KEY, SOFTWARE_KEY, VERSION_KEY
from hasys.reconciler.upgrades import installer
from hasys.reconciler.upgrades.follower import find_upgrades
from hasys.util import dataclass_json
from hasys.v1 import objects_pb2 as pb

OFFER, FETCH, INSTALL, DISCARD = "offer", "fetch", "install", "discard"
"""The actions of the job."""
_INDEX = "index.json"
_CONTENT_KEYS = (VERSION_KEY, SOFTWARE_KEY, LINK_KEY, "package:", "program:", "library:", "unit:", "file:")


@dataclass(frozen=True, slots=True)
class Lag:
    """The software of the Active that is newer than that of a Standby. The field names are stored."""

    uid: str
    offer: str
    """A name that both nodes derive from the comparison. It changes with the files on either of them."""
    releases: Mapping[str, str] = field(default_factory=dict)
    packages: Mapping[str, str] = field(default_factory=dict)
    unversioned: tuple[str, ...] = ()
    """The programs whose code differs although no version shows it, so that the Standby would not be refused."""
    exceptions: str = ""
    """A digest of the accepted differences and the local paths, which the copy leaves out."""

    @property
    def has_files(self) -> bool:
        return bool(self.releases or self.unversioned)


def find_lag(group: pb.Group, node: str) -> Lag | None:
    active, stored = group.status.assignment.node, {item.key: item for item in group.status.comparison.differences}
    if not (active and any(key.startswith((VERSION_KEY, "package:")) or _names_code(key) for key in stored)):
        return None
    own = [item for item in differences.evaluate(group) if item.node == node and item.key.startswith(_CONTENT_KEYS)]
    releases = {
        item.key.removeprefix(VERSION_KEY): stored[item.key].nodes[active].attributes["version"]
        for item in own
        if item.needs_attention and item.key.startswith(VERSION_KEY)
    }
    versions = (item for item in own if item.key.startswith(VERSION_KEY))
    is_versioned = any(item.acceptance or stored[item.key].nodes[node].attributes for item in versions)
    code = (item.key for item in own if item.needs_attention and _names_code(item.key) and not is_versioned)
    unversioned = tuple(key.partition(":")[2] for key in code)
    packages = find_upgrades(group, node)
    facts = [
        (item.key, bool(item.acceptance), name, sorted(stored[item.key].nodes[name].attributes.items()))
        for item in own
        for name in (active, node)
    ]
    name = offer_prefix(group.metadata.name) + digest(group.metadata.uid, group.metadata.generation, facts)
    lag = Lag(group.metadata.uid, name, releases, packages, unversioned, digest_exceptions(group))
    return lag if lag.has_files or packages else None


def _names_code(key: str) -> bool:
    """A file that has a key of its own is not a part of the software around it."""
    return key.startswith((SOFTWARE_KEY, "program:")) or (key.startswith("file:") and is_code(os.path.basename(key)))


def digest_exceptions(group: pb.Group) -> str:
    accepted = (item for item in group.status.comparison.acceptances if item.key.startswith(_CONTENT_KEYS))
    return digest(sorted((item.key, sorted(item.fingerprints.items())) for item in accepted), *group.spec.local_paths)


def list_lags(group: pb.Group) -> dict[str, Lag]:
    return {member.name: lag for member in group.spec.nodes if (lag := find_lag(group, member.name))}


def offer_prefix(group: str) -> str:
    return f"release-{digest(group)}-"


def digest(*parts: object) -> str:
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:16]


@dataclass(frozen=True, slots=True)
class Index:
    """What a complete copy has. The field names are stored."""

    lag: Lag
    has_run: bool = False
    """Whether the Active had started this code when it offered it."""
    is_newer: bool = False
    """Whether it has code, and none that was changed later on this node."""
    quarantined: str = ""
    """A digest of the former files that the last attempt to install the copy has found, or "" before the first."""

    @property
    def is_unfinished(self) -> bool:
        """Whether the node may have a mixture of releases."""
        return bool(self.quarantined)

    def provides(self, needed: Mapping[str, str]) -> bool:
        """Return whether the copy has these releases. Without any, whether it has newer code that no version shows."""
        return needed.items() <= self.lag.releases.items() if needed else bool(self.lag.unversioned) and self.is_newer


def read_index(directory: Path) -> Index | None:
    with suppress(OSError, records.Damaged):
        return records.read(directory / _INDEX, dataclass_json.parser(Index))
    return None


def write_index(directory: Path, index: Index | None) -> None:
    """Replace or remove the index durably. Raises ``OSError``."""
    if index is None:
        records.remove(directory / _INDEX)
    else:
        records.write(directory / _INDEX, dataclass_json.encode(index))


def list_copies(config: NodeConfig) -> dict[str, Index | None]:
    """Return the groups that have a copy or its remains."""
    groups = records.list_names(config.data_dir / installer.COPIES)
    return {group: read_index(installer.copy_directory(config, group)) for group in groups}


def list_offers(config: NodeConfig) -> set[str]:
    """Return the names of this node's offers. Their archives outlast a reboot."""
    return {name for parent in (config.run_dir, config.data_dir) for name in records.list_names(parent / "offers")}
