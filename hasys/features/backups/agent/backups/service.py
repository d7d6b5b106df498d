"""Run one schedule for each group of this node that has backups, and serve the requests for them."""

import shutil
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import anyio

from hasys.api.schema.node_steps.backup_steps import RepositoryInfo, SnapshotPage
from hasys.directories.clone import spare_disk
from hasys.features.backups.agent.backups.host import (
    AgentHost,
    identify_settings,
    list_directories,
    state_directory,
    withdraw_local_status,
)
from hasys.features.backups.agent.backups.interfaces import BackupRequest
from hasys.features.backups.agent.backups.schedule import GroupSchedule
from hasys.features.backups.restic.errors import RepositoryMissing
from hasys.features.backups.restic.repository import cache_directory, open_repository
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.snapshots import REQUESTED, Snapshot
from hasys.reconciler.components import Components
from hasys.util.async_commands import run_abandonable
from hasys.util.waiting import Attempts

SETTINGS_WAIT_SECONDS = 3.0
SPARE_DISK_SECONDS = 10.0
CLEANUP_SECONDS, UNUSED_SECONDS = 3600.0, 2 * 86_400.0


@dataclass
class _Running:
    """A schedule, and the scopes of its tasks."""

    settings: tuple[str, str, str]
    schedule: GroupSchedule
    scopes: set[anyio.CancelScope] = field(default_factory=set)


class BackupService:
    """The groups share no lock and no process, so the repository of one cannot hold up another."""

    def __init__(self, agent: Components) -> None:
        self._agent = agent
        self._groups: dict[str, _Running] = {}
        self._spec_version = -1
        agent.cache_listeners.append(self._follow_specs)

    async def run(self) -> None:
        """Remove the caches and the metadata that no group needs any longer, until cancelled."""
        self._follow_specs()
        self._agent.tasks.start_soon(self._watch_spare_disk)
        while True:
            await anyio.sleep(CLEANUP_SECONDS)
            if self._agent.cache.synced:
                root, config = state_directory(self._agent), self._agent.config
                used = {root / "groups" / name for name in self._groups}
                used |= {cache_directory(config, running.settings[1]) for running in self._groups.values()}
                await run_abandonable(_remove_unused, root, used)

    async def _watch_spare_disk(self) -> None:
        """The workers look after only the clones on their own disks."""
        cache, cluster = self._agent.cache, self._agent.config.cluster
        while True:
            await anyio.sleep(SPARE_DISK_SECONDS)
            if cache.synced:
                paths = [path for name in self._groups for path in list_directories(self._agent, name)]
                await run_abandonable(spare_disk.remove_unwanted, cluster, paths)

    async def back_up(self, group: str, reason: str = REQUESTED, labels: Mapping[str, str] | None = None) -> Snapshot:
        """Back up this node's replica. If the caller is cancelled, the backup continues. Raises ``HasysError``."""
        running = await self._find(group)
        return await self._start(running, partial(running.schedule.back_up, BackupRequest(reason, labels or {})))()

    async def check_repository(self, group: str) -> None:
        running = await self._find(group)
        await self._start(running, running.schedule.maintain)()

    async def list_snapshots(self, repository: str, secrets: str, group: str = "", before: float = 0.0) -> SnapshotPage:
        snapshots = await open_repository(self._agent.config, repository, secrets).snapshots(group)
        return SnapshotPage(tuple(item for item in snapshots if not before or item.time < before))

    async def open_repository(self, repository: str, secrets: str, create: bool = False) -> RepositoryInfo:
        opened = open_repository(self._agent.config, repository, secrets)
        with suppress(RepositoryMissing):
            return RepositoryInfo(await opened.read_id())
        if not create:
            return RepositoryInfo("")
        is_new = await opened.initialize()
        return RepositoryInfo(await opened.read_id(), is_new)

    async def _find(self, group: str) -> _Running:
        self._follow_specs()
        async for _ in Attempts(SETTINGS_WAIT_SECONDS):  # A request can overtake the settings that preceded it.
            if group in self._groups:
                break
        if group not in self._groups:
            raise Refused(
                msg(
                    "group_backup.not_on_node",
                    t"{self._agent.node} knows of no backups of {group}; set them up with "
                    t"'hasys data backup {group} --repository REPOSITORY'",
                )
            )
        return self._groups[group]

    def _follow_specs(self) -> None:
        cache = self._agent.cache
        if not cache.synced or cache.spec_version == self._spec_version:
            return
        self._spec_version = cache.spec_version
        wanted = {
            name: identify_settings(group)
            for name, group in cache.groups.items()
            if group.spec.backup.secrets and any(node.name == self._agent.node for node in group.spec.nodes)
        }
        for name, running in list(self._groups.items()):
            if wanted.get(name) != running.settings:
                for scope in self._groups.pop(name).scopes:
                    scope.cancel()
                withdraw_local_status(self._agent, name)
        for name in wanted.keys() - self._groups.keys():
            withdraw_local_status(self._agent, name)
            running = _Running(wanted[name], GroupSchedule(AgentHost(self._agent, cache.groups[name])))
            self._groups[name] = running
            self._start(running, running.schedule.run)

    def _start[T](self, running: _Running, work: Callable[[], Awaitable[T]]) -> Callable[[], Awaitable[T]]:
        """Start work that only a change of the settings cancels. Return a function that waits for its result."""
        scope, ended = anyio.CancelScope(), anyio.Event()
        result: T | HasysError = Refused(
            msg("group_backup.settings_changed", "the backup settings have changed meanwhile")
        )

        async def perform() -> None:
            nonlocal result
            try:
                with scope:
                    result = await work()
            except HasysError as e:
                result = e
            finally:
                running.scopes.discard(scope)
                ended.set()

        async def wait() -> T:
            await ended.wait()
            if isinstance(result, HasysError):
                raise result
            return result

        running.scopes.add(scope)
        self._agent.tasks.start_soon(perform)
        return wait


def _remove_unused(root: Path, used: set[Path]) -> None:
    for directory in {*root.glob("groups/*"), *root.glob("cache/*")} - used:
        with suppress(OSError):
            # A restore can be reading a repository that no group names.
            if time.time() - directory.stat().st_mtime > UNUSED_SECONDS:
                shutil.rmtree(directory)
