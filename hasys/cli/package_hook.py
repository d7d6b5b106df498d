"""The program that dpkg, apt and dnf run before and after they change packages.

apt runs dpkg several times, and a service can stay stopped in between. An upgrade therefore lasts until the hook of
apt itself ends it. :mod:`hasys.node.installation.package_hook_files` configures the calls.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import struct
import sys
from pathlib import Path

from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.reconciler.host.package_upgrades import PackageUpgrade

_FLOCK_STRUCT = "hhqqi"


def find_frontend() -> list[int]:
    """Return the PID of the program, such as apt, that holds the lock of dpkg's front ends, or no PID."""
    try:
        with Path(os.environ.get("DPKG_ADMINDIR", "/var/lib/dpkg"), "lock-frontend").open("rb") as file:
            reply = fcntl.fcntl(file, fcntl.F_GETLK, struct.pack(_FLOCK_STRUCT, fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
    except OSError:
        return []
    lock_type, *_, pid = struct.unpack(_FLOCK_STRUCT, reply)
    return [pid] if lock_type != fcntl.F_UNLCK and pid > 0 else []


def _print(message: str) -> None:
    from hasys.cli.output_translation import warn  # Most runs print nothing, and each one delays dpkg.

    warn(concat("hasys: ", message))


def main() -> int:
    """Run the action in ``sys.argv``."""
    parser = argparse.ArgumentParser(description="Tell this node that dpkg is running. For internal use only.")
    parser.add_argument("config", type=Path)
    parser.add_argument("action", choices=("begin", "end"))
    parser.add_argument("pids", type=int, nargs="*", help="the PID of dpkg")
    parser.add_argument("--frontend", action="store_true", help="the front end, such as apt, has finished")
    args = parser.parse_args()
    has_frontend = args.frontend or (args.action == "begin" and "DPKG_FRONTEND_LOCKED" in os.environ)
    try:
        upgrade = PackageUpgrade(load(args.config), _print)
        run_action = upgrade.begin if args.action == "begin" else upgrade.end
        run_action([*args.pids, *(find_frontend() if has_frontend else ())])
    except (HasysError, OSError) as error:
        _print(
            msg(
                "package_hook.failed",
                "the package hook failed, and the package manager continues without it: {error}",
                error=error,
            )
        )
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
