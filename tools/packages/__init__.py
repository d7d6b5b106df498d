"""``make packages``: wheel, sdist, .deb and .rpm in ``dist/``, equal however often they are built."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from hasys.model.level import LEVEL

ROOT = Path(__file__).parents[2]
PACKAGING_DIR = ROOT / "packaging"


@dataclass(frozen=True, slots=True)
class Release:
    """What is built."""

    version: str
    machine: str
    """Processor: ``x86_64``, ``aarch64``."""
    epoch: int
    """Seconds: the date of everything in it."""

    def render_template(self, source: str, values: Mapping[str, object] | None = None) -> str:
        """A file of ``packaging/`` with its places filled in: ``@VERSION@``."""
        text = (PACKAGING_DIR / source).read_text("utf-8")
        for step in ("may-install", "may-remove"):
            placeholder = f"@{step.upper().replace('-', '_')}@"
            text = text.replace(placeholder, (PACKAGING_DIR / step).read_text("utf-8").strip())
        for name, value in {"VERSION": self.version, "LEVEL": LEVEL, **(values or {})}.items():
            text = text.replace(f"@{name}@", str(value))
        return text
