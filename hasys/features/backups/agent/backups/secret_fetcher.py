"""Get the backup secrets of this node's groups, if the node was absent when they were distributed.

This must not wait until a backup is due here, because by then the other nodes may be gone.
"""

import logging
import sys

import anyio

from hasys.api.schema.postgresql_replication import list_backup_settings
from hasys.config import NodeConfig
from hasys.features.backups.database_location import uses_group_repository
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.util import async_commands, backup_secrets, commands
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

COMMAND = (sys.executable, "-P", "-m", "hasys.features.backups.steps.setup.fetch")
CHECK_SECONDS, MAX_RETRY_SECONDS, TIMEOUT_SECONDS = 2.0, 60.0, 120.0


class SecretFetcher:
    """Runs the program that fetches a secret set until the node has each one that its groups name."""

    def __init__(self, config: NodeConfig, cache: ObjectCache) -> None:
        self._config, self._cache = config, cache

    async def run(self) -> None:
        complete, delay = set[tuple[str, str]](), CHECK_SECONDS
        while True:
            await anyio.sleep(delay)
            needed = {
                (name, group.spec.backup.secrets): group
                for name, group in self._cache.groups.items()
                if group.spec.HasField("backup") and any(node.name == self._config.name for node in group.spec.nodes)
            }
            complete = {key for key, group in needed.items() if key in complete or await self._provide(group)}
            delay = CHECK_SECONDS if complete == needed.keys() else min(2 * delay, MAX_RETRY_SECONDS)

    async def _provide(self, group: pb.Group) -> bool:
        name, spec = group.metadata.name, group.spec.backup
        try:
            has_set = await anyio.Path(backup_secrets.secrets_directory(self._config.path, spec.secrets)).exists()
            # A bucket's credentials also go to pgBackRest.
            if not has_set or spec.repository.startswith("s3:") or await self._lacks_database_config(group):
                await async_commands.run((*COMMAND, str(self._config.path), name), timeout=TIMEOUT_SECONDS)
        except (commands.CommandError, OSError) as error:
            log.warning("cannot get the backup secrets of %s from another node: %s", name, error)
            return False
        return True

    async def _lacks_database_config(self, group: pb.Group) -> bool:
        name = group.metadata.name
        for backup in list_backup_settings(self._cache.stored_resources(name).values()):
            is_generated = backup.config and uses_group_repository(backup, group.spec.backup.repository, name)
            if is_generated and not await anyio.Path(backup.config).exists():
                return True
        return False
