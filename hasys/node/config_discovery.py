"""Find the configuration of the node that a command runs on."""

import os
from collections.abc import Iterable
from pathlib import Path

from hasys.config import CONFIG_VARIABLE, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.node import paths as node_paths
from hasys.node.membership.machine_verification import load_local_members
from hasys.portable import host
from hasys.util.certificate_validity import is_same_cluster


def load_local_config(path: Path | None = None) -> NodeConfig:
    """Load ``path``, or else the node whose agent started this command, or else the only member on this machine.

    Raises :class:`Refused` if this machine hosts no member or several.
    """
    if explicit := path or os.environ.get(CONFIG_VARIABLE):
        return load(Path(explicit))
    if node_paths.CLUSTERS_DIR.is_dir() and not os.access(node_paths.CLUSTERS_DIR, os.R_OK):
        raise Refused(
            msg(
                "local_member.root_required",
                "only root can read {path}; run this command with sudo",
                path=node_paths.CLUSTERS_DIR,
            )
        )
    members = load_local_members(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml"))
    if not members:
        raise Refused(
            msg(
                "local_member.not_found",
                "no member in {path} has an address of this machine; specify a node.yaml with --config",
                path=node_paths.CLUSTERS_DIR,
            )
        )
    if len(members) > 1:
        raise Refused(
            msg(
                "local_member.ambiguous",
                "this machine hosts {count} members; specify the node.yaml of one with --config",
                count=len(members),
            )
        )
    return members[0]


def find_own_member(context: Path, path: Path | None = None) -> NodeConfig | None:
    """Return this machine's member of the cluster with these client settings, or None unless the user is its root.

    Raises ``ConfigRefused`` if no member is found and a node.yaml is invalid, since that may be the member's.
    """
    if not host.is_administrator():
        return None
    if explicit := path or os.environ.get(CONFIG_VARIABLE):
        return load(Path(explicit))
    context = context.expanduser().resolve()
    settings_dir = context if context.is_dir() else context.parent
    # Beside a copy of the settings, such as the one in ~/.config/hasys, a node.yaml belongs to some other program.
    is_in_cluster_dir = settings_dir.name == "client" or (settings_dir.parent / "client").is_dir()
    errors: list[ConfigRefused] = []
    members = _load_valid_members(settings_dir.parent.glob("*/node.yaml") if is_in_cluster_dir else (), errors)
    if not members:  # The settings may be a copy, be missing, or belong to another cluster.
        from hasys.api.client import load_context

        members = _load_valid_members(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml"), errors)
        if members and context.exists():
            authority = load_context(context).ca
            members = [member for member in members if is_same_cluster(member.ca, authority)]
    if errors and not members:
        raise errors[0]
    return members[0] if len(members) == 1 else None


def _load_valid_members(files: Iterable[Path], errors: list[ConfigRefused]) -> list[NodeConfig]:
    """Return the members on this machine, and add the error of each invalid file to ``errors``."""
    members: list[NodeConfig] = []
    for file in sorted(files):
        try:
            members += load_local_members([file])
        except ConfigRefused as error:
            errors.append(error)
    return members
