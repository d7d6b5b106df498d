"""Build the wheel for Windows, which is the Linux wheel without its compiled extension."""

import base64
import hashlib
import re
import shutil
import zipfile
from pathlib import Path


def build(linux_wheel: Path, dist: Path) -> Path:
    """Write the platform-independent wheel into ``dist/windows`` and return its path."""
    name, version, *_ = linux_wheel.name.split("-")
    metadata, directory = f"{name}-{version}.dist-info", dist / "windows"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    wheel, records = directory / f"{name}-{version}-py3-none-any.whl", []
    with zipfile.ZipFile(linux_wheel) as source, zipfile.ZipFile(wheel, "w") as target:
        for entry in source.infolist():
            if entry.is_dir() or entry.filename.endswith(".so") or entry.filename == f"{metadata}/RECORD":
                continue
            content = source.read(entry)
            if entry.filename == f"{metadata}/WHEEL":
                lines = [line for line in content.splitlines() if line and not re.match(b"Tag|Root-Is-Purelib", line)]
                content = b"\n".join([*lines, b"Root-Is-Purelib: true", b"Tag: py3-none-any", b""])
            target.writestr(entry, content)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
            records.append(f"{entry.filename},sha256={digest},{len(content)}\n")
        target.writestr(source.getinfo(f"{metadata}/RECORD"), "".join([*records, f"{metadata}/RECORD,,\n"]))
    return wheel
