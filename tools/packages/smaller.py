"""Takes from the tree what no program needs: symbols for debuggers, and copies of files that are there already."""

from __future__ import annotations

import hashlib
import os
import subprocess
from pathlib import Path


def strip_debug_symbols(lib: Path) -> None:
    """Some wheels have ten times as much for debuggers as for the processor; eu-strip knows every processor."""
    libraries = [str(path) for path in sorted(lib.rglob("*.so")) if not path.parent.name.endswith(".libs")]
    for library in libraries:
        subprocess.run(["eu-strip", "--strip-debug", library], check=True)


def link_duplicates(lib: Path) -> None:
    """What the wheels for several Pythons have alike is one file with several names."""
    originals: dict[tuple[int, bytes], Path] = {}
    for path in sorted(lib.rglob("*")):
        if path.is_symlink() or not path.is_file():
            continue
        first = originals.setdefault((path.stat().st_mode, hashlib.sha256(path.read_bytes()).digest()), path)
        if first is not path:
            path.unlink()
            os.link(first, path)
