"""The common entry point of a node's processes. It does not import click, so that they can start without it."""

import sys
import traceback
from collections.abc import Callable
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.config.state import records
from hasys.model.errors import ConfigRefused, HasysError
from hasys.portable import IS_WINDOWS, needs_linux
from hasys.util.role_lock import RoleLock

_ROLES_NEEDING_ADDRESS = ("store", "agent")
"""The roles that act as the node in the cluster, and therefore wait for one of its addresses.

The guard is not among them. It starts before the network, and on its own it only fences leftovers.
"""


def hasys_command(config: NodeConfig, *args: str) -> list[str]:
    """Return the argv of a hasys command for this node. It depends on neither ``PATH`` nor the working directory."""
    return [sys.executable, "-P", "-m", "hasys", *args, "--config", str(config.path)]


def run_role(role: str, config: NodeConfig, run: Callable[[NodeConfig], object]) -> None:
    """Take the role's lock and run its process until it is stopped.

    An unexpected error is logged with its traceback.
    """
    if IS_WINDOWS and config.me.role != "Witness":
        raise needs_linux(config.name)
    RoleLock(config.run_dir, role).acquire()
    if records.exists(config.standalone_marker):
        from hasys.node.standalone.notice import describe_standalone

        raise ConfigRefused(describe_standalone(config))
    if role in _ROLES_NEEDING_ADDRESS:
        from hasys.model import key_generation  # It loads OpenSSL, which the supervisor does not need.
        from hasys.node.membership.machine_verification import wait_for_own_address

        if records.is_marked(config.replaced_marker):
            raise ConfigRefused(key_generation.describe_replaced(config.name))
        wait_for_own_address(config)
    if role == ("store" if config.me.has_store else "agent"):
        from hasys.node.certificates import renewal

        renewal.start_watcher(config, hasys_command(config, "cluster", "cert", "keep"))
    try:
        run(config)
    except HasysError:
        raise
    except KeyboardInterrupt:
        return
    except Exception:
        traceback.print_exc()
        sys.exit(1)


def run_core_role(role: str, path: Path) -> None:
    """Run the ``guard``, the ``store`` or the ``agent`` with the node.yaml at ``path``."""
    if role == "guard":
        from hasys.guard.main import run
    elif role == "store":
        from hasys.store.main import run
    else:
        from hasys.reconciler.main import run

    run_role(role, load(path), run)
