"""Prepare this node for a run of dpkg, and undo the preparation afterwards.

The dpkg hook (:mod:`hasys.cli.package_hook`) calls this in its own process, so it works without an agent and without
quorum. The agent calls it only to clean up after a dpkg that was killed. Every method blocks.
"""

import fcntl
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.state.quarantine import NoSpace, Origin, Quarantine
from hasys.directories.storage.scratch_layers import Layer, ScratchLayers
from hasys.model.coded_messages import msg
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.systemd_unit import start_blocker
from hasys.util import commands, systemd
from hasys.util.package_holds import PackageHolds

RELOAD_TIMEOUT_SECONDS = 20.0


class PackageUpgrade:
    """The state of this node during a run of dpkg: holds, blocked units and scratch layers."""

    def __init__(self, config: NodeConfig, on_message: Callable[[str], None]) -> None:
        self._config = config
        self._on_message = on_message
        self._holds = PackageHolds(config.run_dir)
        self._layers = ScratchLayers(config.run_dir)

    def begin(self, pids: Iterable[int]) -> None:
        """Prepare the node for as long as one of these processes lives. Raises ``OSError``."""
        with self._lock():
            self._holds.add(pids)
            self._block_standby_units()  # First, so that no service can start on a scratch layer.
            for path, error in self._layers.mount().items():
                self._on_message(
                    msg(
                        "package_hook.no_scratch_layer",
                        "{path} stays read-only, so a package that writes there will fail: {output}",
                        path=path,
                        output=error,
                    )
                )

    def end(self, pids: Iterable[int] = ()) -> None:
        """Release the holds of these processes, and undo the preparation unless others remain. Raises ``OSError``."""
        with self._lock():
            self._holds.release(pids)
            if self._holds.age() is not None:
                return
            layers = self._layers.detach()
            needs_reload = start_blocker.remove_all(systemd.RUNTIME_DIR, self._config.instance)
            for layer in layers:
                self._quarantine_changes(layer)
            if needs_reload:
                systemd.control("daemon-reload", timeout=RELOAD_TIMEOUT_SECONDS)

    def _block_standby_units(self) -> None:
        """Block the units that this node could run for a group but has not started. Its stop blocks any other one."""
        if not systemd.is_running():
            return
        records, needs_reload = RuntimeRecords(self._config.run_dir / "resources"), False
        for unit, resources in self._units().items():
            needs_reload |= start_blocker.prepare(systemd.RUNTIME_DIR, unit, self._config.instance)
            if not any(records.read(*resource) for resource in resources):
                needs_reload |= start_blocker.block(systemd.RUNTIME_DIR, unit, self._config.instance)
                if any(records.read(*resource) for resource in resources):  # A failover came in between.
                    start_blocker.allow(systemd.RUNTIME_DIR, unit)
        if needs_reload:
            systemd.control("daemon-reload", timeout=RELOAD_TIMEOUT_SECONDS)

    def _units(self) -> dict[str, list[tuple[str, str]]]:
        """Return the units of this node's groups, each with the group and name of its resources."""
        objects = persistent_object_cache.read_objects(self._config)
        groups = {
            obj.group.metadata.name
            for obj in objects
            if any(node.name == self._config.name for node in obj.group.spec.nodes)
        }
        units = defaultdict(list)
        for resource in (obj.systemd_unit for obj in objects if obj.systemd_unit.metadata.group in groups):
            units[resource.spec.unit].append((resource.metadata.group, resource.metadata.name))
        return units

    def _quarantine_changes(self, layer: Layer) -> None:
        """Keep the files that packages changed in a layer, such as new default settings, and discard the layer."""
        directory = layer.directory
        if changed := layer.changed_files():
            reason = "a package changed these files on a Standby, where the changes cannot be replicated"
            origin = Origin("ReplicatedDirectory", directory.group, directory.name, directory.path, reason)
            quarantine = Quarantine(self._config.quarantine_index_dir)
            try:
                entry = quarantine.begin(origin, self._config.data_dir / "package-changes", _total_size(changed))
                for name, file in changed.items():
                    (entry.location / name).parent.mkdir(parents=True, exist_ok=True)
                    copy = ("cp", "--archive", "-T", "--", file, entry.location / name)
                    commands.run(copy, timeout=commands.UNTIL_STALLED)
                location = quarantine.mark_entry_complete(entry).location
            except (NoSpace, OSError) as error:
                self._on_message(f"{directory.path}: {error}")
                return  # The layer stays in memory, and the end of the next upgrade tries again.
            self._on_message(
                msg(
                    "package_hook.changes_kept",
                    "the changes to {path} ({names}) were not applied, because this node was a Standby of {group}. "
                    "They are in {location}; if you need them, copy them to the Active",
                    path=directory.path,
                    names=", ".join([*sorted(changed)[:5], *["..."] * (len(changed) > 5)]),
                    group=directory.group,
                    location=location,
                )
            )
        layer.discard()

    @contextmanager
    def _lock(self) -> Iterator[None]:
        with (self._config.run_dir / "package-upgrade.lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield


def _total_size(files: dict[str, Path]) -> int:
    return sum(file.lstat().st_size for file in files.values())
