"""Identify the C sources. ``setup.py`` runs this file too, so it imports nothing from hasys."""

import zlib
from pathlib import Path


def compute_checksum() -> int:
    """Return a checksum that fits a C ``long`` on every platform."""
    return zlib.crc32(b"".join(file.read_bytes() for file in sorted(Path(__file__).parent.glob("*.[ch]")))) >> 1
