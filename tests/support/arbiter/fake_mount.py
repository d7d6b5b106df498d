"""Make a local directory look like a mounted share, for tests on a kernel without an NFS or SMB client."""

from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.guard import arbiter_share

NFS_MOUNT = "nfs4 nas:/locks rw,vers=4.2,rsize=1048576,hard,proto=tcp,timeo=600,sec=sys,local_lock=none,addr=192.0.2.9"
SMB_MOUNT = "cifs //nas/locks rw,vers=3.1.1,cache=none,username=hasys,addr=192.0.2.9,soft,nounix,serverino,actimeo=1"
"""The last three fields of the mount table's entry for a share that is mounted correctly."""


def mounter(directory: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Return a function that gives every mount of this process a type, a source and options."""
    table = directory / "mountinfo"
    real = Path("/proc/self/mountinfo").read_text()
    table.write_text(real)
    monkeypatch.setattr(arbiter_share, "MOUNTINFO_PATH", str(table))

    def mount(fields: str) -> None:
        table.write_text("".join(f"{line.partition(' - ')[0]} - {fields}\n" for line in real.splitlines()))

    return mount
