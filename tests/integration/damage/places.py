"""The places of a node's files below the directory of one test."""

import getpass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from hasys.config import NodeConfig


def node_config(root: Path) -> Any:
    """Return the paths of a :class:`NodeConfig`, without the certificates that a whole one needs."""
    config = object.__new__(NodeConfig)
    paths = {"path": "node.yaml", "data_dir": "data", "run_dir": "run", "certificate": "node.crt"}
    for field, name in paths.items():
        object.__setattr__(config, field, root / name)
    return config


def postgres_cluster(root: Path) -> Any:
    return SimpleNamespace(data=root / "postgresql" / "main", user=getpass.getuser())
