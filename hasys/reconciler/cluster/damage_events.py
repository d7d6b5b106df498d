"""Turn the notices of damaged files on this node into events."""

import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio

from hasys.api.client.damage_reporter import DamageReporter
from hasys.config import NodeConfig
from hasys.config.state import damage_notices
from hasys.model.errors import HasysError
from hasys.model.manager_protection import SETTINGS_FILE
from hasys.model.service_protection import GENERATED_UNITS_DIR
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.util.async_commands import run_abandonable

log = logging.getLogger(__name__)

POLL_SECONDS = 5.0
"""The interval between searches for notices. The agent polls because other processes and commands also leave them."""


class DamageWatcher:
    """Searches the directories in which other processes keep records, and those in which the agent has found damage."""

    def __init__(self, config: NodeConfig, report: Callable[[AgentReport], Awaitable[object]]) -> None:
        member, cluster = config.path.parent, config.path.parent.parent
        self._directories = {config.data_dir, config.quarantine_index_dir, config.data_dir / "preparation"}
        self._directories |= {config.run_dir, member, member / "unprotect", cluster, cluster / "client"}
        self._directories |= {Path(GENERATED_UNITS_DIR), Path(SETTINGS_FILE).parent}
        self._tasks = config.data_dir / "tasks"
        self._in_thread = in_thread = run_abandonable
        self._reporter = DamageReporter(config.name, lambda event: report(AgentReport(events=(event,))), in_thread)

    async def run(self) -> None:
        """Report notices until cancelled."""
        while True:
            await anyio.sleep(POLL_SECONDS)
            try:
                tasks = await self._in_thread(lambda: set(self._tasks.glob("*")))
                await self._reporter.report_notices(self._directories | tasks | damage_notices.own_directories)
            except (HasysError, OSError) as error:
                log.debug("cannot report damaged files yet: %s", error)
