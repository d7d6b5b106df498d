"""Find the files that a drill may have left on a machine."""

import os
from pathlib import Path


def find_directories(root: Path, name: str) -> list[str]:
    """Return the directories with this name and all their subdirectories.

    Directories may disappear during the search, which ``find`` would report as an error.
    """
    return [path for path, _, _ in os.walk(root) if name in Path(path).relative_to(root).parts]
