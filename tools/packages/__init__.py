"""Reproducible builds of the wheel, sdist, .deb and .rpm into ``dist/``, run by ``make packages``."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from hasys.api.schema.max_supported_cluster_level import LEVEL
from tools.version import Version

ROOT = Path(__file__).parents[2]
PACKAGING_DIR = ROOT / "packaging"
_SCRIPT_PARTS = ("may-install", "may-remove", "legacy/keep", "legacy/check_floor.py")
"""The files that both formats include in their scripts. A part may include a later one."""


def remove_earlier_builds(dist: Path, pattern: str) -> None:
    """Delete the packages that a build replaces, so that a wildcard in an installation command matches one file."""
    for package in dist.glob(pattern):
        package.unlink()


@dataclass(frozen=True, slots=True)
class Release:
    """The version, architecture and timestamp of the release being built."""

    version: str
    """The version in the notation of PEP 440."""
    machine: str
    """The CPU architecture: ``x86_64`` or ``aarch64``."""
    epoch: int
    """The timestamp of every file in the packages, in seconds since the Unix epoch."""

    @property
    def native_version(self) -> str:
        """The version in the notation of dpkg and rpm."""
        return Version.parse(self.version).native

    def render_template(self, source: str, values: Mapping[str, object] | None = None) -> str:
        """Return a file from ``packaging/`` with its placeholders, such as ``@VERSION@``, substituted."""
        text = (PACKAGING_DIR / source).read_text("utf-8")
        for part in _SCRIPT_PARTS:
            text = text.replace(
                f"@{Path(part).stem.upper().replace('-', '_')}@", (PACKAGING_DIR / part).read_text("utf-8").strip()
            )
        for name, value in {"VERSION": self.native_version, "LEVEL": LEVEL, **(values or {})}.items():
            text = text.replace(f"@{name}@", str(value))
        return text
