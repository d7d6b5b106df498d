"""Split a long run among several labs that run in parallel, each in its own process."""

import subprocess
import sys


def run_in_parallel(module: str, labs: int, times: int) -> int:
    """Run the current command line once for each lab, dividing ``times`` among them. Return 0 if all succeed."""
    shares = [times // labs + (number < times % labs) for number in range(labs)]
    argv = [sys.executable, "-m", module, *sys.argv[1:], "--labs", "1"]  # The last occurrence of an option wins.
    processes = [subprocess.Popen([*argv, "--times", str(share)]) for share in shares if share]
    try:
        return max(process.wait() for process in processes)
    finally:
        for process in processes:
            process.terminate()  # After an interrupt, the children must clean up too.
            process.wait()


def print_line(line: str) -> None:
    """Print a line and flush it, even if the output is a file."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()
