"""Looks at a replicated volume of this machine. Changes nothing; hasys/model/drbd.py understands what is said."""

from __future__ import annotations

import os
import stat
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from hasys.model import drbd
from hasys.model.drbd import StatusParseError, Volume
from hasys.model.errors import HasysError

RunCommand = Callable[[tuple[str, ...]], Awaitable[tuple[int | None, str]]]
"""Runs a program to its end: its exit status, and what it printed. May raise ``HasysError``."""


class VolumeDown(HasysError):
    """DRBD does not serve the volume on this node: nothing of it can be Primary here. The text says how to mend it."""


@dataclass(frozen=True, slots=True)
class DrbdPaths:
    """Where DRBD is found on a machine; tests bring their own."""

    proc: Path = Path("/proc/drbd")
    blocks: Path = Path("/sys/dev/block")
    program_dir: str = ""
    """Of its programs, with a slash at the end; empty: where programs are."""
    major: int = 147
    """Of its devices: Linux Documentation/admin-guide/devices.txt."""

    def program(self, name: str) -> str:
        return f"{self.program_dir}{name}"

    def minor(self, device: str) -> int | None:
        """The minor number of a device of DRBD; None: there is no such device. Raises :class:`VolumeDown`."""
        try:
            status = os.stat(device)
        except OSError:
            return None
        if not stat.S_ISBLK(status.st_mode) or os.major(status.st_rdev) != self.major:
            raise VolumeDown(f"{device} is no device of DRBD: correct spec.device, 'drbdadm sh-dev all' lists them")
        return os.minor(status.st_rdev)


async def read_volume(resource: str, device: str, run: RunCommand, paths: DrbdPaths) -> Volume:
    """The volume as it is now. Raises :class:`VolumeDown`, :class:`StatusParseError`, and what ``run`` raises."""
    down = VolumeDown(f"{resource} is not up on this node: drbdadm up {resource}")
    try:
        text = paths.proc.read_text("utf-8", "replace")
    except FileNotFoundError:
        raise VolumeDown(f"DRBD is not in this node's kernel: modprobe drbd, then drbdadm up {resource}") from None
    except OSError as e:
        raise StatusParseError(f"{paths.proc}: {e.strerror}") from None
    minor = paths.minor(device)
    if minor is None:
        raise down
    if drbd.major_version(text) < 9:
        volume = drbd.from_proc(text, minor, _size_kib(paths.blocks / f"{paths.major}:{minor}" / "size"))
    else:
        volume = drbd.from_json(await _drbdsetup(run, paths, "status", resource, "--json"), resource, minor)
        if volume is not None and any(peer.is_in_sync for peer in volume.peers):  # Otherwise no protocol matters.
            volume = drbd.with_protocols(volume, await _drbdsetup(run, paths, "show", resource))
    if volume is None:
        raise down
    return volume


async def _drbdsetup(run: RunCommand, paths: DrbdPaths, command: str, resource: str, *options: str) -> str:
    code, output = await run((paths.program("drbdsetup"), command, resource, *options))
    if code == 0:
        return output
    last_line = next((line.strip() for line in reversed(output.splitlines()) if line.strip()), "")[:200]
    if "No such resource" in output:
        raise VolumeDown(f"{resource} is not up on this node: drbdadm up {resource}")
    raise StatusParseError(f"drbdsetup {command} {resource}: exit status {code}{': ' + last_line if last_line else ''}")


def _size_kib(file: Path) -> int:
    """KiB; the kernel counts sectors of 512 bytes. 0: it does not tell."""
    try:
        return int(file.read_text()) // 2
    except (OSError, ValueError):
        return 0
