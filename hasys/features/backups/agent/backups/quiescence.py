"""Freeze the applications of a group for the moment of its clone. A failure makes the backup crash-consistent."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from hasys.api.schema.kinds import Resource, resource_kind
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.snapshots import QUIESCED_LABEL
from hasys.reconciler.components import Components
from hasys.resources.application.kind_registration import QUIESCING


class Quiescence:
    """The freeze for one backup, and its result."""

    def __init__(self, agent: Components, group: str, *, is_wanted: bool) -> None:
        self._agent = agent
        self.applications = [
            resource
            for _, resource in sorted(agent.cache.stored_resources(group).items())
            if is_wanted and resource_kind(resource).quiesce(resource) is not None
        ]
        self.warnings: list[str] = []
        self._held = 0

    @property
    def labels(self) -> dict[str, str]:
        if not self.applications:
            return {}
        return {QUIESCED_LABEL: "yes" if self._held == len(self.applications) else "no"}

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            for application in self.applications:
                await stack.enter_async_context(self._hold(application))
            yield

    @asynccontextmanager
    async def _hold(self, application: Resource) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(self._agent.services[QUIESCING].hold(application))
                is_frozen = True
            except HasysError as error:
                is_frozen = False
                self._warn(application, error)
            yield
            try:
                await stack.aclose()
                self._held += is_frozen
            except HasysError as error:
                self._warn(application, error)

    def _warn(self, application: Resource, error: HasysError) -> None:
        self.warnings.append(
            msg(
                "group_backup.not_quiesced",
                "the last backup is only crash-consistent, because {name} was not frozen for it: {cause}",
                name=application.metadata.name,
                cause=error,
            )
        )
