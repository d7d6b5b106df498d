"""Turn the replicated directories of a node back into ordinary ones when hasys is removed from it.

Workers and their mounts outlive a stop of the node on purpose, because they protect the replicas. After a removal, no
program would be left to take them away.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from hasys.directories.clone import location as clones
from hasys.directories.storage import sole_writer_tracking, standby_read_only_mount
from hasys.directories.storage.scratch_layers import ScratchLayers
from hasys.util import dataclass_json
from hasys.util.files import ensure_private_directory, replace_file


def record_mount_paths(run_dir: Path, group: str, paths: Iterable[str]) -> None:
    """Record where the group's worker may have mounted something. Raises ``OSError``."""
    file = run_dir / "directories" / f"{group}.paths"
    ensure_private_directory(file.parent)
    replace_file(file, dataclass_json.encode(sorted(paths)))


def recorded_mount_paths(run_dir: Path) -> Mapping[str, tuple[str, ...]]:
    """Return the recorded paths by group."""
    paths = {}
    for file in (run_dir / "directories").glob("*.paths"):
        with suppress(OSError, dataclass_json.DecodeError):
            paths[file.stem] = dataclass_json.decode(tuple[str, ...], file.read_bytes())
    return paths


def unmount_all(run_dir: Path) -> None:
    """Remove every mount that the node's workers made. No worker may be running. The files stay as they are."""
    with suppress(OSError):  # dpkg is running if it removes hasys.
        for layer in ScratchLayers(run_dir).detach():
            layer.discard()
    for group, paths in recorded_mount_paths(run_dir).items():
        sole_writer_tracking.release(run_dir, group, paths)
        for path in paths:
            with suppress(OSError):
                standby_read_only_mount.unmount(path)
        clones.remove_clones(paths, force=False)
