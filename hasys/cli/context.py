"""Which cluster a command speaks to: ``--context`` before or after it, else the environment, else home."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from hasys.model.errors import ConfigRefused

_META_KEY = "hasys.cli.context"
CLUSTERS_DIR = Path("/etc/hasys")
"""Below it each cluster has its home on this machine: ``/etc/hasys/CLUSTER``."""
_Command = TypeVar("_Command", bound=Callable[..., Any])


def remember_context(ctx: click.Context, parameter: click.Parameter, value: str | None) -> None:
    """Callback of ``--context``: the one given last (nearest to the command's own arguments) counts."""
    if value:
        ctx.find_root().meta[_META_KEY] = value


def context_option(command: _Command) -> _Command:
    """Accept ``--context FILE`` after the command as well."""
    return click.option(
        "--context",
        metavar="FILE",
        type=click.Path(),
        expose_value=False,
        callback=remember_context,
        help="Client settings of a cluster.",
    )(command)


def context_path() -> Path:
    """The client settings to use. The file need not exist; reading it says so with the mend."""
    explicit, user_path = _explicit_context_path(), _user_context_path()
    return explicit or (user_path if user_path.exists() else _machine_context_path() or user_path)


def require_context_path() -> Path:
    """The same, to speak to the cluster. Raises ``ConfigRefused`` when none were named and there are none at home."""
    path = context_path()
    if _explicit_context_path() is None and not path.exists():
        suggestion = _guess_context_path()
        unreadable = CLUSTERS_DIR.is_dir() and not os.access(CLUSTERS_DIR, os.R_OK)
        if os.geteuid() != 0 and (unreadable or (suggestion and suggestion.is_relative_to(CLUSTERS_DIR))):
            raise ConfigRefused(f"{path}: No such file: the settings in {CLUSTERS_DIR} are for root: type it with sudo")
        if not suggestion:
            raise ConfigRefused(
                f"{path}: No such file: this machine belongs to no cluster: 'hasys init' creates one, 'hasys join"
                " TOKEN' makes it a member; for another machine's cluster: --context FILE (its client.yaml)"
            )
        raise ConfigRefused(f"{path}: No such file: say which cluster: export HASYS_CONTEXT={suggestion}")
    return path


def current_cluster_dir() -> Path:
    """The home of the cluster that is spoken to: the folder with ``client/``, the members' folders and ``ca/``."""
    settings = require_context_path().expanduser().resolve()
    return settings.parent if settings.is_dir() else settings.parent.parent


def _explicit_context_path() -> Path | None:
    value = click.get_current_context().find_root().meta.get(_META_KEY) or os.environ.get("HASYS_CONTEXT")
    return Path(value) if value else None


def _user_context_path() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "hasys" / "client.yaml"


def _machine_context_path() -> Path | None:
    """For root alone: the settings of the one cluster that this machine belongs to."""
    paths = list(CLUSTERS_DIR.glob("*/client/client.yaml")) if os.geteuid() == 0 else []
    return paths[0] if len(paths) == 1 else None


def _guess_context_path() -> Path | None:
    """The client.yaml that 'hasys init' wrote, if it is where people put it."""
    roots = (Path.cwd(), CLUSTERS_DIR)
    paths = [file for root in roots for depth in ("", "*/") for file in sorted(root.glob(f"{depth}client/client.yaml"))]
    return paths[0] if paths else None
