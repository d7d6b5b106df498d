"""The arbiter disk of a two-node cluster in the lab."""

import fcntl
import os
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.lab.instrumented import Cluster

_LOOP_GET_STATUS64, _LOOP_SET_STATUS64 = 0x4C05, 0x4C04  # See loop(4).
_LOOP_INFO_BYTES, _LO_OFFSET_POSITION = 232, 24  # The layout of struct loop_info64.
IMAGE_BYTES = 1 << 20


class ArbiterDisk:
    """A disk image that both machines open, each through its own loop device."""

    def __init__(self, image: Path) -> None:
        image.write_bytes(bytes(IMAGE_BYTES))
        self.device = {name: _attach_loop_device(image) for name in ("n1", "n2")}

    def configure_nodes(self, cluster: Cluster) -> None:
        """Make the configuration of each node name that node's own device."""
        for name, device in self.device.items():
            settings = cluster.folder / name / "node.yaml"
            settings.write_text(settings.read_text("utf-8").replace(self.device["n1"], device), "utf-8")

    def disconnect(self, *names: str) -> None:
        """Make every further read and write of these nodes fail."""
        for name in names:
            self._set_offset(name, IMAGE_BYTES)

    def reconnect(self) -> None:
        for name in self.device:
            self._set_offset(name, 0)

    def close(self) -> None:
        for device in self.device.values():
            subprocess.run(["losetup", "--detach", device], check=True)

    def _set_offset(self, name: str, offset: int) -> None:
        """Set the offset of the node's loop device. An offset at the end of the image leaves a device of size zero."""
        fd = os.open(self.device[name], os.O_RDWR | os.O_CLOEXEC)
        try:
            status = bytearray(_LOOP_INFO_BYTES)
            fcntl.ioctl(fd, _LOOP_GET_STATUS64, status)
            struct.pack_into("Q", status, _LO_OFFSET_POSITION, offset)
            fcntl.ioctl(fd, _LOOP_SET_STATUS64, bytes(status))
        finally:
            os.close(fd)


def _attach_loop_device(image: Path) -> str:
    result = subprocess.run(["losetup", "--find", "--show", image], capture_output=True, text=True, check=True)
    return result.stdout.strip()


@contextmanager
def shared_disk(image: Path) -> Iterator[ArbiterDisk]:
    """Yield a shared block device that is filled with zeros."""
    disk = ArbiterDisk(image)
    try:
        yield disk
    finally:
        disk.close()
