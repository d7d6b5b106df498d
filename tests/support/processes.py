"""An idle process for tests that look at /proc."""

import subprocess
from pathlib import Path

from hasys.lab.shell import until


def start_sleep(**options) -> subprocess.Popen[bytes]:
    """Start ``sleep``, and return once /proc shows its name, arguments and environment.

    ``Popen`` returns in the middle of the exec. The kernel sets these three later, and the environment last.
    """
    process = subprocess.Popen(["sleep", "600"], **options)
    until(Path(f"/proc/{process.pid}/environ").read_bytes, 30, "the end of the exec")
    return process
