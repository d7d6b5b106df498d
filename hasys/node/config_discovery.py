"""Find the configuration of the node that a command runs on."""

from __future__ import annotations

import os
from pathlib import Path

from hasys.config import CONFIG_VARIABLE, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node import paths as node_paths
from hasys.node.membership.machine_verification import load_local_members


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
