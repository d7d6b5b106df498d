"""Shrink the installation tree by removing debug symbols and hard-linking duplicate files."""

import hashlib
import os
import subprocess
from pathlib import Path


def strip_debug_symbols(lib: Path) -> None:
    """Strip the debug symbols from the extension modules below ``lib``.

    Some wheels contain ten times as much debug information as code. eu-strip is used because it supports every
    architecture.
    """
    libraries = [str(path) for path in sorted(lib.rglob("*.so")) if not path.parent.name.endswith(".libs")]
    for library in libraries:
        subprocess.run(["eu-strip", "--strip-debug", library], check=True)


def link_duplicates(lib: Path) -> None:
    """Replace identical files, such as those shared by wheels for several Python versions, with hard links."""
    originals: dict[tuple[int, bytes], Path] = {}
    for path in sorted(lib.rglob("*")):
        if path.is_symlink() or not path.is_file():
            continue
        first = originals.setdefault((path.stat().st_mode, hashlib.sha256(path.read_bytes()).digest()), path)
        if first is not path:
            path.unlink()
            os.link(first, path)
