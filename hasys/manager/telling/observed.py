"""The reasons of the events that the manager creates from what it observes. A cluster never records them."""

from __future__ import annotations

from collections.abc import Mapping

from hasys.model.events import Grade

MAJORITY_LOST, MAJORITY_RESTORED = "MajorityLost", "MajorityRestored"
CLUSTER_SILENT, CLUSTER_HEARD = "ClusterSilent", "ClusterHeard"
GROUP_DOWN, GROUP_UNKNOWN, GROUP_HELD = "GroupDown", "GroupUnknown", "GroupWithoutMajority"
GROUP_RECOVERED = "GroupRecovered"
MANAGER_LOST, MANAGER_BACK = "ManagerUnreachable", "ManagerReachable"
MANAGER_SUBJECT = "(manager)"
"""The node of the events in which a fallback notifier reports on the manager. No member can have this name."""

CLUSTER_ALERTS = (MAJORITY_LOST, CLUSTER_SILENT)
GROUP_ALERTS = (GROUP_DOWN, GROUP_UNKNOWN, GROUP_HELD)
RECOVERIES = (MAJORITY_RESTORED, CLUSTER_HEARD, GROUP_RECOVERED, MANAGER_BACK)

GRADES: Mapping[str, Grade] = {
    **dict.fromkeys((*CLUSTER_ALERTS, GROUP_DOWN, GROUP_UNKNOWN), Grade.CRITICAL),
    GROUP_HELD: Grade.WARNING,
    MANAGER_LOST: Grade.WARNING,
    **dict.fromkeys(RECOVERIES, Grade.NORMAL),
}
"""The severity of each reason."""

ENDS: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys((*CLUSTER_ALERTS, MAJORITY_RESTORED, CLUSTER_HEARD), CLUSTER_ALERTS),
    **dict.fromkeys((*GROUP_ALERTS, GROUP_RECOVERED), GROUP_ALERTS),
    MANAGER_BACK: (MANAGER_LOST,),
}
"""A cluster or group has at most one of these alerts at a time, so each event ends the previous one."""

ADVICE: Mapping[str, str] = {
    MAJORITY_LOST: "Start or reconnect the missing members. If that is impossible, see 'hasys failover --help' for "
    "a forced failover.",
    CLUSTER_SILENT: "Check whether the servers are running, and whether the manager can reach them.",
    MANAGER_LOST: "Check the manager's machine. Until it is back, the fallback notifiers send the alerts.",
    GROUP_DOWN: "Run 'hasys status' on a node to see why the group does not start.",
}
