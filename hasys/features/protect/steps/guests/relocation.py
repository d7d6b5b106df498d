"""Move a guest's files into its own directory and back, and return a guest to libvirt. Every step can be repeated.

A file first gets its new name as a hard link or a complete copy. The definition then changes in one step, and only
after that is the old name removed. Whenever this is interrupted, the definition thus refers to the current files.
"""

import errno
import filecmp
import os
import time
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

from hasys.directories.storage.standby_read_only_mount import is_write_protected
from hasys.features.protect.steps.guests import libvirt
from hasys.features.protect.steps.guests.obstacles import list_files
from hasys.features.protect.steps.services.handback import wait_for_release
from hasys.features.protect.steps.services.handback_outcome import Outcome
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.guests import MODULE, FileMove, GuestMove
from hasys.modules.builtin import builtin_modules
from hasys.util import commands
from hasys.util.files import replace_file, sync_directory


def stage(request: GuestMove, node: str) -> None:
    """Do what needs no outage: create the directories, and copy the files that the guest only reads."""
    for directory in filter(None, (request.folder, request.tpm_directory)):
        for path in (*reversed(Path(directory).parents), Path(directory)):
            if not path.exists():
                path.mkdir()
                path.chmod(0o711)  # As in libvirt's own directories, QEMU may pass but nobody may list the files.
                sync_directory(path.parent)
    for move in request.files if node == request.source else ():
        if move.is_copy:
            _copy(Path(move.source), Path(move.target))


def move_in(request: GuestMove, node: str) -> None:
    """Move the files of a guest that has been shut down, and save its definition beside them."""
    if node != request.source:
        return
    definition = libvirt.read_definition(request.name)
    moves = [(Path(move.source), Path(move.target)) for move in request.files if not move.is_copy]
    _require_unchanged(request, is_same=libvirt.matches(definition, request.edits))
    for source, target in moves:
        _link_or_copy(source, target)
    _require_unchanged(request)  # A guest that was started during a long copy has changed the original.
    for edit in request.edits:
        libvirt.replace_element(definition, edit.path, edit.after)
    libvirt.define(definition)
    file = _definition_file(request.name, request.folder)
    if file.exists():  # The user's own export may be outdated, but may also be all that is left of a setting.
        file.rename(file.with_name(f"{file.name}.{time.strftime('%Y%m%d-%H%M%S')}"))
    replace_file(file, f"{libvirt.dump_definition(request.name)}\n".encode())
    _remove_duplicates(moves)


def _require_unchanged(request: GuestMove, *, is_same: bool = True) -> None:
    if not is_same or libvirt.is_active(request.name):
        raise Refused(
            msg(
                "guest.changed",
                "guest {guest} is still running, or its definition has changed since the proposal; run this command "
                "again",
                guest=request.name,
            )
        )


def move_back(request: GuestMove, node: str) -> None:
    """Undo :func:`stage` and :func:`move_in`. Where that is unsafe, the guest stays in its directory, and works."""
    for directory in filter(None, (request.folder, request.tpm_directory)):
        wait_for_release(directory, node, partial(is_write_protected, directory))
    if node != request.source:
        if _definition_file(request.name, request.folder).exists():  # The guest has failed over to this node.
            _define_from_file(request.name, request.folder)
        return
    definition = libvirt.read_definition(request.name)
    if not libvirt.matches(definition, request.edits) and not _list_unused(request):
        moves = [(Path(move.target), Path(move.source)) for move in request.files if not move.is_copy]
        if libvirt.is_active(request.name) or any(
            os.path.lexists(old) and not _is_same(new, old) for new, old in moves
        ):
            return
        _definition_file(request.name, request.folder).unlink(missing_ok=True)
        for new, old in moves:
            _link_or_copy(new, old)
        for edit in request.edits:
            libvirt.replace_element(definition, edit.path, edit.before)
        libvirt.define(definition)
    for move in request.files:
        _temporary(Path(move.target)).unlink(missing_ok=True)
    _remove_duplicates((Path(move.target), Path(move.source)) for move in _list_unused(request))
    with suppress(OSError):  # It has other files.
        os.rmdir(request.folder)


def _list_unused(request: GuestMove) -> list[FileMove]:
    """Return the files whose new name the guest's definition does not use."""
    used = {file.location for file in list_files(libvirt.read_definition(request.name))}
    return [move for move in request.files if move.target not in used]


def hand_back(name: str, folder: str, outcome: Outcome, *, enable: bool) -> None:
    """Let libvirt run a guest whose group was deleted. Its files stay in their directory."""
    if (file := _definition_file(name, folder)).exists():  # The definition that libvirt has may lack a disk.
        outcome.warnings += _define_from_file(name, folder)
        with outcome.cleaning(name):
            file.unlink()  # It would undo later edits at the next protection.
    with outcome.required():
        if name not in libvirt.list_guests():
            libvirt.virsh("start", "--force-boot", "--domain", name)
    if enable:
        with outcome.warning(partial(_describe_no_autostart, name, outcome.node)):
            libvirt.virsh("autostart", "--domain", name)


def _describe_no_autostart(name: str, node: str, error: str) -> str:
    return msg(
        "guest.autostart_failed",
        "{guest} will not start when {node} boots ({error}); correct that, and run 'virsh autostart {guest}'",
        guest=shell_word(name), node=node, error=error,
    )  # fmt: skip


def _define_from_file(name: str, folder: str) -> list[str]:
    """Hand the definition over to libvirt, with any edit that was made while the guest was stopped."""
    scripts, file = builtin_modules()[MODULE].files, _definition_file(name, folder)
    text = "".join(scripts[f"scripts/{part}.sh"] for part in ("common", "host-state", "edits"))
    command = ("sh", "-c", f'{text}save_edits; rm -f "$last_defined"', "edits", name, folder)
    warnings = commands.run(command, timeout=libvirt.TIMEOUT_SECONDS).stdout.splitlines()
    libvirt.virsh("define", str(file))
    return warnings


def _definition_file(name: str, folder: str) -> Path:
    return Path(folder, f"{name}.xml")


def _is_same(first: Path, second: Path) -> bool:
    with suppress(FileNotFoundError):
        filecmp.clear_cache()
        return first.samefile(second) or filecmp.cmp(first, second, shallow=False)
    return False


def _remove_duplicates(pairs: Iterable[tuple[Path, Path]]) -> None:
    """Remove the first file of each pair, if the second one has the same content."""
    for duplicate, kept in pairs:
        if _is_same(duplicate, kept):
            duplicate.unlink()
            sync_directory(duplicate.parent)


def _link_or_copy(source: Path, target: Path) -> None:
    try:
        if not _is_same(source, target):
            os.link(source, target)
    except OSError as error:
        if error.errno not in (errno.EXDEV, errno.EPERM, errno.EOPNOTSUPP):
            raise
        _copy(source, target)
    _sync(target)
    sync_directory(target.parent)


def _sync(path: Path) -> None:
    with path.open("rb") as file:
        os.fsync(file.fileno())


def _copy(source: Path, target: Path) -> None:
    """Copy a file with its holes and its owner. The name appears only when the copy is complete."""
    if os.path.lexists(target):
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(target))
    temporary = _temporary(target)
    try:
        options = ("--preserve=mode,ownership,timestamps", "--reflink=auto", "--no-target-directory", "--")
        commands.run(("cp", *options, source, temporary), timeout=commands.UNTIL_STALLED)
        _sync(temporary)
        temporary.rename(target)
    finally:
        temporary.unlink(missing_ok=True)
    sync_directory(target.parent)


def _temporary(target: Path) -> Path:
    return target.with_name(f".{target.name}.hasys-new")
