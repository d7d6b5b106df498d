"""Report the background checks of this node that cannot finish, and what is to blame."""

import logging
from collections.abc import Callable

from hasys.api.schema.kinds import Ref
from hasys.reconciler.components import Components
from hasys.resources.kind_registration import ServiceKey

log = logging.getLogger(__name__)

MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 10.0, 320.0
"""The pause after a failed check doubles between these limits, because each attempt costs a new process."""


class IncompleteChecks:
    """Records each new obstacle, and the end of the last one. ``record_event`` takes a reason and a cause."""

    def __init__(self, record_event: Callable[[str, str], None]) -> None:
        self._record_event = record_event
        self._causes: dict[str, str] = {}
        self._pauses: dict[str, float] = {}

    def fail(self, check: str, cause: str) -> float:
        """Note that a check has failed, and return the pause before its next attempt."""
        if check not in self._pauses:  # Later attempts may end at another place in the same mount or service.
            self.update(check, cause)
        self._pauses[check] = min(2 * self._pauses.get(check, MIN_RETRY_SECONDS / 2), MAX_RETRY_SECONDS)
        return self._pauses[check]

    def update(self, check: str, cause: str = "") -> None:
        """Note that a check has ended. ``cause`` says what it had to leave out."""
        self._pauses.pop(check, None)
        if self._causes.pop(check, "") != cause:
            if cause:
                log.warning("%s", cause)
                self._record_event("CheckIncomplete", cause)
            elif not self._causes:
                self._record_event("ProblemResolved", "CheckIncomplete")
        if cause:
            self._causes[check] = cause


_KEY = ServiceKey[IncompleteChecks]()


def get_incomplete_checks(agent: Components) -> IncompleteChecks:
    """Return the instance that the agent's checks share."""
    if agent.services.get(_KEY) is None:
        node = Ref("Node", "", agent.node)
        agent.services[_KEY] = IncompleteChecks(
            lambda reason, cause: agent.reporter.record_event(reason, node, 0, cause)
        )
    return agent.services[_KEY]
