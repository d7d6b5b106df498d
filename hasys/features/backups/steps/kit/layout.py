"""The files of a recovery kit. Backups keep them for years, so their names and fields must not change."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import sha256

from hasys.model.service_protection import Takeover
from hasys.resources.scheduled_jobs.definitions import Definition

INDEX = "kit.json"
"""A :class:`KitIndex`. It is removed before the kit is changed and written last, so it marks a whole kit."""
CLUSTER_STATE = "cluster.backup"
"""The cluster's state as ``hasys cluster backup --no-keys`` writes it."""
MANIFESTS, NODE_SETTINGS = "manifests.yaml", "node.yaml"
"""For people only."""
BLUEPRINTS, FILES, PACKAGES, IMAGES = "blueprints", "files", "packages", "images"


@dataclass(frozen=True, slots=True)
class SettingsFile:
    """A small file that a preparation does not copy."""

    text: str = field(repr=False)
    mode: int = 0o600
    user: str = "root"
    group: str = "root"
    kind: str = ""
    """For a file of PostgreSQL, the top-level file that it belongs to."""


@dataclass(frozen=True, slots=True)
class GroupSetup:
    """What a node needs for a group besides its blueprint."""

    takeovers: tuple[Takeover, ...] = ()
    jobs: tuple[Definition, ...] = ()
    named_files: Mapping[str, SettingsFile] = field(default_factory=dict)
    """The keys and credentials that the manifests name, by path."""
    database_settings: Mapping[str, Mapping[str, SettingsFile]] = field(default_factory=dict)
    """The configuration files of each PostgreSQL cluster, by name."""


@dataclass(frozen=True, slots=True)
class KitIndex:
    """The description of a kit."""

    time: float
    """When the node began to examine its files."""
    node: str
    cluster_id: str
    ca_certificate: str
    objects: str = field(repr=False)
    """The encoded layout of all groups of the cluster."""
    endpoints: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The API endpoints of each member."""
    remote_nodes: tuple[str, ...] = ()
    """The members outside this node's site."""
    groups: Mapping[str, GroupSetup] = field(default_factory=dict)
    """The groups that have a blueprint."""
    deviations: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The files of each package that were missing or edited."""
    archives: tuple[str, ...] = ()
    """The packages whose archive the kit has."""
    omissions: tuple[str, ...] = ()
    """One line for each thing that the kit lacks."""
    size_bytes: int = 0


def image_name(name: str, image_id: str) -> str:
    """Return the name of a Docker image's archive. The archive has only that one of the image's names."""
    return f"{sha256(f'{name} {image_id}'.encode()).hexdigest()[:32]}.tar"
