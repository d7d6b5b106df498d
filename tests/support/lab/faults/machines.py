"""A lab whose machines have disks with an adjustable speed and few inodes, and a clock that can stay wrong."""

import ctypes
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from math import inf
from pathlib import Path

from hasys.lab.machine import Machine, Spec
from hasys.lab.shell import run
from tests.support.lab.faults import disk_server
from tests.support.lab.instrumented import Lab
from tests.support.lab.volatile_machine import VolatileMachine
from tests.support.volatile_disk import VolatileDisk

INODES = 32768
"""Enough for a database and its quarantined copies, and few enough to be used up in a second."""
_libc = ctypes.CDLL(None, use_errno=True)


class AdjustableDisk(VolatileDisk):
    """A volatile disk whose requests pass through :mod:`disk_server`."""

    def __init__(self, path: Path, image: Path, *, parallel: bool = False, inodes: int = INODES) -> None:
        self._speed = 0.0, inf
        self._server_options = ("parallel",) if parallel else ()
        super().__init__(path, image, "-N", str(inodes))

    def set_speed(self, latency: float = 0.0, bytes_per_second: float = inf) -> None:
        self._speed = latency, bytes_per_second
        assert self._server.stdin
        with suppress(BrokenPipeError):  # The disk has been unmounted.
            self._server.stdin.write(disk_server.SPEED.pack(*self._speed))

    @contextmanager
    def at_full_speed(self) -> Iterator[None]:
        speed = self._speed
        self.set_speed()
        try:
            yield
        finally:
            self.set_speed(*speed)

    def sync(self) -> None:
        """Sync the disk unless it is slow, so that the test itself does not wait for it."""
        if self._speed == (0.0, inf):
            super().sync()

    def unmount(self) -> None:
        super().unmount()
        self.stop_server()

    def stop_server(self) -> None:
        self._server.communicate(timeout=30)

    def _mount(self, source: Path) -> None:
        served = source.with_suffix(".served")
        served.touch()
        with open("/dev/fuse", "r+b", buffering=0) as device, source.open("r+b") as image:
            options = f"fd={device.fileno()},rootmode=100000,user_id=0,group_id=0,allow_other"
            if _libc.mount(b"disk", bytes(served), b"fuse", ctypes.c_ulong(0), options.encode()):
                raise OSError(ctypes.get_errno(), f"cannot mount {served}")
            # If the server were the last user of the lab's mounts, its exit would wait for its own reply.
            without_mounts = ("unshare", "--mount", "sh", "-ec", 'umount -cl "$0"; exec "$@"', str(source.parent))
            fds = device.fileno(), image.fileno()
            self._server = subprocess.Popen(
                [*without_mounts, sys.executable, "-IS", disk_server.__file__, *map(str, fds), *self._server_options],
                stdin=subprocess.PIPE, bufsize=0, pass_fds=fds, start_new_session=True,
            )  # fmt: skip
        try:
            super()._mount(served)
            self.device = run("findmnt", "--noheadings", "--output=SOURCE", str(self.path)).strip()
            if self._server_options:  # A loop device overlaps only direct requests.
                run("losetup", "--direct-io=on", self.device)
        finally:
            run("umount", "--lazy", str(served))
            served.unlink()


@dataclass
class FaultMachine(VolatileMachine):
    """A machine that supports every fault of this package."""

    adjustable_disks: dict[Path, AdjustableDisk] = field(default_factory=dict, init=False)
    _clock_error: int = field(default=0, init=False)

    def set_clock_error(self, seconds: int) -> None:
        self._clock_error = seconds
        if self.on:
            (self.root / "run/clock").write_text(f"{seconds}\n")

    def power_on(self) -> None:
        super().power_on()
        self.set_clock_error(self._clock_error)

    def _create_disk(self, path: Path, image: Path) -> VolatileDisk:
        self.adjustable_disks[path] = AdjustableDisk(path, image)
        return self.adjustable_disks[path]

    def _halt(self) -> None:
        (self.cgroup / "cgroup.freeze").write_text("1")
        with ExitStack() as stack:  # A process cannot die while it waits for a disk.
            for disk in self.adjustable_disks.values():
                stack.enter_context(disk.at_full_speed())
            super()._halt()


class FaultLab(Lab):
    """A lab of :class:`FaultMachine`. It needs a private mount namespace."""

    def _create_machine(self, spec: Spec) -> Machine:
        machine = super()._create_machine(spec)
        return FaultMachine(spec, self.record, self.switch) if isinstance(machine, VolatileMachine) else machine

    def close(self) -> None:
        machines = [machine for machine in self.machines.values() if isinstance(machine, FaultMachine)]
        disks = [disk for machine in machines for disk in machine.adjustable_disks.values()]
        with ExitStack() as stack:
            for disk in disks:
                disk.set_speed()
                stack.callback(disk.stop_server)
            super().close()
