"""The node service that backs up groups. The agent loads it like a kind, when a group or a step needs it."""

from functools import partial

from hasys.api.schema.node_steps import backup_steps
from hasys.features.backups.agent.backups.interfaces import BACKUPS
from hasys.features.backups.agent.backups.secret_fetcher import SecretFetcher
from hasys.features.backups.agent.backups.service import BackupService
from hasys.features.backups.agent.drill_snapshots import find_snapshot
from hasys.features.drills.agent.backups import FIND_SNAPSHOT, FindSnapshot
from hasys.reconciler.components import Components


async def wire(agent: Components) -> None:
    agent.services[BACKUPS] = service = BackupService(agent)
    finder: FindSnapshot = partial(find_snapshot, agent.config, agent.cache)
    agent.services[FIND_SNAPSHOT] = finder
    agent.step_handlers.update(
        [
            backup_steps.back_up.handled_by(service.back_up),
            backup_steps.check_repository.handled_by(service.check_repository),
            backup_steps.list_snapshots.handled_by(service.list_snapshots),
            backup_steps.open_repository.handled_by(service.open_repository),
        ]
    )
    agent.start(service, SecretFetcher(agent.config, agent.cache))
