"""The paths that a directory worker shares with other processes."""

from pathlib import Path

METADATA_DIR = ".hasys"
SPARE_DISK = "/var/lib/hasys/clones"
"""A file system that is mounted here holds the clones of backups."""
BACKUP_WORKSPACE = f"{METADATA_DIR}/snapshot"
"""Holds the clone that backups keep, and its index."""
DRILL_CLONE, DRILL_WORKSPACE = f"{METADATA_DIR}/drill", f"{METADATA_DIR}/drill-index"
RESTORE_MARKER = "trusted.hasys_restore"
"""The replicated extended attribute that the root of a directory has while a restore replaces its files."""


def control_socket_path(run_dir: Path, group: str) -> Path:
    """Return the path at which a group's worker listens for the agent."""
    return run_dir / "directories" / f"{group}.sock"


def handoff_socket_path(run_dir: Path, group: str) -> Path:
    """Return the path of the socket through which a directory worker is handed connections from other nodes.

    Each datagram carries one connection.

    See :mod:`hasys.directories.replication_listener`.
    """
    return run_dir / "directories" / f"{group}.door"


def spare_socket_path(run_dir: Path, group: str) -> Path:
    """Return the path at which the agent listens for a worker that was started with ``--spare``."""
    return run_dir / "directories" / f"{group}.next"


def clone_socket_path(run_dir: Path, group: str) -> Path:
    """Return the path at which a group's worker listens for clone processes."""
    return run_dir / "directories" / f"{group}.copy"
