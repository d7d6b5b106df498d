"""A stand-in for a machine with SELinux enforcing, on which labels follow the inode as they do on a disk."""

import errno
import os
from pathlib import Path
from typing import Any

import pytest

from hasys.linux import selinux


def label(file_type: str) -> str:
    return f"system_u:object_r:{file_type}:s0"


class FakeSelinux:
    """Replaces selinuxfs, the label attribute and the policy's file contexts."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, directory: Path) -> None:
        self.labels: dict[int, str] = {}
        """The labels by inode number."""
        self.policy: dict[str, str] = {}
        """The labels that the policy assigns, by path."""
        self.undefined: set[str] = set()
        selinuxfs = directory / "selinuxfs"
        (selinuxfs / "booleans").mkdir(parents=True)
        (selinuxfs / "enforce").write_text("1")
        getxattr, setxattr = os.getxattr, os.setxattr

        def read(target: Any, name: str, **options: bool) -> bytes:
            if name != selinux.XATTR:
                return getxattr(target, name, **options)
            if (inode := os.stat(target).st_ino) not in self.labels:
                raise OSError(errno.ENODATA, "no label")
            return self.labels[inode].encode() + b"\0"

        def write(target: Any, name: str, value: bytes, **options: Any) -> None:
            if name == selinux.XATTR:
                self.labels[os.stat(target).st_ino] = value.rstrip(b"\0").decode()
            else:
                setxattr(target, name, value, **options)

        monkeypatch.setattr(os, "getxattr", read)
        monkeypatch.setattr(os, "setxattr", write)
        monkeypatch.setattr(selinux, "SELINUXFS", selinuxfs)
        monkeypatch.setattr(selinux, "_libselinux", lambda: None)
        monkeypatch.setattr(selinux, "is_defined", lambda context: context not in self.undefined)
        monkeypatch.setattr(selinux.FileContexts, "lookup", lambda _self, path, _mode: self.policy.get(str(path), ""))
