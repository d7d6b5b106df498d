"""Merge the current public surface into the recorded one: ``python -m tests.compatibility.record``.

Additions pass the tests without being recorded. Record them before a release, so that they are protected from then on.
"""

import json
import sys
from pathlib import Path

from tests import ROOT
from tests.compatibility.changes import breaking_changes
from tests.compatibility.surface import Surface, current_surface

RECORDED = ROOT / "tests/data" / "public-surface.json"


def load(path: Path = RECORDED) -> Surface:
    """Return the recorded surface."""
    recorded: Surface = json.loads(path.read_text("utf-8"))
    return recorded


def record(surface: Surface, path: Path = RECORDED) -> list[str]:
    """Merge a surface into the file. If that would lose a recorded entry, leave the file unchanged and return why."""
    recorded = load(path)
    if broken := breaking_changes(recorded, surface):
        return broken
    merged = sorted((recorded | surface).items())
    lines = [f"{json.dumps(name)}: {json.dumps(properties, sort_keys=True)}" for name, properties in merged]
    path.write_text("{\n" + ",\n".join(lines) + "\n}\n", "utf-8")  # One entry per line keeps diffs readable.
    return []


def main() -> int:
    """Return 1 if the surface was not recorded."""
    if broken := record(current_surface()):
        print(
            "Nothing was recorded. Restore these, or remove them from the record by hand:",
            *broken,
            sep="\n  ",
            file=sys.stderr,
        )
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
