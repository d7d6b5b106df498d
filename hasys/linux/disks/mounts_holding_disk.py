"""Determine which mounts in a mount table keep a disk in use. This module does no I/O."""

from collections.abc import Callable, Collection, Sequence

from hasys.model.mount_table import Mount

_LAYER_OPTIONS = frozenset({"lowerdir", "lowerdir+", "datadir+", "upperdir", "workdir"})
"""The overlayfs options that name directories on other file systems (Linux Documentation/filesystems/overlayfs.rst)."""


def is_mount_of(mount: Mount, numbers: Collection[str], number_of: Callable[[str], str]) -> bool:
    """Return whether this is a mount of one of these devices.

    Some file systems, such as btrfs, have a device number of their own, so their source is checked instead.
    """
    if mount.device in numbers or not mount.device.startswith("0:") or not mount.source.startswith("/dev/"):
        return mount.device in numbers
    source = number_of(mount.source)
    return bool(source) and source in numbers


def find_related_mounts(
    table: Sequence[Mount], numbers: Collection[str], number_of: Callable[[str], str], point: str = ""
) -> tuple[Mount, ...]:
    """Return the mounts of the devices, the mounts on top of them, and the overlays with a layer on them.

    The result is in an order in which they can be unmounted. ``point`` is where the disk was mounted, in case it no
    longer is.
    """
    related = {m.id for m in table if is_mount_of(m, numbers, number_of)}
    while True:
        overlays = {
            m.device for m in table if m.type == "overlay" and _has_overlay_layer_on_mounts(m, table, related, point)
        }
        added = {m.id for m in table if m.parent in related or m.device in overlays} - related
        if not added:
            break
        related |= added
    depth = _mount_tree_depths(table)
    return tuple(sorted((m for m in reversed(table) if m.id in related), key=lambda m: -depth[m.id]))


def is_below(path: str, directory: str) -> bool:
    """Return whether ``path`` is ``directory`` or lies inside it."""
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def _has_overlay_layer_on_mounts(
    overlay: Mount, table: Sequence[Mount], mount_ids: Collection[int], point: str
) -> bool:
    return any(_is_on_mounts(path, table, mount_ids, point) for path in layers(overlay))


def layers(overlay: Mount) -> tuple[str, ...]:
    """Return the directories that make up an overlay."""
    pairs = (option.partition("=") for option in overlay.options)
    return tuple(path for key, _, value in pairs if key in _LAYER_OPTIONS for path in value.split(":") if path)


def _is_on_mounts(path: str, table: Sequence[Mount], mount_ids: Collection[int], point: str) -> bool:
    """Return whether the path is on one of the mounts. Only the table is used, because a file system may hang."""
    containing = max((m for m in table if is_below(path, m.point)), key=lambda m: len(m.point), default=None)
    if containing is not None and containing.id in mount_ids:
        return True
    return bool(point) and is_below(path, point) and (containing is None or not is_below(containing.point, point))


def _mount_tree_depths(table: Sequence[Mount]) -> dict[int, int]:
    """Return the number of ancestors of each mount."""
    parents = {m.id: m.parent for m in table}
    depths: dict[int, int] = {}
    for start in parents:
        chain, current = [], start
        while current in parents and current not in depths and current not in chain:
            chain.append(current)
            current = parents[current]
        depth = depths.get(current, -1)
        for mount_id in reversed(chain):
            depth += 1
            depths[mount_id] = depth
    return depths
