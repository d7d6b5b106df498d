"""Disks that are full, out of inodes, failing, read-only, slow or hung."""

import errno
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from enum import Enum, auto
from pathlib import Path

from hasys.lab.machine import Machine
from hasys.lab.registry import remove_tree
from hasys.lab.shell import run
from tests.support.lab.faults.machines import INODES, FaultMachine
from tests.support.lab.instrumented import Lab
from tests.support.lab.volatile_machine import VolatileMachine
from tests.support.volatile_disk import shut_down


class Disk(Enum):
    """The two disks of a machine."""

    SYSTEM = auto()
    """Holds the configuration and the state of the cluster member."""
    DATA = auto()
    """Holds the files of the services, at ``machine.disk``."""


SYSTEM, DATA = Disk.SYSTEM, Disk.DATA
_BLOCK_FILLER, _INODE_FILLER = "used-blocks", "used-inodes"
_HANG_SECONDS = 600.0


def mount_point(machine: Machine, disk: Disk) -> Path:
    """Return the path of a disk, after checking that it is the machine's own and not a directory of the host."""
    assert isinstance(machine, VolatileMachine), f"{machine.name} has no disks of its own"
    path = machine.member_dir if disk is SYSTEM else machine.disk
    assert machine.has_disk_at(path), f"{path} is not a disk of {machine.name}"
    return path


@contextmanager
def full(machine: Machine, *disks: Disk) -> Iterator[None]:
    """Leave no free block, not even for root. This takes no space on the host."""
    with ExitStack() as stack:
        for disk in disks:
            stack.callback(remove_tree, mount_point(machine, disk) / _BLOCK_FILLER)
            fill(machine, disk)
        yield


def fill(machine: Machine, disk: Disk) -> None:
    """Take the space that has become free on a :func:`full` disk, as a growing log would."""
    with _until_full(), (mount_point(machine, disk) / _BLOCK_FILLER).open("ab") as filler:
        for exponent in (*range(35, 11, -1), 12):
            with _until_full():
                os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, 1 << exponent)
        os.fsync(filler.fileno())


@contextmanager
def without_inodes(machine: Machine, *disks: Disk) -> Iterator[None]:
    """Let existing files grow, but no new one be created."""
    assert isinstance(machine, FaultMachine), "this fault needs a FaultLab"
    with ExitStack() as stack:
        for disk in disks:
            directory = mount_point(machine, disk) / _INODE_FILLER
            stack.callback(remove_tree, directory)
            with _until_full():
                directory.mkdir()
                for number in range(INODES):
                    os.mknod(f"{directory}/{number}")
        yield


@contextmanager
def failing(lab: Lab, machine: Machine, *disks: Disk) -> Iterator[None]:
    """Fail reads and writes with EIO, while the processes stay in memory. A power cycle ends the block."""
    for disk in disks:
        shut_down(mount_point(machine, disk))
    yield
    _power_cycle(lab, machine)


@contextmanager
def read_only(lab: Lab, machine: Machine, *disks: Disk) -> Iterator[None]:
    """Let ext4 react to an error by refusing all writes, also to open files. A power cycle ends the block."""
    for disk in disks:
        path = mount_point(machine, disk)
        number = path.stat().st_dev
        device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve().name
        assert device.startswith("loop"), f"{path} is on {device}"
        run("mount", "-o", "remount,errors=remount-ro", str(path))
        Path("/sys/fs/ext4", device, "trigger_fs_error").write_text("a fault of the lab")
    yield
    _power_cycle(lab, machine)


@contextmanager
def slow(machine: Machine, *disks: Disk, latency: float = 0.02, bytes_per_second: float = 5e6) -> Iterator[None]:
    """Delay each request of the block device. ``latency`` is in seconds."""
    assert isinstance(machine, FaultMachine), "this fault needs a FaultLab"
    with ExitStack() as stack:
        for disk in disks:
            device = machine.adjustable_disks[mount_point(machine, disk)]
            device.set_speed(latency, bytes_per_second)
            stack.callback(device.set_speed)
        yield


def hung(machine: Machine, *disks: Disk) -> AbstractContextManager[None]:
    """Let the block device complete no request."""
    return slow(machine, *disks, latency=_HANG_SECONDS)


def _power_cycle(lab: Lab, machine: Machine) -> None:
    if machine.on:
        lab.power_off(machine.name)
        lab.power_on(machine.name)


@contextmanager
def _until_full() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
