"""The reasons of the events that the manager creates from what it observes. A cluster never records them."""

from collections.abc import Mapping

from hasys.model.coded_messages import msg
from hasys.model.event_catalog import Severity

MAJORITY_LOST, MAJORITY_RESTORED = "MajorityLost", "MajorityRestored"
CLUSTER_UNREACHABLE, CLUSTER_REACHABLE = "ClusterSilent", "ClusterHeard"
GROUP_DOWN, GROUP_UNKNOWN, GROUP_WITHOUT_MAJORITY = "GroupDown", "GroupUnknown", "GroupWithoutMajority"
GROUP_NOT_REDUNDANT, GROUP_RECOVERED = "GroupNotRedundant", "GroupRecovered"
MANAGER_UNREACHABLE, MANAGER_REACHABLE = "ManagerUnreachable", "ManagerReachable"
MANAGER_SUBJECT = "(manager)"
"""The node of the events in which a fallback notifier reports on the manager. No member can have this name."""

CLUSTER_ALERTS = (MAJORITY_LOST, CLUSTER_UNREACHABLE)
GROUP_ALERTS = (GROUP_DOWN, GROUP_UNKNOWN, GROUP_WITHOUT_MAJORITY, GROUP_NOT_REDUNDANT)
RECOVERIES = (MAJORITY_RESTORED, CLUSTER_REACHABLE, GROUP_RECOVERED, MANAGER_REACHABLE)

SEVERITIES: Mapping[str, Severity] = {
    **dict.fromkeys((*CLUSTER_ALERTS, GROUP_DOWN, GROUP_UNKNOWN), Severity.CRITICAL),
    GROUP_WITHOUT_MAJORITY: Severity.WARNING,
    GROUP_NOT_REDUNDANT: Severity.WARNING,
    MANAGER_UNREACHABLE: Severity.WARNING,
    **dict.fromkeys(RECOVERIES, Severity.NORMAL),
}
"""The severity of each reason. For a pair with a survivor, ``MAJORITY_LOST`` is only a warning."""

RESOLVES: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys((*CLUSTER_ALERTS, MAJORITY_RESTORED, CLUSTER_REACHABLE), CLUSTER_ALERTS),
    **dict.fromkeys((*GROUP_ALERTS, GROUP_RECOVERED), GROUP_ALERTS),
    MANAGER_REACHABLE: (MANAGER_UNREACHABLE,),
}
"""The alerts that each reason resolves.

A cluster or group has at most one alert, so each event ends the previous one.
"""

ADVICE: Mapping[str, str] = {
    MAJORITY_LOST: msg(
        "alert.advice_majority_lost",
        "Start or reconnect the missing members. If that is impossible and a group is down, use the page Recovery in "
        "the web manager, or 'hasys recover' on a surviving node.",
    ),
    CLUSTER_UNREACHABLE: msg(
        "alert.advice_cluster_unreachable",
        "Check that the servers are running and that the web manager can reach them.",
    ),
    MANAGER_UNREACHABLE: msg(
        "alert.advice_manager_unreachable",
        "Check the web manager's machine. Until it is back, the fallback notifiers send the alerts.",
    ),
    GROUP_DOWN: msg("alert.advice_group_down", "Run 'hasys status' on a node to see why the group does not start."),
    GROUP_NOT_REDUNDANT: msg(
        "alert.advice_not_redundant",
        "Run 'hasys status' on a node, and follow its advice. An all-clear follows when the group is redundant.",
    ),
}
