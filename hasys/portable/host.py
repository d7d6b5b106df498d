"""The standard directories of this machine, the rights of the current user, and the identity of boots and processes."""

import os
import sys
import time
from pathlib import Path

__all__ = [
    "CLUSTERS_DIR",
    "MANAGER_DIR",
    "RUN_DIR",
    "boot_id",
    "is_administrator",
    "process_start_time",
    "seconds_since_boot",
    "user_config_dir",
    "user_data_dir",
    "user_language",
]

if sys.platform == "win32":
    from hasys.portable.windows.host import (
        CLUSTERS_DIR,
        MANAGER_DIR,
        RUN_DIR,
        boot_id,
        is_administrator,
        process_start_time,
        seconds_since_boot,
        user_config_dir,
        user_data_dir,
        user_language,
    )
else:
    from hasys.linux import procfs

    CLUSTERS_DIR = Path("/etc/hasys")
    MANAGER_DIR = Path("/var/lib/hasys-manager")
    RUN_DIR = Path("/run/hasys")

    def is_administrator() -> bool:
        """Return whether this process may change the machine's configuration."""
        return os.geteuid() == 0

    def user_config_dir() -> Path:
        """Return the directory in which programs store the settings of the current user."""
        return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")

    def user_data_dir() -> Path:
        """Return the directory in which programs store the data of the current user."""
        return Path(os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share")

    def user_language() -> str:
        """Return the locale name that applies if no environment variable names one, or "" if there is none."""
        return ""

    def boot_id() -> str:
        """Return an ID that changes at least with every boot."""
        return procfs.boot_id()

    def seconds_since_boot() -> float:
        """Return the time on a clock that keeps running while the machine is suspended."""
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    def process_start_time(pid: int) -> int | None:
        """Return the start time of a live process, in a unit of the system, or None if there is no such process."""
        return procfs.started_at(pid)
