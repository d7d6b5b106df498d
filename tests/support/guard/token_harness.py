"""A harness for the guard's ownership tokens."""

from collections.abc import Callable, Mapping
from typing import Any

from hasys.guard.fence_plan_entries import AddressEntry, CgroupEntry
from hasys.guard.injected_dependencies import FileWriter
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState
from tests.support.guard.fakes import GuardHarness

IP = AddressEntry("eth0", "10.77.0.100", "web-ip")
APP = CgroupEntry("/cg/groups/web/web-app", "web-app")
PLAN = Plan("web", 5, 7, (IP, APP))


class DeferredWriter(FileWriter):
    """A file writer whose writes complete only when the test calls :meth:`complete`."""

    def __init__(self) -> None:
        self.content: dict[str, int] = {}
        self.pending: list[tuple[Mapping[str, int], Callable[[OSError | None], None]]] = []

    def submit(self, request: Mapping[str, Any], on_done: Callable[[OSError | None], None]) -> None:
        self.pending.append((dict(request), on_done))

    def complete(self, error: OSError | None = None) -> None:
        pending, self.pending = self.pending, []
        for content, on_done in pending:
            if error is None:
                self.content = dict(content)
            on_done(error)


class TokenHarness(GuardHarness):
    """A guard that holds groups by ownership tokens."""

    def __init__(
        self, stored_tokens: Mapping[str, int], state: PersistentState | None = None, policy: str = "safe"
    ) -> None:
        self.disk = DeferredWriter()
        super().__init__(
            state or PersistentState(agent=AgentProcess(7, 99, "/cg/agent")),
            disk=self.disk,
            tokens=stored_tokens,
            policy=policy,
        )
        self.guard.start()
        self.guard.agent_connected = True
        self.disk.complete()

    def advance_isolated(self, seconds: float) -> None:
        """Advance the clock while the agent is alive and no leader answers."""
        end = self.loop.time + seconds
        while self.loop.time < end:
            self.guard.agent_seen_at = self.loop.time
            self.loop.advance(min(0.02, end - self.loop.time))

    def reported_tokens(self) -> dict[str, int]:
        retained = self.sockets.sent[-1].retained
        assert retained is not None
        return dict(retained)
