"""Keep the large parts of a kit up to date: copies of files, package archives and Docker images.

Each is written only when its original has changed, so that restic does not read it again.
"""

import os
import shutil
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.comparison.packages import hash_file
from hasys.config.state.quarantine import NoSpace, has_space
from hasys.features.backups.steps.kit.layout import image_name
from hasys.features.backups.steps.kit.package_files import is_changed_after
from hasys.features.protect.steps.preparation import images
from hasys.features.protect.steps.preparation.apt import archive_name
from hasys.features.protect.steps.preparation.blueprint import FILE, Entry, Package, list_names
from hasys.features.protect.steps.preparation.entries import MAX_HASHED_BYTES
from hasys.features.protect.steps.preparation.repackaging import provide_archives
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import dataclass_json
from hasys.util.files import read_or_empty, replace_file, replacing

_BATCH = 40
"""The number of archives whose work is lost if the backup is interrupted."""
_DEVIATIONS = "deviations.json"
"""The missing and edited files that each archive was rebuilt with."""


def describe_omission(name: object, reason: object) -> str:
    return msg("kit.omitted", t"the backup lacks {name}: {reason}")


def _no_space(directory: Path) -> str:
    return msg("kit.no_space", "{path} has too little free space", path=directory)


def update_files(directory: Path, entries: Iterable[Entry]) -> Iterator[str]:
    """Make ``directory`` hold the content of these entries under their paths, and yield the omissions."""
    wanted = {f"{directory}{entry.path}": entry for entry in entries if entry.type == FILE}
    _remove_others(directory, wanted)
    failures: dict[str, list[str]] = {}
    for copy, entry in wanted.items():
        if _is_current(copy, entry):
            continue
        try:
            Path(copy).unlink(missing_ok=True)
            if has_space(directory, entry.size):
                _copy(entry, Path(copy))
            else:
                failures.setdefault(_no_space(directory), []).append(entry.root or entry.path)
        except FileNotFoundError:  # It was deleted since the survey.
            continue
        except OSError as error:
            failures.setdefault(error.strerror or str(error), []).append(entry.path)
    yield from (describe_omission(list_names(paths, 5), reason) for reason, paths in failures.items())


def _is_current(copy: str, entry: Entry) -> bool:
    """Small copies are not synced, so after a power loss only their content shows that they are whole."""
    if not os.path.isfile(copy) or (info := os.stat(copy)).st_size != entry.size:
        return False
    if entry.size > MAX_HASHED_BYTES:
        return info.st_mtime_ns == entry.modified_ns and not is_changed_after(entry.path, info.st_ctime)
    return not entry.size or hash_file(copy, "sha256") == entry.content


def _copy(entry: Entry, copy: Path) -> None:
    """A user may have replaced the file with a link to a secret, which a restore would then give to that user."""
    copy.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with open(os.open(entry.path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as source:
        is_regular = stat.S_ISREG(os.fstat(source.fileno()).st_mode)
        if not is_regular or os.readlink(f"/proc/self/fd/{source.fileno()}") != entry.path:
            raise OSError(msg("preparation.path_changed", t"{entry.path!r} has changed during the copy"))
        with replacing(copy, durable=entry.size > MAX_HASHED_BYTES) as target:
            if entry.size:  # The entry of a log has no size, and is created empty.
                shutil.copyfileobj(source, target)
    os.utime(copy, ns=(entry.modified_ns, entry.modified_ns))


def update_packages(
    directory: Path, packages: Collection[Package], deviations: Mapping[str, Sequence[str]]
) -> Iterator[str]:
    """Make ``directory`` hold the archives of these Debian packages, and yield the omissions."""
    record = directory / _DEVIATIONS
    built: Mapping[str, tuple[str, ...]] = {}
    with suppress(dataclass_json.DecodeError):  # Without the record, every archive is made again.
        built = dataclass_json.decode(Mapping[str, tuple[str, ...]], read_or_empty(record))
    # An archive that was rebuilt from damaged files must not outlast their repair.
    sound = (p for p in packages if p.name in built and set(built[p.name]) <= set(deviations.get(p.name, ())))
    _remove_others(directory, {str(record), *(str(directory / archive_name(item)) for item in sound)})
    missing = [item.name for item in packages if not (directory / archive_name(item)).exists()]
    if not missing:
        return
    replace_file(record, dataclass_json.encode({**built, **{name: deviations.get(name, ()) for name in missing}}))
    (scratch := directory / "new").mkdir()
    try:
        while missing:
            for archive in provide_archives(missing[:_BATCH], scratch):
                _keep(archive, directory / archive.name)
            del missing[:_BATCH]
    except (NoSpace, OSError) as error:
        yield describe_omission(list_names(missing, 5), _no_space(directory) if isinstance(error, NoSpace) else error)
    finally:
        shutil.rmtree(scratch)


def update_images(directory: Path, ids: Mapping[str, str]) -> Iterator[str]:
    """Make ``directory`` hold the archives of these Docker images, and yield the omissions."""
    archives = {name: directory / image_name(name, image_id) for name, image_id in ids.items()}
    _remove_others(directory, set(map(str, archives.values())))
    for name, archive in archives.items():
        try:
            if not archive.exists():
                images.export(name, directory / "new")
                _keep(directory / "new", archive)
        except (Refused, OSError) as error:
            yield describe_omission(name, error)


def _keep(file: Path, target: Path) -> None:
    """Every later backup trusts an archive by its name."""
    with file.open("rb") as content:
        os.fsync(content.fileno())
    file.rename(target)


def _remove_others(directory: Path, kept: Collection[str]) -> None:
    for parent, _, names in os.walk(directory, topdown=False):
        for path in (f"{parent}/{name}" for name in names):
            if path not in kept:
                os.unlink(path)
        with suppress(OSError):  # It is not empty.
            os.rmdir(parent)
    directory.mkdir(mode=0o700, exist_ok=True)
