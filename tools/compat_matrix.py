"""Test hasys in freshly installed environments.

The environments cover every installed Python, the lowest and the newest library versions, or a range of pip versions.
The script prints one row per environment and keeps the output of each step below out/trials.
"""

import argparse
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
OUTPUT_DIR = ROOT / "out" / "trials"
PIP_VERSIONS = ("22.0", "22.3", "23.0.1", "23.3", "24.0", "25.0", "")
"""The empty string stands for the newest version."""
OLD_PIP_COUNT = 3
"""The number of leading entries of ``PIP_VERSIONS`` that do not start on a Python newer than 3.11."""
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


@dataclass(frozen=True)
class Environment:
    """One test environment, with the steps that create it and the steps that run in it."""

    name: str
    steps: dict[str, list[str]]
    variables: dict[str, str] = field(default_factory=dict)

    @property
    def directory(self) -> Path:
        return OUTPUT_DIR / self.name.replace(" ", "-")


def check_steps(name: str) -> dict[str, list[str]]:
    """Return the steps that run the fast tests and the demo with the programs of the environment ``name``."""
    bin_dir = Environment(name, {}).directory / "venv" / "bin"
    paths = os.environ.get("HASYS_TEST_PATHS", "").split() or TEST_PATHS
    return {"tests": [f"{bin_dir}/pytest", *PYTEST_OPTIONS, *paths], "demo": [f"{bin_dir}/hasys", "demo"]}


def python_environments() -> Iterator[Environment]:
    """Yield an environment with the locked dependencies for each installed Python."""
    result = subprocess.run(["sh", "tools/python.sh", "--all"], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True)
    for python in result.stdout.split():
        version = subprocess.run([python, "--version"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
        yield Environment(version, {"install": ["sh", "tools/setup.sh"], **check_steps(version)}, {"PYTHON": python})


def bound_environments(bound: str) -> Iterator[Environment]:
    """Yield one environment with either the lowest or the newest library versions."""
    steps = {"install": ["sh", "tools/bounds.sh", bound], **check_steps(bound)}
    if bound == "lowest":
        # The manual's theme, which only developers install, needs a newer version of requests than hasys does.
        steps["tests"].append("--ignore=tests/project/test_manual_site.py")
    yield Environment(bound, steps)


def pip_environments() -> Iterator[Environment]:
    """Yield an environment with the locked dependencies for each pip version.

    The dependencies are installed from a local directory without an index, so the result does not depend on the date of
    the installation.
    """
    wheels = OUTPUT_DIR / "wheels"
    download = [sys.executable, "-m", "pip", "download", "-qq", "--no-deps", "--no-build-isolation", "--require-hashes"]
    subprocess.run([*download, "-r", "requirements.lock", "-d", str(wheels)], cwd=ROOT, check=True)
    offline = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(wheels), "PIP_CONFIG_FILE": os.devnull}
    for version in PIP_VERSIONS if sys.version_info < (3, 12) else PIP_VERSIONS[OLD_PIP_COUNT:]:
        env = Environment(f"pip {version or 'newest'}", {}, offline)
        venv = env.directory / "venv"
        pip = f"pip=={version}" if version else "pip"
        create_command = f"{sys.executable} -m venv {venv} && {venv}/bin/python -m pip install --upgrade {pip}"
        env.steps["pip"] = ["env", *(f"--unset={name}" for name in offline), "sh", "-c", create_command]
        env.steps["install"] = ["sh", "tools/setup.sh"]
        env.steps["version"] = [f"{venv}/bin/hasys", "version"]
        yield env


MATRICES = {
    "pythons": python_environments,
    "lowest": lambda: bound_environments("lowest"),
    "newest": lambda: bound_environments("newest"),
    "pips": pip_environments,
}


def run(env: Environment) -> bool:
    """Run the steps until one fails, and return whether all succeeded.

    After a failure, the virtual environment is kept for inspection.
    """
    shutil.rmtree(env.directory, ignore_errors=True)
    env.directory.mkdir(parents=True)
    process_env = {**os.environ, "APT": "", "VENV": str(env.directory / "venv"), **env.variables}
    print(f"{env.name:<16}", end="", flush=True)
    for step, command in env.steps.items():
        log, start = env.directory / f"{step}.log", time.monotonic()
        with log.open("w") as out:
            result = subprocess.run(
                command, cwd=ROOT, env=process_env, stdout=out, stderr=subprocess.STDOUT, check=False
            )
        if result.returncode:
            print(f"  {step} FAILED: {log.relative_to(ROOT)}")
            return False
        print(f"  {step} ok {time.monotonic() - start:4.0f} s", end="", flush=True)
    print()
    shutil.rmtree(env.directory / "venv")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="tools/compat_matrix.py", description=__doc__)
    parser.add_argument("kind", choices=MATRICES)
    results = [run(env) for env in MATRICES[parser.parse_args().kind]()]
    print(f"{results.count(True)} of {len(results)} environments are fine")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
