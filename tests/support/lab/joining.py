"""Helpers for forming a cluster from bare machines."""

import re

from hasys.lab.cluster import hasys_command
from hasys.lab.machine import Machine

JOIN_COMMAND_PATTERN = re.compile(r"^  on (\S+): +hasys (join \S+)$", re.MULTILINE)


def hasys(machine: Machine, *args: str, feed: str | None = None) -> str:
    """Run hasys as root on the machine without ``HASYS_CONTEXT``, and return its output. Raise if it fails."""
    return machine.run("env", "-u", "HASYS_CONTEXT", *hasys_command(), *args, feed=feed, timeout=200)
