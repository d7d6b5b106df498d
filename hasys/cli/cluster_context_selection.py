"""Selection of the client settings (the context) that determine which cluster a command talks to.

The sources are, in order: ``--context`` before or after the command name, ``HASYS_CONTEXT``, the user's configuration
directory, and, for root, the one cluster that this machine belongs to.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.node import paths as node_paths
from hasys.portable import host

_META_KEY = "hasys.cli.cluster_context_selection"


class NoClusterConfigured(ConfigRefused):
    """The user selected no cluster, and this machine has the settings of none."""


def store_context_option(ctx: click.Context, parameter: click.Parameter, value: str | None) -> None:
    """Store the value of ``--context``. This is a click callback, and the last occurrence of the option wins."""
    if value:
        ctx.find_root().meta[_META_KEY] = value


def context_option[CommandFunction: Callable[..., Any]](command: CommandFunction) -> CommandFunction:
    """Add ``--context FILE`` to a command, so that the option is also accepted after the command name."""
    return click.option(
        "--context",
        metavar="FILE",
        type=click.Path(),
        expose_value=False,
        callback=store_context_option,
        help="Client settings file of the cluster to use.",
    )(command)


def context_path() -> Path:
    """Return the path of the client settings. The file need not exist; reading it then fails with a helpful error."""
    explicit, user_path = _explicit_context_path(), _user_context_path()
    return explicit or (user_path if user_path.exists() else _machine_context_path() or user_path)


def require_context_path() -> Path:
    """Return the path of the client settings for connecting to a cluster.

    Raises ``ConfigRefused`` with advice if the user named no settings and there are none in the default locations.
    """
    path = context_path()
    if _explicit_context_path() is None and not path.exists():
        suggestion = _guess_context_path()
        unreadable = node_paths.CLUSTERS_DIR.is_dir() and not os.access(node_paths.CLUSTERS_DIR, os.R_OK)
        if not host.is_administrator() and (
            unreadable or (suggestion and suggestion.is_relative_to(node_paths.CLUSTERS_DIR))
        ):
            raise ConfigRefused(
                msg(
                    "context.needs_root",
                    "{path}: no such file; only root can read the settings in {clusters_dir}, so run the "
                    "command with sudo",
                    path=path,
                    clusters_dir=node_paths.CLUSTERS_DIR,
                )
            )
        if not suggestion:
            raise NoClusterConfigured(
                msg(
                    "context.no_cluster",
                    t"{path}: no such file; this machine is not in a cluster. Create one with 'hasys init', "
                    t"join one with 'hasys join TOKEN', or select a remote cluster with --context FILE (its "
                    t"client.yaml)",
                )
            )
        raise ConfigRefused(
            msg("context.not_selected", t"{path}: no such file; select a cluster: export HASYS_CONTEXT={suggestion}")
        )
    return path


def current_cluster_dir() -> Path:
    """Return the cluster directory of the current context, which holds ``client/``, ``ca/`` and the member
    directories.
    """
    settings = require_context_path().expanduser().resolve()
    return settings.parent if settings.is_dir() else settings.parent.parent


def _explicit_context_path() -> Path | None:
    value = click.get_current_context().find_root().meta.get(_META_KEY) or os.environ.get("HASYS_CONTEXT")
    return Path(value) if value else None


def _user_context_path() -> Path:
    return host.user_config_dir() / "hasys" / "client.yaml"


def _machine_context_path() -> Path | None:
    """Return the client settings of this machine's cluster if the user is root and there is exactly one cluster."""
    paths = list(node_paths.CLUSTERS_DIR.glob("*/client/client.yaml")) if host.is_administrator() else []
    return paths[0] if len(paths) == 1 else None


def _guess_context_path() -> Path | None:
    """Return a client.yaml written by ``hasys init`` if there is one in a customary location."""
    roots = (Path.cwd(), node_paths.CLUSTERS_DIR)
    paths = [file for root in roots for depth in ("", "*/") for file in sorted(root.glob(f"{depth}client/client.yaml"))]
    return paths[0] if paths else None
