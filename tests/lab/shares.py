"""Several labs at the same time, each a process of its own that does its share of a long run."""

from __future__ import annotations

import subprocess
import sys


def run_in_parallel(module: str, labs: int, times: int) -> int:
    """Run this very command line once per lab, with the times shared out; 0 when all of them ended well."""
    shares = [times // labs + (number < times % labs) for number in range(labs)]
    argv = [sys.executable, "-m", module, *sys.argv[1:], "--labs", "1"]  # the last word counts
    processes = [subprocess.Popen([*argv, "--times", str(share)]) for share in shares if share]
    try:
        return max(process.wait() for process in processes)
    finally:
        for process in processes:
            process.terminate()  # an interrupt: the others clean up too
            process.wait()


def print_line(line: str) -> None:
    """At once, also into a file."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()
