"""Make the kernel reread the size of a disk.

If the disk was enlarged while another machine used it, this machine does not know. The file system would then appear
larger than the disk, which fsck(8) treats as corruption.

This is a program because a hung disk blocks it: ``python -m hasys.linux.disks.rescan DEVICE``. It prints the size in
bytes, and exits with status 0 if the size has changed.
"""

import fcntl
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from hasys.linux.disks import device
from hasys.linux.procfs import read_value

_LOOP_SET_CAPACITY = 0x4C07  # linux/loop.h


def main() -> int:
    """Rescan the device named on the command line. Return 0 if its size has changed, and 1 otherwise."""
    number = device.number_of(sys.argv[1])
    before = device.size_of(number)
    rescan(number)
    after = device.size_of(number)
    sys.stdout.write(f"{after}\n")
    return 0 if after != before else 1


def rescan(number: str) -> None:
    """Rescan the disk, after first rescanning the devices that it is stacked on."""
    directory, disk_directory = device.SYS / "dev/block" / number, device.disk_directory(number)
    for lower in directory.glob("slaves/*/dev"):
        rescan(read_value(lower))
    for trigger in ("device/rescan", "device/rescan_controller"):  # SCSI and iSCSI; NVMe
        if (disk_directory / trigger).exists():
            with suppress(OSError):
                (disk_directory / trigger).write_text("1")
    if (disk_directory / "loop").exists():
        _rescan_loop_device(Path(device.node_path(read_value(disk_directory / "dev"))))
    partition, kind, name = (read_value(directory / file) for file in ("partition", "dm/uuid", "dm/name"))
    if partition:
        _run("partx", "--update", "--nr", partition, device.node_path(read_value(disk_directory / "dev")))
    if kind.startswith("mpath-"):
        _run("multipathd", "resize", "map", name)
    if kind.startswith("LVM-"):
        _run("lvchange", "--refresh", f"/dev/mapper/{name}")


def _rescan_loop_device(node: Path) -> None:
    with suppress(OSError):
        fd = os.open(node, os.O_RDONLY | os.O_CLOEXEC)
        try:
            fcntl.ioctl(fd, _LOOP_SET_CAPACITY, 0)
        finally:
            os.close(fd)


def _run(*command: str) -> None:
    """Run a tool and wait until its pipes close. If it is not installed, it manages no device here."""
    # The caller's timeout kills this program and its descendants. The tool is detached from them, because a killed
    # lvchange can leave its device suspended.
    detached = ("setsid", "--fork", *command)
    subprocess.run(detached, stdin=subprocess.DEVNULL, capture_output=True, check=False)  # noqa: TID251


if __name__ == "__main__":
    sys.exit(main())
