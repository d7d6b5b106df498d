"""A placeholder driver for a resource that runs only on other nodes."""

from collections.abc import Sequence

import anyio

from hasys.model.coded_messages import msg
from hasys.resources.driver import Driver, DriverContext, FenceTarget, State


class NoopDriver(Driver):
    """A driver that does nothing and reports Running at once."""

    def __init__(self, context: DriverContext, nodes: Sequence[str]) -> None:
        super().__init__(context)
        self._message = msg("resource.only_on_nodes", "runs only on {names}", names=", ".join(nodes))

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        return True

    async def run(self) -> None:
        self.set_state(State.RUNNING, self._message)
        await anyio.sleep_forever()

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, NoopDriver) and previous._message == self._message

    async def stop(self, *, force: bool) -> None:
        """Do nothing, because nothing was started."""
