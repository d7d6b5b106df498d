"""Find the data of a running application in places that neither its units nor its configuration name."""

import os
import pwd
import stat
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass

from hasys.comparison import owner_search
from hasys.comparison.data_paths import DataScope, is_backup, list_foreign_spools
from hasys.comparison.machine import is_below
from hasys.comparison.processes import list_unit_cgroups
from hasys.comparison.write_watch import WriteWatch
from hasys.features.protect.steps.services.generated.offers import list_offers
from hasys.features.protect.steps.services.path_selection import PathSelection
from hasys.features.protect.steps.services.service_paths import RunningService
from hasys.model.coded_messages import msg

WATCH_SECONDS = 2.0
MAX_DIRECTORIES = 8
"""The number of directories that are added to a proposal. The rest are reported."""
_APPLICATION = "application"


@dataclass(frozen=True, slots=True)
class FoundData:
    """The data that a proposal does not cover yet."""

    directories: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    """The written files whose directory cannot be replicated."""
    uncertain: tuple[str, ...] = ()
    """The directories that only the user should add."""


def add_found_data(
    selection: PathSelection,
    services: Sequence[RunningService],
    replicated: Collection[str],
    skipped: Collection[str],
    siblings: Collection[str],
    *,
    only_reports: bool = False,
) -> list[str]:
    """Add the data that the selection lacks, and return a message for each directory on which the user must decide.

    ``siblings`` are further units of the application, which may run as the same users.
    """
    # PostgreSQL replicates its own files, and nginx alone writes nowhere that its configuration does not name.
    writers = [service for service in services if not {"postgres", "postmaster"} & set(service.facts.names)]
    if all(set(service.facts.names) <= {"nginx"} for service in writers):
        return []
    # The files of a user who runs another program without a unit may be those of that program.
    units = {service.status["Id"] for service in services}
    others = (offer for unit, offer in list_offers().items() if unit not in units and offer.is_service)
    shared = {offer.program.uid for offer in others if offer.program}
    found = find_data(
        [*siblings, *(service.status["Id"] for service in writers)],
        {uid for service in writers for uid in service.facts.uids} - shared,
        (*selection.directories, *selection.files, *replicated),
        skipped,
    )
    if only_reports:
        found = FoundData(files=found.files, uncertain=(*found.directories, *found.uncertain))
    selection.data_directories.update(found.directories)
    selection.unreplicated.update(found.files)
    selection.simplify(skipped)
    return [
        msg(
            "protect.possible_data",
            t"{path} may hold data of the application; replicate it with --path, or ignore it with --skip",
        )
        for path in found.uncertain
    ]


def find_data(
    units: Collection[str],
    uids: Collection[int],
    covered: Collection[str],
    skipped: Collection[str] = (),
) -> FoundData:
    """Watch the units briefly, and search for the files of their users."""
    cgroups = [path for unit in units for path in list_unit_cgroups(unit)]
    scope = DataScope(covered, (*map(os.path.realpath, skipped), *list_foreign_spools(units)))
    with closing(WriteWatch()) as watch:
        watch.watch({_APPLICATION: cgroups}, covered)
        deadline = time.monotonic() + WATCH_SECONDS
        roots = set(find_owned_directories(scope, owner_search.select_exclusive_users(uids, cgroups)))
        time.sleep(max(0.0, deadline - time.monotonic()))
    files = set[str]()
    examples = (owner_search.find_example(scope, path) for path in watch.take()[0].get(_APPLICATION, ()))
    for file, info in filter(None, examples):
        if not is_backup(file):
            root = scope.find_root(file, info)
            (files if root == file else roots).add(root)
    outermost = sorted(path for path in roots if not is_below(path, *roots - {path}))
    certain = [path for path in outermost if not is_below(path, "/etc", "/root")][:MAX_DIRECTORIES]
    uncertain = [path for path in outermost if path not in certain]
    return FoundData(tuple(certain), tuple(sorted(filter(str.isprintable, files))), tuple(uncertain))


def find_owned_directories(scope: DataScope, users: Collection[pwd.struct_passwd]) -> Iterator[str]:
    """Yield the directories in which these users have data, or which were created for them and are still empty."""
    people = {user.pw_uid: user.pw_dir for user in users if owner_search.has_shell(user)}
    seen = set[str]()
    for path, info in owner_search.search(scope, {user.pw_uid for user in users}):
        is_directory = stat.S_ISDIR(info.st_mode)
        file = f"{path}/file" if is_directory else path
        if is_backup(file) or (info.st_uid in people and is_below(path, people[info.st_uid])):
            continue
        # Packages create directories in /var for features that are never used.
        if is_directory and (is_below(path, "/var") or not _is_empty(scope.root + path)):
            continue
        if (directory := os.path.dirname(file)) not in seen:
            seen.add(directory)
            if (root := scope.find_root(file, info)) != file:
                yield root


def _is_empty(directory: str) -> bool:
    with suppress(OSError), os.scandir(directory) as entries:
        return next(entries, None) is None
    return False
