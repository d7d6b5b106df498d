"""Reproducible builds of the wheel, sdist, .deb and .rpm into ``dist/``, run by ``make packages``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from hasys.api.schema.max_supported_cluster_level import LEVEL

ROOT = Path(__file__).parents[2]
PACKAGING_DIR = ROOT / "packaging"


@dataclass(frozen=True, slots=True)
class Release:
    """The version, architecture and timestamp of the release being built."""

    version: str
    machine: str
    """The CPU architecture: ``x86_64`` or ``aarch64``."""
    epoch: int
    """The timestamp of every file in the packages, in seconds since the Unix epoch."""

    def render_template(self, source: str, values: Mapping[str, object] | None = None) -> str:
        """Return a file from ``packaging/`` with its placeholders, such as ``@VERSION@``, substituted."""
        text = (PACKAGING_DIR / source).read_text("utf-8")
        for step in ("may-install", "may-remove"):
            placeholder = f"@{step.upper().replace('-', '_')}@"
            text = text.replace(placeholder, (PACKAGING_DIR / step).read_text("utf-8").strip())
        for name, value in {"VERSION": self.version, "LEVEL": LEVEL, **(values or {})}.items():
            text = text.replace(f"@{name}@", str(value))
        return text
