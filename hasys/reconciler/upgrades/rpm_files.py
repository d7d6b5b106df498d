"""Keep the RPM files of a group's upgrades, and choose among the copies of them on a Standby.

Unlike a Debian package, an installed RPM package cannot be turned back into its signed file, and dnf deletes what it
has downloaded. The files need no index, because each has its own digests, and rpm records that of the header.
"""

import fcntl
import os
import shutil
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.comparison.group_records import RECORDS_FILE, GroupRecords
from hasys.config.state.quarantine import has_space
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.package_versions import compare_versions
from hasys.resources.systemd_unit.upgrades import packages
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.util import commands
from hasys.util.files import ensure_private_directory, replacing
from hasys.v1 import objects_pb2 as pb

MAX_ADDED_BYTES = 256 << 20
"""The largest installation from local files that is kept although no group is known to use it."""
_DIRECTORY = "rpm-files"
_DNF_CACHE = Path("/var/cache/dnf")
_FICLONE = 0x40049409
_TIMEOUT_SECONDS = 20.0
_FORMAT = (
    r"%{NAME}\t%{EPOCHNUM}:%{VERSION}-%{RELEASE}\t%{NVRA}.rpm\t%{SHA1HEADER}%{SHA256HEADER}\t%{LONGSIZE}\n"
    r"[%{REQUIRENEVRS}\t]\n[%{PROVIDENAME}\t][%{FILENAMES}\t]\n\f"
)


@dataclass(frozen=True, slots=True)
class Header:
    """What an RPM file or an installed package says about itself."""

    name: str
    version: str
    file_name: str
    """The name under which hasys keeps the file."""
    digest: str
    installed_size: int
    requires: frozenset[str]
    requires_exactly: frozenset[str]
    provides: frozenset[str]


class KeptFiles:
    """The files that this node keeps for one group."""

    def __init__(self, data_dir: Path, group: pb.Group) -> None:
        self._data_dir, self._uid = data_dir, group.metadata.uid
        self._directory = data_dir / _DIRECTORY / group.metadata.name

    def keep(self, files: Mapping[str, str], own: Collection[str]) -> None:
        """Keep what the group needs of the files that dnf is about to install. Raises ``HasysError`` and ``OSError``.

        ``files`` has the path for each package, and ``own`` names the group's packages. The former versions stay for
        now, because the transaction may fail.
        """
        incoming, kept = _read_files(files.values()), _read_directory(self._directory)
        names = {*self._list_used(own), *_list_additions(incoming, files), *(header.name for header in kept)}
        related = _select_related([*incoming, *kept], names)
        # rpm has already checked that its transaction fits, and must still find that space.
        reserved = sum(header.installed_size for header in incoming)
        for header in (header for header in related if header in incoming):
            for directory in (self._directory.parent, self._directory):
                ensure_private_directory(directory)
            source = Path(files[header.name]).resolve()
            # Only dnf's downloads are linked, because the owner of any other file may overwrite it.
            _store(source, self._directory / header.file_name, reserved, may_link=source.is_relative_to(_DNF_CACHE))

    def prune(self) -> None:
        """Remove all but the installed versions. Raises ``OSError``."""
        if self._directory.exists():
            needed = {header.file_name for header in self._list_installed()}
            for name in set(os.listdir(self._directory)) - needed:
                (self._directory / name).unlink()

    def provide(self, directory: Path) -> list[Path]:
        """Put the intact files of the installed versions into a directory. Raises ``HasysError`` and ``OSError``."""
        names = [header.file_name for header in self._list_installed() if _is_intact(self._directory, header)]
        for name in names:
            _store(self._directory / name, directory / name, 0, may_link=True)
        return [directory / name for name in names]

    def _list_installed(self) -> list[Header]:
        kept = _read_directory(self._directory)
        installed = _query("--", *(header.name for header in kept)) if kept else []
        digests = {header.digest for header in installed}
        return [header for header in kept if header.digest in digests]

    def _list_used(self, own: Collection[str]) -> set[str]:
        """A Standby also asks for the other packages that the comparison demands, such as an interpreter."""
        keys = GroupRecords(self._data_dir / RECORDS_FILE).get(self._uid).keys
        return {*own, *(key.removeprefix("package:") for key in keys if key.startswith("package:"))}


def prune(data_dir: Path, scopes: Collection[Scope]) -> None:
    """Remove the files that no group needs. The next call repeats a failure."""
    with suppress(HasysError, OSError):
        for name in set(os.listdir(data_dir / _DIRECTORY)) - {scope.name for scope in scopes}:
            shutil.rmtree(data_dir / _DIRECTORY / name, ignore_errors=True)
        for scope in scopes:
            KeptFiles(data_dir, scope.group).prune()


def find_copies(versions: Mapping[str, str], directory: Path) -> tuple[set[str], list[list[str]]]:
    """Return the packages of which a copy has these versions, and the lists of files to try for them, in order.

    dnf installs every file that it is given, so the first list upgrades no other package. Raises ``OSError``.
    """
    headers = [item for item in _read_directory(directory) if versions.get(item.name, item.version) == item.version]
    headers = [header for header in _select_related(headers, versions) if _is_intact(directory, header)]
    if not (found := {header.name for header in headers} & versions.keys()):
        return found, []
    installed = packages.read_installed({header.name for header in headers} - found)
    least = [header for header in headers if header.name not in installed]
    newer = [
        header
        for header in headers
        if header.name in installed and compare_versions(header.version, installed[header.name].version) > 0
    ]
    choices = [least, [*least, *newer]] if newer else [least]
    return found, [[str(directory / header.file_name) for header in choice] for choice in choices]


def _list_additions(incoming: Collection[Header], files: Mapping[str, str]) -> list[str]:
    """Return the new packages that dnf has not downloaded. The next release of an unpackaged program may need them."""
    local = [header for header in incoming if not Path(files[header.name]).resolve().is_relative_to(_DNF_CACHE)]
    installed = packages.read_installed({header.name for header in local})
    new = [header for header in local if header.name not in installed]
    return [header.name for header in new] if sum(header.installed_size for header in new) <= MAX_ADDED_BYTES else []


def _select_related(headers: Collection[Header], names: Collection[str]) -> list[Header]:
    """Return these packages, and then those that they need or that need exactly their version, such as a plugin."""
    selected: list[Header] = []
    added = [header for header in headers if header.name in names]
    while added:
        selected += added
        requires = {name for header in added for name in header.requires}
        provides = {name for header in added for name in header.provides}
        added = [
            header
            for header in headers
            if header not in selected and (header.provides & requires or header.requires_exactly & provides)
        ]
    return selected


def _store(source: Path, target: Path, reserved: int, *, may_link: bool) -> None:
    """A link or a reflink takes no further space."""
    if target.exists() and target.samefile(source):
        return
    if may_link:
        target.unlink(missing_ok=True)
        with suppress(OSError):
            os.link(source, target)
            return
    with source.open("rb") as original, replacing(target) as copy:
        with suppress(OSError):
            fcntl.ioctl(copy, _FICLONE, original.fileno())
            return
        if not has_space(target.parent, source.stat().st_size + reserved):
            raise Refused(msg("upgrades.no_space_for_file", "{path} has too little free space", path=target.parent))
        shutil.copyfileobj(original, copy)


def _is_intact(directory: Path, header: Header) -> bool:
    """The signature is left to dnf, which knows whether the administrator demands one."""
    argv = ("rpm", "--checksig", "--nosignature", "--", directory / header.file_name)
    return not commands.run(argv, timeout=commands.UNTIL_STALLED, check=False).status


def _read_directory(directory: Path) -> list[Header]:
    files = {file.name: file for file in sorted(directory.glob("*.rpm"))}
    return [header for header in _read_files(files.values()) if header.file_name in files]


def _read_files(files: Collection[str | Path]) -> list[Header]:
    """A damaged file is left out. Without ``--nomanifest``, rpm would take it for a list of other files."""
    return _query("--package", "--nomanifest", "--", *files) if files else []


def _query(*selection: str | Path) -> list[Header]:
    argv = ("rpm", "--query", "--nosignature", f"--queryformat={_FORMAT}", *selection)
    headers = []
    for record in commands.run(argv, timeout=_TIMEOUT_SECONDS, check=False).stdout.split("\f")[:-1]:
        # Earlier lines name a package that is not installed.
        head, relations, provides = ([*filter(None, line.split("\t"))] for line in record.split("\n")[-4:-1])
        name, version, file_name, digest, size = head
        # The operators and versions of a relation such as "(a >= 1 or b)" match nothing, so they can stay.
        words = [[_strip_brackets(word) for word in relation.split()] for relation in relations]
        requires = frozenset(word for relation in words for word in relation)
        exact = frozenset(relation[0] for relation in words if "=" in relation)
        headers.append(
            Header(name, version.removeprefix("0:"), file_name, digest, int(size), requires, exact, frozenset(provides))
        )
    return headers


def _strip_brackets(word: str) -> str:
    """Remove the brackets of a rich dependency, but not those of a name such as ``perl(strict)``."""
    word = word.lstrip("(")
    return word[: len(word) - max(word.count(")") - word.count("("), 0)]
