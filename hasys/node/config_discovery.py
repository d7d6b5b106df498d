"""Find the configuration of the node that a command runs on."""

from __future__ import annotations

import os
from pathlib import Path

from hasys.config import CONFIG_VARIABLE, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import Refused
from hasys.node import paths as node_paths
from hasys.node.machine_identity import load_local_members


def load_local_config(path: Path | None = None) -> NodeConfig:
    """Load ``path``, or else the node whose agent started this command, or else the only member on this machine.

    Raises :class:`Refused` if this machine hosts no member or several.
    """
    if explicit := path or os.environ.get(CONFIG_VARIABLE):
        return load(Path(explicit))
    if node_paths.CLUSTERS_DIR.is_dir() and not os.access(node_paths.CLUSTERS_DIR, os.R_OK):
        raise Refused(f"only root can read {node_paths.CLUSTERS_DIR}; run this command with sudo")
    members = load_local_members(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml"))
    if not members:
        raise Refused(
            f"no member in {node_paths.CLUSTERS_DIR} has an address of this machine: name its node.yaml with --config"
        )
    if len(members) > 1:
        raise Refused(f"this machine is {len(members)} members; name the node.yaml of one with --config")
    return members[0]
