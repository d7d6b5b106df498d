"""Standard locations on a node. Every command loads this module, so it imports nothing from hasys."""

from __future__ import annotations

from pathlib import Path

CLUSTERS_DIR = Path("/etc/hasys")
"""Each cluster of this machine has its cluster directory below this one, as ``/etc/hasys/CLUSTER``."""
