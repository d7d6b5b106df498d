"""Separate earlier changes from later ones by their ctimes."""

from pathlib import Path


def watermark_now(directory: Path) -> int:
    """Return a time between the ctimes of all earlier and all later changes, however coarse the kernel's clock is."""
    probe = directory / "probe"
    probe.touch()
    stamp = probe.stat().st_ctime_ns
    while probe.stat().st_ctime_ns == stamp:
        probe.touch()
    return stamp
