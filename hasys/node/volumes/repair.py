"""Repair the replica of a volume on this node: reconnect it, verify it, or back it up after a split brain."""

import fcntl
import mmap
import os
import re
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.linux.drbd import accepted_revert_mark, postponement_mark, resolved_revert_mark, set_mark, victim_mark
from hasys.model.coded_messages import msg
from hasys.model.drbd_status import STAND_ALONE, Volume
from hasys.model.drbd_volume_config import SPLIT_BRAIN
from hasys.model.errors import Refused
from hasys.node.volumes import host_drbd_inspection as volumes_host
from hasys.node.volumes.provisioning import find_mount_point
from hasys.util.files import sync_directory
from hasys.util.waiting import Attempts

CHUNK_BYTES = 1 << 20
"""The size of one read. A chunk that contains only zeros becomes a hole in the backup image."""
_DIVERGENCE_PATTERN = re.compile(r"^.*\bdrbd.*: (Split-Brain detected but unresolved|Unrelated data).*$", re.MULTILINE)


def connect(resource: str, device: str, tries: int, every: float) -> str:
    """Reconnect to the peer if DRBD has given up, with up to ``tries`` attempts of ``every`` seconds.

    Returns the reason if DRBD gave up again because the replicas have diverged, otherwise "".
    """
    previous, reason = _last_divergence_message(), ""
    for _ in range(tries):
        if _disconnected_state(volumes_host.read_status(resource, device)) == STAND_ALONE:
            volumes_host.run("drbdadm", "connect", resource)
        for _ in Attempts(every, volumes_host.POLL_SECONDS):
            state = _disconnected_state(volumes_host.read_status(resource, device))
            if not state:
                victim_mark(resource).unlink(missing_ok=True)
                return ""
            if state == STAND_ALONE:
                break
        if (message := _last_divergence_message()) != previous:
            reason = (
                SPLIT_BRAIN
                if "Split" in message
                else msg("volume_step.unrelated_data", "the replicas contain unrelated data")
            )
            break
    return reason


def _last_divergence_message() -> str:
    """Return the latest kernel log line about replicas that cannot be resynchronized, or "" if there is none."""
    lines = [match[0] for match in _DIVERGENCE_PATTERN.finditer(volumes_host.run_unchecked("dmesg")[1])]
    return lines[-1] if lines else ""


def _disconnected_state(volume: Volume) -> str:
    """Return the connection state of a peer that is not connected, or "" if all peers are connected."""
    return next((peer.state for peer in volume.replicas if not peer.is_connected), "")


def isolate_split_brain_victim(resource: str, device: str) -> None:
    """Disconnect and demote the replica whose changes will be discarded, and keep the agent from promoting it.

    Raises :class:`Refused` if the replica is in use. It then stays disconnected, so that the peer can be promoted.
    """
    postponement_mark(resource).unlink(missing_ok=True)
    if _disconnected_state(volumes_host.read_status(resource, device)) != STAND_ALONE:
        volumes_host.run("drbdadm", "disconnect", resource)
    # The agent looks for the mark after a promotion, so either it finds the mark, or the check below finds a Primary.
    mark = victim_mark(resource)
    try:
        set_mark(mark)
    except OSError as e:
        raise _backup_failure(mark, e) from None
    if volumes_host.read_status(resource, device).is_primary:
        try:
            volumes_host.run("drbdadm", "secondary", resource)
        except Refused:
            mark.unlink(missing_ok=True)
            raise


def resolve_revert(resource: str, is_victim: bool) -> None:
    """Let this replica connect again after one of the two was reverted. The victim must be disconnected."""
    if is_victim:
        volumes_host.run("drbdadm", "invalidate", resource)
    set_mark(resolved_revert_mark(resource))
    postponement_mark(resource).unlink(missing_ok=True)


def accept_revert(resource: str) -> None:
    set_mark(accepted_revert_mark(resource))


def discard_changes(resource: str) -> None:
    """Reconnect, and overwrite this replica's changes with the peer's data."""
    volumes_host.run("drbdadm", "connect", "--discard-my-data", resource)


def back_up_replica(resource: str, device: str, directory: str, offset: int, timeout: float) -> tuple[int, int, str]:
    """Copy the backing device to an image, starting at ``offset``, for at most ``timeout`` seconds.

    Returns the offset reached, the total size in bytes, and the path of the image once it is complete (otherwise "").
    Raises :class:`Refused`. If the copy fails, the partial image is deleted.
    """
    volume, backing_device = (
        volumes_host.read_status(resource, device),
        volumes_host.run("drbdadm", "sh-ll-dev", resource).strip(),
    )
    if volume.is_primary or _disconnected_state(volume) != STAND_ALONE:
        raise Refused(
            msg(
                "volume_step.backup_while_active",
                t"cannot back up the changes of {resource}: it is in use or connected",
            )
        )
    size, partial = volume.size * 1024, Path(directory) / f"{resource}.part"
    partial.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with _open_and_lock_partial_image(partial) as image_fd:
        if os.fstat(image_fd).st_size != offset and offset:
            raise Refused(
                msg(
                    "volume_step.backup_restarted",
                    "another command restarted the backup to {path}; run this command again when that one has finished",
                    path=partial,
                )
            )
        try:
            if not offset:
                os.ftruncate(image_fd, 0)
                volumes_host.check_free_space(size, partial.parent)
            deadline = time.monotonic() + timeout
            with _open_direct(backing_device) as disk_fd:
                while offset < size and time.monotonic() < deadline:
                    offset += _copy_chunk(disk_fd, image_fd, offset, min(CHUNK_BYTES, size - offset))
            os.ftruncate(image_fd, offset)
            os.fsync(image_fd)
            if offset < size:
                return offset, size, ""
            image = partial.with_name(f"{resource}-{time.strftime('%Y%m%d-%H%M%S')}.img")
            partial.rename(image)
            sync_directory(image.parent)
        except Refused:
            partial.unlink()
            raise
        except OSError as e:
            partial.unlink(missing_ok=True)
            raise _backup_failure(partial, e) from None
    return offset, size, str(image)


def _backup_failure(path: Path, error: OSError) -> Refused:
    return Refused(
        msg("volume_step.backup_failed", "{path}: {output}; no data was discarded", path=path, output=error.strerror)
    )


def _copy_chunk(disk_fd: int, image_fd: int, offset: int, count: int) -> int:
    """Copy up to ``count`` bytes at ``offset``, leaving a hole if all are zero, and return the number read."""
    with mmap.mmap(-1, CHUNK_BYTES) as buffer:  # O_DIRECT needs whole pages
        with memoryview(buffer) as view, view[:count] as window:
            length = os.preadv(disk_fd, [window], offset)
        data = buffer[:length]
    if not length:
        raise OSError(5, msg("volume_step.disk_too_small", "the backing device is smaller than the volume"))
    if data != bytes(length):
        os.pwrite(image_fd, data, offset)
    return length


@contextmanager
def _open_and_lock_partial_image(partial: Path) -> Iterator[int]:
    """Open and lock the unfinished image file to which a DRBD replica is being backed up.

    Raises :class:`Refused` if another command is writing the file or has just renamed it to the final image.
    """
    busy = Refused(
        msg(
            "volume_step.backup_in_progress",
            "{path}: a backup is already in progress; run this command again when it has finished",
            path=partial,
        )
    )
    descriptor = os.open(partial, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise busy from None
        if not partial.exists() or not os.path.samestat(os.fstat(descriptor), partial.stat()):
            raise busy
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def _open_direct(path: str) -> Iterator[int]:
    """Open a device with ``O_DIRECT``, because DRBD's writes bypass the page cache of the backing device."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECT | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


# ---------------------------------------------------------------- verification
def verify(resource: str, device: str, timeout: float) -> Volume:
    """Start an online comparison of both replicas unless one is running, and follow it for up to ``timeout``
    seconds.
    """
    if not _is_verifying(volumes_host.read_status(resource, device)):
        volumes_host.run("drbdadm", "verify", resource)
    for _ in Attempts(timeout, volumes_host.POLL_SECONDS):
        volume = volumes_host.read_status(resource, device)
        if not _is_verifying(volume):
            break
    return volume


def _is_verifying(volume: Volume) -> bool:
    return any(peer.state.startswith("Verify") for peer in volume.peers)


def resync_differences(resource: str, device: str, timeout: float) -> Volume:
    """Copy the blocks that the comparison found to differ from this node to the peer. Raises :class:`Refused`.

    DRBD copies those blocks on reconnection only if the Primary has written while disconnected. Otherwise both replicas
    have the same data generation and DRBD forgets the difference; see ``drbd_uuid_compare()`` in drbd_receiver.c.
    """
    mount_point = find_mount_point(device)
    if not mount_point:
        raise Refused(msg("volume_step.not_mounted", t"{device} is not mounted on this node; start its group first"))
    volumes_host.run("drbdadm", "disconnect", resource)
    with tempfile.TemporaryFile(dir=mount_point) as file:
        file.write(b"a new generation")
        file.flush()
        os.fsync(file.fileno())
    volumes_host.run("drbdadm", "connect", resource)
    for _ in Attempts(timeout, volumes_host.POLL_SECONDS):
        volume = volumes_host.read_status(resource, device)
        if not volume.out_of_sync_kib and not volume.replication_problems():
            break
    return volume
