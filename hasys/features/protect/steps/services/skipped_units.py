"""Keep the directories of the units that the user has skipped out of a proposal. Each node runs such a unit itself."""

import os
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from hasys.features.protect.steps.services.generated import offers
from hasys.features.protect.steps.services.packages import PackageDatabase
from hasys.features.protect.steps.services.path_selection import PathSelection, is_within
from hasys.features.protect.steps.services.service_paths import RunningService, examine_service
from hasys.model.coded_messages import msg
from hasys.node.programs import show_unit

_STATE_PARENTS = ("/var/lib", "/var/spool", "/var/opt")


def examine(units: Collection[str], packages: PackageDatabase) -> list[RunningService]:
    """Examine those of the units that exist, whether or not they run."""
    offered = offers.list_offers() if units else {}
    statuses = (offered[unit].status if unit in offered else show_unit(unit) for unit in sorted(units))
    return [examine_service(status, packages) for status in statuses if status["LoadState"] != "not-found"]


def find_private_directories(
    skipped: Sequence[RunningService], kept: Sequence[RunningService], added: Collection[str]
) -> dict[str, str]:
    """Return the unit of each state directory that only a skipped unit uses.

    A directory that may be shared, such as a web root, is not among them, because the application could lose data.
    """
    used = [*added, *(path for service in kept for path in _list_used_paths(service))]
    selected = [path for service in kept for path in service.selection.directories]
    uids, private = {uid for service in kept for uid in service.facts.uids}, {}
    for service in skipped:
        for path in service.selection.data_directories:
            with suppress(OSError):
                owner = os.stat(path).st_uid
                is_own = is_within(path, _STATE_PARENTS) and owner in service.facts.uids
                if is_own and not _overlaps(path, used) and not (owner in uids and _overlaps(path, selected)):
                    private[path] = service.status["Id"]
    return private


def describe_directories(
    skipped: Sequence[RunningService], kept: Sequence[RunningService], added: Collection[str], selection: PathSelection
) -> Iterator[str]:
    """Yield a warning for each directory of a skipped unit that the application also names."""
    for path, unit in sorted(find_private_directories(skipped, kept, added).items()):
        if any(_overlaps(path, service.selection.directories) for service in kept):
            yield msg(
                "protect.skipped_directory_left",
                t"{path} is left out, because it belongs to {unit}; add it with --path if the application needs it",
            )
    for service in skipped:
        for path in sorted(service.selection.data_directories):
            if is_within(path, selection.directories) and not is_within(path, selection.excluded):
                yield msg(
                    "protect.skipped_directory_shared",
                    "{unit} also uses {path}, which is replicated and thus read-only on a Standby; use --skip for any "
                    "part that only this unit needs",
                    unit=service.status["Id"],
                    path=path,
                )


def _list_used_paths(service: RunningService) -> Iterator[str]:
    facts = service.facts
    yield from (path for path in (*facts.written_files, *facts.working_directories, *facts.executables) if path != "/")
    for name in service.status.get_list("StateDirectory"):
        yield os.path.realpath(f"/var/lib/{name.partition(':')[0]}")


def _overlaps(directory: str, paths: Collection[str]) -> bool:
    return is_within(directory, paths) or any(is_within(path, (directory,)) for path in paths)
