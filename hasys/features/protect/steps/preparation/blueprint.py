"""The description of what a group needs, as it is on the source. It has secrets, so it travels only in an offer."""

import json
import zlib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from hasys.model.coded_messages import concat, msg
from hasys.model.preparation import Needs
from hasys.util import dataclass_json

FILE, DIRECTORY, LINK, ABSENT = "file", "directory", "link", "absent"
USER, GROUP = "user", "group"
_MAX_INLINE_CHARS = 160


@dataclass(frozen=True, slots=True)
class Account:
    """A user or a group. The fields from ``primary_group`` on concern only users."""

    kind: str
    name: str
    id: int
    needs_same_id: bool = True
    is_local: bool = True
    """False for an account from a directory service."""
    primary_group: str = ""
    groups: tuple[str, ...] = ()
    comment: str = ""
    home: str = ""
    home_mode: int = 0
    """The mode of the home directory, or 0 unless it exists and belongs to the user."""
    shell: str = ""
    password: str = field(default="", repr=False)
    """The hash."""
    expires: str = ""
    shares_password: bool = False
    """Whether the user belongs to the application, so that an existing password is replaced."""


@dataclass(frozen=True, slots=True)
class Package:
    """An installed package. A relation is a name, optionally followed by an operator and a version."""

    name: str
    version: str
    architecture: str = ""
    source: str = ""
    depends: tuple[tuple[str, ...], ...] = ()
    """For each dependency, the relations that satisfy it."""
    recommends: tuple[str, ...] = ()
    suggests: tuple[str, ...] = ()
    enhances: tuple[str, ...] = ()
    provides: tuple[str, ...] = ()
    conflicts: tuple[str, ...] = ()
    is_base: bool = False
    is_complete: bool = True
    is_automatic: bool = False
    installed_at: float = 0.0
    size: int = 0
    control: str = ""
    """The control file of a Debian package."""


class Entry(NamedTuple):
    """A file, a directory or a symbolic link at its real path. It is a tuple, because a tree can have very many."""

    path: str
    type: str
    root: str = ""
    """The path under which a plan lists the entry."""
    is_required: bool = True
    """If not, the entry replaces something only if its ``package`` has just been installed."""
    package: str = ""
    mode: int = 0
    user: str = ""
    group: str = ""
    size: int = 0
    modified_ns: int = 0
    content: str = ""
    """The digest of a file, or the target of a link."""
    xattrs: Mapping[str, str] = {}
    fact: Mapping[str, str] = {}
    """What the comparison says about a configuration file."""
    same_as: str = ""
    """The path of another hard link."""


@dataclass(frozen=True, slots=True)
class Software:
    """The packages of a group, with everything that they depend on."""

    platform: str = ""
    """The distribution, its major version and the architecture."""
    packages: tuple[Package, ...] = ()
    principal: tuple[str, ...] = ()
    """The packages that must not be older on a Standby."""
    used: tuple[str, ...] = ()
    """The packages that the group is known to use."""
    wanted: tuple[str, ...] = ()
    """The packages that it may use. The remaining ones are installed only to satisfy a dependency."""
    unrelated: tuple[str, ...] = ()
    """The other packages that an administrator has installed."""
    answers: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    """The debconf selections of each package."""
    cron_files: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    active_services: tuple[str, ...] = ()
    enabled_units: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Database:
    """What a new PostgreSQL cluster takes from that of the source."""

    settings: Mapping[str, str]
    initdb: str = ""
    """The program that creates the cluster, if it is a plain data directory."""
    user: str = "postgres"


@dataclass(frozen=True, slots=True)
class Blueprint:
    """Everything that a Standby compares itself with."""

    needs: Needs
    software: Software = Software()
    accounts: tuple[Account, ...] = ()
    taken_ids: tuple[int, ...] = ()
    """All user and group IDs of the source, which a later group may need."""
    entries: tuple[Entry, ...] = ()
    mirrored: tuple[str, ...] = ()
    """The configuration directories in which an additional file changes the service."""
    programs: tuple[str, ...] = ()
    """The real paths that name unpackaged software, in which an installer's additional file is a leftover."""
    optional: tuple[str, ...] = ()
    """Other software that the group may use, and directories of data. A node that has one keeps its own version."""
    alternatives: Mapping[str, str] = field(default_factory=dict)
    settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The comparison's facts about the machine, such as its locales, by key."""
    databases: Mapping[str, Database] = field(default_factory=dict)
    managed_paths: tuple[str, ...] = ()
    """The paths that existing groups replicate."""
    managed_units: tuple[str, ...] = ()
    busy_nodes: tuple[str, ...] = ()
    """The nodes that run a group."""
    images: Mapping[str, str] = field(default_factory=dict)
    """The ID of each Docker image."""
    image_contents: Mapping[str, str] = field(default_factory=dict)
    """The digest of each image's content, because a copy of it may get another ID."""
    copies: str = ""
    """The directory below which the source has the entries' content, if they are not its own files."""

    user_lookup: tuple[str, ...] = ()
    """The settings with which the source asks a directory service, if the group needs that service."""
    serves_directory: bool = False
    """Whether only the node that runs the group can ask it."""

    def encode(self) -> bytes:
        head = dataclass_json.encode(replace(self, entries=()))
        return zlib.compress(head + b"\n" + json.dumps(self.entries).encode(), 1)

    @staticmethod
    def decode(data: bytes) -> Blueprint:
        head, _, entries = zlib.decompress(data).partition(b"\n")
        blueprint: Blueprint = dataclass_json.decode(Blueprint, head)
        return replace(blueprint, entries=tuple(Entry(*row[: len(Entry._fields)]) for row in json.loads(entries)))


def list_names(names: Iterable[str], limit: int = 12) -> str:
    """Return the first of some names for a plan, and the number of the others."""
    unique = [name.encode(errors="replace").decode() for name in dict.fromkeys(names)]
    text, rest = ", ".join(unique[:limit]), len(unique) - limit
    return msg("preparation.and_more", "{names} and {count} more", names=text, count=rest) if rest > 0 else text


def describe_paths(sentence: Callable[[str], str], paths: Iterable[str], limit: int = 25) -> str:
    """Return a sentence of a plan about some paths. If they would fill more than two lines, each gets its own."""
    unique = list(dict.fromkeys(paths))
    if len(names := list_names(unique, limit)) <= _MAX_INLINE_CHARS or len(unique) == 1:
        return sentence(names)
    # The paths are one plain text, because all steps of a plan share a limited space for their translation codes.
    lines, rest = "".join(f"\n    {list_names([path])}" for path in unique[:limit]), ""
    if len(unique) > limit:
        rest = concat("\n    ", msg("preparation.and_more_paths", "and {count} more", count=len(unique) - limit))
    subject = msg("preparation.these_paths", "these {count} paths", count=len(unique))
    return concat(sentence(subject), ":", lines, rest)
