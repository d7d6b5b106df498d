"""Run one suite of tools/checks/suites.py for the Makefile, or list the suites: ``suite [NAME [VARIABLE=VALUE ...]]``."""

import os
import re
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from string import Template

from tools.checks.suites import SUITES, Suite

GUESTS = "qemu-system-x86 mmdebstrap flex bison bc xz-utils"
"""The Debian packages with which tests build and run QEMU guests."""


def is_dry_run() -> bool:
    """Return whether ``make -n``, ``-q`` or ``-t`` has started this program, as for every line that calls make."""
    flags = os.environ.get("MAKEFLAGS", "").split(" ")[0]
    return not set("nqt").isdisjoint(flags) and not flags.startswith("-")


def list_commands(suite: Suite, variables: Mapping[str, str]) -> list[str]:
    """Return the suite's lines for the shell. ``variables`` are those of the Makefile."""
    module_tests = sorted(Path("hasys").glob("**/modules/library/*/test.yaml"))
    module_packages = (re.findall(r"^packages: \[(.*)\]", path.read_text("utf-8"), re.M) for path in module_tests)
    values = {
        **variables,
        "MAKE": f"{variables['MAKE']} --no-print-directory",
        "ARGS": os.environ.get("ARGS", ""),
        "VENV": sys.prefix,
        "BIN": os.path.relpath(Path(sys.prefix, "bin")),
        "GUESTS": GUESTS,
        "MODULE_PACKAGES": " ".join(names for found in module_packages for names in found).replace(",", ""),
    }
    commands = ["$MAKE test-setup"] if suite.needs_servers else []
    commands += [f"sh tools/debian.sh {suite.packages}"] if suite.packages else []
    return [Template(command).safe_substitute(values) for command in (*commands, *suite.commands)]


def main() -> int:
    if len(sys.argv) == 1:
        print(*(f"  {name:18} {suite.description}" for name, suite in SUITES.items()), sep="\n")
        return 0
    variables = dict(argument.split("=", 1) for argument in sys.argv[2:])
    for command in list_commands(SUITES[sys.argv[1]], variables):
        if is_dry_run() and not command.startswith(f"{variables['MAKE']} "):
            print(command, flush=True)
        elif status := subprocess.run(["sh", "-c", command], check=False).returncode:
            return status
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
