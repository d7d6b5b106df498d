"""The disk space that a drill leaves to the real replicas. The rules are those of every clone."""

from hasys.directories.clone.disk_space import RESERVED_BYTES, RESERVED_FRACTION, check_space_for_copy, is_nearly_full

__all__ = ["RESERVED_BYTES", "RESERVED_FRACTION", "check_space_for_copy", "is_nearly_full"]
