"""Find the kernel's software watchdog, which the guard arms beside any other device.

A device may reset its machine later than its driver says, or never, and only a reset would show that. The timer of
softdog is exact, and the other device remains for a kernel that no longer runs timers.
"""

import sys
from pathlib import Path

from hasys.linux.procfs import read_value
from hasys.util.files import path_exists

INTEL_TCO = "iTCO_wdt"
"""The identity of a watchdog that resets only at its second expiry. A hypervisor can disable that reset invisibly."""
CLASS_DIR = Path("/sys/class/watchdog")
DEVICE_DIR = Path("/dev")


def is_softdog(identity: str) -> bool:
    """Return whether a driver's identity is that of softdog, the only one that calls itself software."""
    return identity.partition(" ")[0] == "Software"


def find_device() -> Path | None:
    """Return the device of softdog, or None if its module is not loaded."""
    names = (entry.name for entry in CLASS_DIR.glob("watchdog*") if is_softdog(read_value(entry / "identity")))
    return next((DEVICE_DIR / name for name in names), None)


def is_known_to_next_guard() -> bool:
    """Return whether this module is still installed. An older guard would inherit softdog and never pet it."""
    # A version's directory outlasts a rollback, but the package of 0.6.0 puts a link in the place of the launcher.
    versions = Path(sys.prefix).parent
    is_rolled_back = versions.name == "versions" and (versions.parent / "bin/python").is_symlink()
    return path_exists(Path(__file__)) and not is_rolled_back
