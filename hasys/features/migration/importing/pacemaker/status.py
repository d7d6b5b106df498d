"""Read the status section of a CIB: which nodes are online, and where each resource runs."""

import re
from dataclasses import dataclass, field

from hasys.features.migration.importing.pacemaker.elements import Element
from hasys.features.migration.importing.pacemaker.values import PROMOTED, STARTED, STOPPED

FAILED, PENDING = "Failed", "Pending"

_RESULTS = {"start": STARTED, "migrate_from": STARTED, "demote": STARTED, "promote": PROMOTED, "stop": STOPPED,
            "migrate_to": PENDING}  # fmt: skip
"""The state after each action that succeeded. A live migration ends only with a stop on the old node."""
_MONITOR_RESULTS = {0: STARTED, 190: STARTED, 8: PROMOTED, 191: PROMOTED}
_PROBE_STOPPED = (5, 7)
"""The exit statuses of a probe that mean that nothing runs: not installed, and not running."""


@dataclass
class ClusterStatus:
    """What Pacemaker last recorded about its nodes and resources."""

    online: dict[str, bool] = field(default_factory=dict)
    """Whether each node is a member whose controller runs."""
    resources: dict[str, dict[str, str]] = field(default_factory=dict)
    """For each primitive, its state on the online nodes where it is not stopped.

    A state is ``Started``, ``Promoted``, ``Failed`` or ``Pending``. An unpromoted instance is ``Started``.
    """
    attributes: dict[str, dict[str, str]] = field(default_factory=dict)
    """The transient attributes of each node, such as promotion scores and fail counts."""

    def nodes_of(self, primitive: str, *states: str) -> list[str]:
        """Return the nodes on which a primitive has one of the states. The default is ``Started`` or ``Promoted``."""
        found = self.resources.get(primitive, {})
        return [node for node, state in found.items() if state in (states or (STARTED, PROMOTED))]


def read_status(cib: Element) -> ClusterStatus | None:
    """Return the status, or None if the CIB records the state of no node."""
    states = [state for section in cib.find_all("status") for state in section.find_all("node_state")]
    if not states:
        return None
    status = ClusterStatus()
    for state in states:
        node = state.get("uname") or state.get("id")
        # Pacemaker 2.1.7 replaced the words with the time since which they hold, and with 0 for "false".
        status.online[node] = all(state.get(name) not in ("", "0", "false", "offline") for name in ("in_ccm", "crmd"))
        status.attributes[node] = {
            pair.get("name"): pair.get("value")
            for section in state.find_all("transient_attributes")
            for pair in section.walk()
            if pair.tag == "nvpair"
        }
        for history in state.walk() if status.online[node] else ():
            if history.tag == "lrm_resource" and (result := _current_state(history)) != STOPPED:
                status.resources.setdefault(re.sub(r":\d+$", "", history.get("id")), {})[node] = result
    return status


def _current_state(history: Element) -> str:
    """Return the state that follows from the latest operation of a resource on one node."""
    operations = [item for item in history.find_all("lrm_rsc_op") if item.get("operation") in (*_RESULTS, "monitor")]
    if any(_number(item, "op-status") == -1 and item.get("operation") != "monitor" for item in operations):
        return PENDING
    operations = [item for item in operations if _number(item, "op-status") not in (-1, 1)]  # pending, canceled
    if not operations:
        return STOPPED
    # A recurring monitor keeps its call id when it fails or recovers, so the time of the change decides.
    latest = max(
        operations,
        key=lambda item: (_number(item, "call-id"), _number(item, "last-rc-change"), "_last_failure" in item.get("id")),
    )
    action, code = latest.get("operation"), _number(latest, "rc-code")
    if action != "monitor":
        return _RESULTS[action] if code == 0 else FAILED
    if code in _PROBE_STOPPED and _number(latest, "interval") == 0:
        return STOPPED
    return _MONITOR_RESULTS.get(code, FAILED)


def _number(element: Element, name: str) -> int:
    return int(element.get(name)) if re.fullmatch(r"-?\d{1,18}", element.get(name), re.ASCII) else 0
