"""Find the packaged applications that a web server runs, and the packages that extend an application."""

import os
import re
from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from pathlib import Path

from hasys.features.protect.steps.services.packages import Dpkg, PackageDatabase
from hasys.features.protect.steps.services.path_selection import (
    PathSelection,
    entry_below,
    find_paths,
    is_within,
    walk_top,
)
from hasys.model.protected_paths import check_replicable_path
from hasys.node.programs import query

MAX_UNPACKAGED_PATHS = 50

_PARENTS = ("/usr/share/webapps", "/usr/share", "/var/lib", "/etc")
_SERVING_SETTING = re.compile(
    r"(^|[\s{;<])(root|(?>\w*?alias)\w*|alias\.url|(server\.)?document-?root|directory|include\w*"
    r"|passenger_?app_?root|docbase|script_filename|chdir|wsgi-file)[\s=]",
    re.IGNORECASE,
)
_PLATFORM = re.compile(
    r"doc|man|misc|dict|fonts.*|icons|java.*|nodejs|php.*\d|php|perl.*|python.*|ruby.*|ssl|pki|ca-certificates"
    r"|crypto-policies|letsencrypt|dbconfig-common|zoneinfo|locale|dns|GeoIP"
)
"""The directories that serve many applications."""


def find_hosted_applications(
    selection: PathSelection, used: Iterable[str], packages: PackageDatabase
) -> dict[str, set[str]]:
    """Return the name and the packages of each packaged directory that a service serves, includes or runs.

    The packages of plugins and themes are among them, because they have files in the same directory.
    """
    paths = {path for _, line in selection.settings if _SERVING_SETTING.search(line) for path in find_paths(line)}
    paths |= {location.rpartition(":")[0] for location, _ in selection.settings}
    paths |= {target for link, target in selection.links.items() if is_within(link, ("/var/www", "/srv"))}
    paths |= {path for path in used if is_within(path, ("/usr/share",))}
    found: dict[str, set[str]] = {}
    for entry in {entry_below(name, _PARENTS) for path in paths for name in (path, os.path.realpath(path))}:
        name = os.path.basename(entry)
        is_candidate = os.path.isdir(entry) and not _PLATFORM.fullmatch(name) and not check_replicable_path(entry)
        if (
            is_candidate
            and not is_within(entry, selection.directories)
            and (owners := packages.owners([entry, f"/usr/share/{name}"]))
        ):
            found.setdefault(name, set()).update(owners)
    return found


def find_unpackaged_paths(directory: str, packaged: Collection[str]) -> Iterator[str]:
    """Yield what the administrator has added to the directory of a package, such as a plugin."""
    entries = (entry for entry in walk_top(Path(directory)) if not entry.is_symlink() and entry.name != "__pycache__")
    added = (entry.path for entry in entries if entry.path not in packaged and os.path.dirname(entry.path) in packaged)
    return islice(added, MAX_UNPACKAGED_PATHS)


def find_extensions(own: Collection[str], packages: PackageDatabase) -> set[str]:
    """Return the installed packages that an application may load on demand, such as its modules and drivers."""
    if isinstance(packages, Dpkg):
        fields = "${db:Status-Status}\t${Package}\t${source:Package}\t${Depends}\t${Recommends}\n"
        table = query("dpkg-query", "--show", f"--showformat={fields}")
    else:
        table = query(
            "rpm", "--query", "--all", "--queryformat=installed\t%{NAME}\t%{SOURCERPM}\t[%{REQUIRENAME},]\t\n"
        )
    return select_extensions(own, table)


def select_extensions(own: Collection[str], table: str) -> set[str]:
    """Select from lines that have a package's state, name, source, dependencies and recommendations."""
    rows = [line.split("\t")[1:] for line in table.splitlines() if line.startswith("installed\t")]
    sources = {source for name, source, *_ in rows if name in own}
    stems = {name.partition("-")[0] for name in own}
    found = set()
    for name, source, depends, recommends in rows:
        if source in sources or (stems & set(name.split("-")) and not _parse_names(depends).isdisjoint(own)):
            found.add(name)
        if name in own:  # The package manager would choose the first alternative, not the one that is in use.
            found |= _parse_names(",".join((recommends, *(item for item in depends.split(",") if "|" in item))))
    return {name for name, *_ in rows if name in found and name not in own and not name.endswith(("-doc", "-dev"))}


def _parse_names(relations: str) -> set[str]:
    return set(re.findall(r"(?:^|[,|])\s*([\w.+-]+)", relations))
