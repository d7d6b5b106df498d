"""Keep the settings that can lose acknowledged data in the status of the units that run on this node."""

import logging
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import anyio

from hasys.api.schema.kinds import Resource
from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.node_steps.replies import REPLY_FILE_VARIABLE, read_reply
from hasys.config import CONFIG_VARIABLE
from hasys.model.coded_messages import join_texts
from hasys.model.errors import HasysError
from hasys.reconciler.components import Components
from hasys.resources.kind_registration import DATA_RISKS
from hasys.util import async_commands
from hasys.util.commands import untranslated_environment
from hasys.util.files import read_or_empty
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 15.0
RISKY_SECONDS, SAFE_SECONDS = 300.0, 3600.0
"""The pause after a check that has found a risk, and after one that has found none."""
TIMEOUT_SECONDS = 300.0
ListUnits = Callable[[str], Sequence[Resource]]
"""Returns those resources of a group that are units."""


@dataclass(slots=True)
class _Checked:
    start: object
    """Changes when the group or one of its units starts again, after which other settings may apply."""
    due_at: float
    risks: dict[str, str] = field(default_factory=dict)


class RiskWatch:
    """Checks each running group in a child process, because the check reads the files of its services."""

    def __init__(self, agent: Components, list_units: ListUnits) -> None:
        self._agent, self._list_units = agent, list_units
        self._groups: dict[str, _Checked] = {}

    def describe(self, unit: str) -> str:
        """Return the risks of a unit, or ""."""
        return next((item.risks[unit] for item in self._groups.values() if unit in item.risks), "")

    async def run(self) -> None:
        while True:
            await anyio.sleep(POLL_SECONDS)
            starts = {name: start for name in self._agent.cache.groups if (start := self._identify_start(name))}
            self._groups = {name: item for name, item in self._groups.items() if name in starts}
            for name, start in starts.items():
                item = self._groups.setdefault(name, _Checked(None, 0.0))
                if item.start != start:  # A service that has just started gets one more pause to open its files.
                    item.start, item.due_at = start, 0.0
                elif anyio.current_time() >= item.due_at:
                    await self._check(name, item)

    def _identify_start(self, name: str) -> object:
        """Return None unless the group has units, and all of them run here."""
        units = self._list_units(name)
        if all((unit.status.node, unit.status.state) == (self._agent.node, "Running") for unit in units):
            return [(unit.metadata.name, unit.status.epoch, unit.status.restarts) for unit in units] or None
        return None

    async def _check(self, name: str, item: _Checked) -> None:
        item.due_at = anyio.current_time() + RISKY_SECONDS
        try:
            item.risks = await self._find_risks(name)
        except (HasysError, OSError) as error:
            log.warning("%s: cannot check the settings of the services: %s", name, error)
        else:
            item.due_at += 0 if item.risks else SAFE_SECONDS - RISKY_SECONDS

    async def _find_risks(self, name: str) -> dict[str, str]:
        config, call = self._agent.config, service_steps.find_data_risks(name)
        file = config.run_dir.absolute() / "data-risks.reply"
        variables = {CONFIG_VARIABLE: str(config.path.absolute()), REPLY_FILE_VARIABLE: str(file)}
        file.unlink(missing_ok=True)
        argv, environment = (sys.executable, "-P", "-m", *call.command), untranslated_environment() | variables
        await async_commands.run(argv, timeout=TIMEOUT_SECONDS, environment=environment, cwd="/")
        reply = read_reply(call.step, pb.RunResult(reply=read_or_empty(file).decode()))
        return {unit: join_texts("; ", findings.warnings) for unit, findings in reply.items()}


def wire(agent: Components, list_units: ListUnits) -> None:
    watch = RiskWatch(agent, list_units)
    agent.services[DATA_RISKS] = watch.describe
    agent.start(watch)
