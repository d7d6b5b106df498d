"""The clock library of the failover matrix. Scripts outside the repository import it from here."""

from tests.support.lab.faults.clocks import build_clock_library

__all__ = ["build_clock_library"]
