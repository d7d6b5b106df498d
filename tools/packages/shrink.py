"""Shrink the installation tree by removing debug symbols."""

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
