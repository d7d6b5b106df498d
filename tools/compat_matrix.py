"""Test hasys in a freshly installed environment with the lowest or the newest library versions.

The script prints the result of each step, and keeps its output below out/trials.
"""

import argparse
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
OUTPUT_DIR = ROOT / "out" / "trials"
TEST_PATHS = [
    "tests/unit",
    "tests/integration",
    "tests/project",
    "tests/scenarios",
    "tests/conformance",
    "tests/security",
]
PYTEST_OPTIONS = [
    "-q",
    "-n",
    "2",
    "--dist",
    "worksteal",
    "-p",
    "no:cacheprovider",
    "--ignore-glob=*/kernel",
    "-m",
    "not slow and not long and not lab",
]


def list_steps(bound: str, venv: Path) -> dict[str, list[str]]:
    """Return the steps that create the environment, and run the fast tests and the demo in it."""
    tests = [f"{venv}/bin/pytest", *PYTEST_OPTIONS, *(os.environ.get("HASYS_TEST_PATHS", "").split() or TEST_PATHS)]
    if bound == "lowest":
        # The manual's theme, which only developers install, needs a newer version of requests than hasys does.
        tests.append("--ignore=tests/project/test_manual_site.py")
    return {"install": ["sh", "tools/bounds.sh", bound], "tests": tests, "demo": [f"{venv}/bin/hasys", "demo"]}


def main() -> int:
    """Run the steps until one fails. After a failure, the virtual environment is kept for inspection."""
    parser = argparse.ArgumentParser(prog="tools/compat_matrix.py", description=__doc__)
    parser.add_argument("bound", choices=("lowest", "newest"))
    bound = parser.parse_args().bound
    directory = OUTPUT_DIR / bound
    venv = directory / "venv"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    environment = {**os.environ, "VENV": str(venv)}
    for step, command in list_steps(bound, venv).items():
        log, start = directory / f"{step}.log", time.monotonic()
        with log.open("w") as out:
            result = subprocess.run(
                command, cwd=ROOT, env=environment, stdout=out, stderr=subprocess.STDOUT, check=False
            )
        if result.returncode:
            print(f"{step} FAILED: {log.relative_to(ROOT)}")
            return 1
        print(f"{step} ok {time.monotonic() - start:4.0f} s", flush=True)
    shutil.rmtree(venv)
    return 0


if __name__ == "__main__":
    sys.exit(main())
