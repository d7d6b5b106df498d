"""What a drill could leave on a machine."""

from __future__ import annotations

import os
from pathlib import Path


def find_directories(root: Path, name: str) -> list[str]:
    """Those of this name, and all below them. They may be removed meanwhile, which ``find`` calls an error."""
    return [path for path, _, _ in os.walk(root) if name in Path(path).relative_to(root).parts]
