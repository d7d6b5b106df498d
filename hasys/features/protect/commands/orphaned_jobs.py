"""Find the scheduled jobs that ``hasys config delete group`` has left behind their gate."""

import os

from hasys.model.scheduled_jobs import gate_program
from hasys.node.config_discovery import load_local_config


def find_gated_node(group: str) -> str:
    """Return the name of this node if it has the gate of the group, and otherwise ""."""
    return load_local_config().name if os.path.exists(gate_program(group)) else ""
