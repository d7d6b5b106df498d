"""Former name of :mod:`tests.support.lab.lines`, which scripts that reproduce site faults import."""

from tests.support.lab.lines import LongSwitch, Way

__all__ = ["LongSwitch", "Way"]
