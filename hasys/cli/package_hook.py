"""The program that dpkg, apt and dnf run before and after they change packages.

apt runs dpkg several times, and a service can stay stopped in between. An upgrade therefore lasts until the hook of
apt itself ends it. :mod:`hasys.node.installation.package_hook_files` configures the calls.
"""

import argparse
import os
import sys
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.node.installation.package_hook_files import hook_command
from hasys.reconciler.host.package_upgrades import PackageUpgrade
from hasys.reconciler.upgrades.hook import VersionHook
from hasys.resources.systemd_unit.upgrades.scripts import Wrappers
from hasys.util.package_holds import find_frontend
lazy from hasys.cli.output_translation import translate, warn  # Most runs print nothing, and each one delays dpkg.

_ACTION_VARIABLE = "DPKG_HOOK_ACTION"


def _print(message: str) -> None:
    warn(concat("hasys: ", message))


def _translate(message: str) -> str:
    return translate(concat("hasys: ", message), err=True)


def _begin(config: NodeConfig, pids: list[int], incoming: list[str]) -> None:
    PackageUpgrade(config, _print).begin(pids)
    if not Wrappers(config.run_dir).close():
        return
    versions = VersionHook(config, _print)
    versions.observe(begins_run=True)
    versions.warn_of_network(incoming)
    if pids and os.environ.get(_ACTION_VARIABLE) == "configure":
        versions.wrap_scripts(pids[0], lambda name: hook_command(config, f"configured --package {name}"), _translate)
    # If a program other than its front end has the lock, dpkg will give up without its last hook.
    elif pids and os.environ.get(_ACTION_VARIABLE) == "install" and set(find_frontend()) <= set(pids):
        versions.allow_starts(pids[0])


def _end(config: NodeConfig, pids: list[int], *, is_frontend: bool) -> None:
    try:
        wrappers = Wrappers(config.run_dir)
        could_start = wrappers.are_starters_in_path()
        if wrappers.close(pids) and not is_frontend:
            versions = VersionHook(config, _print)
            versions.observe(begins_run=False)
            if os.environ.get(_ACTION_VARIABLE) == "install":
                versions.advise_on_unwrapped(could_start=could_start)
    finally:
        PackageUpgrade(config, _print).end(pids)


def main() -> int:
    """Run the action in ``sys.argv``."""
    parser = argparse.ArgumentParser(description="Tell this node that dpkg is running. For internal use only.")
    parser.add_argument("config", type=Path)
    parser.add_argument("action", choices=("begin", "end", "configured", "announce"))
    parser.add_argument("pids", type=int, nargs="*", help="the PID of dpkg")
    parser.add_argument("--frontend", action="store_true", help="the front end, such as apt, has finished")
    parser.add_argument("--package", default="", help="the package whose script has succeeded")
    parser.add_argument("--file", action="append", default=[], help="NAME=PATH of an RPM file that dnf will install")
    parser.add_argument("--incoming", action="append", default=[], help="a package that dnf proposes to install")
    args = parser.parse_args()
    has_frontend = args.frontend or (args.action == "begin" and "DPKG_FRONTEND_LOCKED" in os.environ)
    try:
        config, pids = load(args.config), [*args.pids, *(find_frontend() if has_frontend else ())]
        if args.action == "begin":
            _begin(config, pids, args.incoming)
        elif args.action == "end":
            _end(config, pids, is_frontend=args.frontend)
        elif args.action == "announce":
            VersionHook(config, _print).announce(dict(file.split("=", 1) for file in args.file))
        else:
            VersionHook(config, _print).finish(args.package)
    except (HasysError, OSError) as error:
        _print(
            msg(
                "package_hook.failed", t"the package hook failed, and the package manager continues without it: {error}"
            )
        )
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
