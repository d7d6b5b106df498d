"""Edit the lists of paths and units that a group intentionally leaves on each node.

Each function returns whether it changed the spec.
"""

import posixpath
from collections.abc import Iterable, MutableSequence

from hasys.model.protected_paths import is_within
from hasys.v1 import objects_pb2 as pb


def add_local_paths(spec: pb.GroupSpec, paths: Iterable[str]) -> bool:
    """Stop reporting data at or below these absolute paths."""
    return _assign(spec.local_paths, {*spec.local_paths, *map(posixpath.normpath, paths)})


def remove_local_paths(spec: pb.GroupSpec, paths: Iterable[str]) -> bool:
    """Remove these paths, and those below them, from the list."""
    roots = list(map(posixpath.normpath, paths))
    kept = {path for path in spec.local_paths if not any(is_within(path, root) for root in roots)}
    return _assign(spec.local_paths, kept)


def add_local_units(spec: pb.GroupSpec, units: Iterable[str]) -> bool:
    """Stop reporting that the group uses these services."""
    return _assign(spec.local_units, {*spec.local_units, *units})


def remove_local_units(spec: pb.GroupSpec, units: Iterable[str]) -> bool:
    """Remove these services from the list."""
    return _assign(spec.local_units, set(spec.local_units).difference(units))


def _assign(field: MutableSequence[str], values: set[str]) -> bool:
    if set(field) == values:
        return False
    field[:] = sorted(values)
    return True
