"""Check that a shared disk is empty, and create a file system on it."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.linux.disks import device as devices
from hasys.linux.disks.stable_names import EMPTY_PREFIX_BYTES, stable_name
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.new_services.setup_commands import run_command


def check_disk_empty_and_unused(path: str) -> str:
    """Check that a disk is empty and unused, and return a name that is the same on every node.

    Raises :class:`Refused`.
    """
    number = devices.number_of(path)
    if not number:
        raise Refused(msg("new_service.not_block_device", t"--disk {path} is not a block device (lsblk lists them)"))
    try:
        is_used = devices.is_in_use(number)
        with open(path, "rb") as disk:
            has_data = any(disk.read(EMPTY_PREFIX_BYTES))
    except OSError as e:
        raise Refused(f"--disk {path}: {e.strerror}") from None
    if is_used:
        raise Refused(
            msg(
                "new_service.disk_in_use",
                t"--disk {path} is in use on this machine (lsblk {path}); specify an empty disk",
            )
        )
    signatures = run_command("wipefs", "--no-act", "--parsable", path)
    if has_data or signatures:
        kinds = sorted({line.split(",")[-1] for line in signatures.splitlines() if not line.startswith("#")})
        contents = ", ".join(kinds) or msg("new_service.unrecognized_data", "data")
        raise Refused(
            msg(
                "new_service.disk_not_empty",
                t"--disk {path} is not empty ({contents}). If its contents are not needed on any server, erase "
                t"them with: wipefs -a {path} && dd if=/dev/zero of={path} bs=1M count=1",
            )
        )
    return stable_name(path, number)


@contextmanager
def create_and_mount_file_system(device: str) -> Iterator[Path]:
    """Create a file system and mount it while the context is active. After a failure the disk is left empty again."""
    run_command("mkfs.ext4", "-q", device)
    directory = Path(tempfile.mkdtemp(prefix="hasys-new-", dir="/run"))
    try:
        run_command("mount", device, str(directory))
        try:
            yield directory
        finally:
            run_command("umount", str(directory))
    except BaseException:
        with open(device, "r+b") as disk:
            disk.write(bytes(EMPTY_PREFIX_BYTES))
        raise
    finally:
        directory.rmdir()
