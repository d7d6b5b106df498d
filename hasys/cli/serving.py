"""Runs one process of a node. This module does not import click, so that the guard can start without it."""

from __future__ import annotations

import sys
import traceback
from collections.abc import Callable
from pathlib import Path

from hasys.cli import exits
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.model.errors import HasysError
from hasys.processes import RoleLock

_ROLES_NEEDING_ADDRESS = ("store", "agent")
"""Roles that act as the node. The guard starts before the network, and alone it only fences what is left."""


def hasys_command(config: NodeConfig, *args: str) -> list[str]:
    """The command line of one of our own commands for this node, independent of PATH and of the working directory."""
    return [sys.executable, "-P", "-m", "hasys", *args, "--config", str(config.path)]


def run_role(role: str, config: NodeConfig, run: Callable[[NodeConfig], object]) -> None:
    """Run one process of a node until it is told to stop. Its own faults go to its log in full."""
    RoleLock(config.run_dir, role).acquire()
    if role in _ROLES_NEEDING_ADDRESS:
        from hasys.cli.home import wait_for_own_address

        wait_for_own_address(config)
    if role == ("store" if config.me.has_store else "agent"):
        from hasys.cli import certkeeping

        certkeeping.start_watcher(config, hasys_command(config, "cert", "keep"))
    try:
        run(config)
    except HasysError:
        raise
    except KeyboardInterrupt:
        return
    except Exception:
        traceback.print_exc()
        sys.exit(exits.REFUSED)


def run_guard(path: Path) -> None:
    """Run the guard of the node that ``path`` configures, and end the process as the command line does on an error."""
    from hasys.guard.main import run

    try:
        run_role("guard", load(path), run)
    except (HasysError, OSError) as error:
        from hasys.cli.lazy import exit_with_error

        exit_with_error(error)
