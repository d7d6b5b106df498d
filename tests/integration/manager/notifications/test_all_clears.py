"""Require an all-clear for every reason that alerts, unless it describes a single occurrence."""

import pytest

from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.incidents import AGENT_PROBLEM_SECONDS, PROBLEM_REASONS, RESOLVED, RESOLVES
from hasys.model.event_catalog import CATALOG, Severity
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.notifications.event_builders import event
from tests.support.manager.notifications.harness import NotificationHarness, world

__all__ = ["world"]
pytestmark = pytest.mark.anyio

OCCURRENCES = {
    # A step of a failover, or its late report. The group and the node have their own all-clear.
    "AsynchronousFailover", "FenceConfirmed", "FenceStarted", "Fenced", "FileSystemStopped", "GuardFenced",
    "NodeFenced", "NodeFencedItself", "NodeNotRebooted", "NodeRebooting", "NodeWentDown", "OathEnded",
    "RecoveryContested", "SplitBrain", "StopOverdue",
    # One attempt has failed.
    "AdoptionAbandoned", "AgentCommandRefused", "CommandInterrupted", "ConfigFileRefused",
    "JobInterrupted", "MajorUpgradeFailed", "MigrationFailed", "PackageUpdateFailed",
    "MoveTurnedBack", "OperationFailed", "PoolerPauseTimedOut", "RestoreAbandoned", "RoleCommandFailed", "StopFailed",
    "RestoreFailed", "UndoFailed",
    # hasys has already acted.
    "ConfigFileReplaced", "DriftRepaired", "ForeignAddressRemoved", "ForeignStart", "MonitorRestart",
    "MountUsersKilled", "ReplicaModified", "ResourceRestarted", "SlotsRecreated", "WalRetentionEnded",
    # Something has happened to data, and no later event undoes it.
    "BackupFoundCorruption", "CommitUnconfirmed", "CommitsDropped", "DataQuarantined", "FilesSetAside",
    "BackupsMissing", "MassChangeDetected", "FileDamaged", "ReplicaDamaged",
    "SlotConsumerAhead", "SlotConsumerAtRisk", "SlotsLost", "WalArchiveGap", "WritesDiverged",
    # An administrator has decided it.
    "BackupsTurnedOff", "CommitsGivenUp", "ContinuedAlone", "DataRestored", "DatabaseRestored",
    "MajorUpgradeRolledBack",
    # It describes one start of the resource.
    "NotFenceable",
}  # fmt: skip


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


async def _titles_after(world: NotificationHarness, reason: str, cause: str = "n1", node: str = "n1") -> list[str]:
    item = event(reason, world.now, node=node, cause=cause, product="keepalived", actor="kim")
    item.regarding.CopyFrom(objects.Key(kind="Group", name="web"))
    await world.publish(item)
    await world.advance(12, 2)
    return [subject.split()[0] for subject in world.take_subjects()]


def test_every_alert_has_an_all_clear_or_is_a_single_occurrence() -> None:
    severities = {name: reason.severity for name, reason in CATALOG.items()} | dict(manager_event_reasons.SEVERITIES)
    alerts = {name for name, severity in severities.items() if severity != Severity.NORMAL}
    assert alerts - PROBLEM_REASONS == OCCURRENCES, "Add the reason to RESOLVES in incidents.py, or to OCCURRENCES."
    assert RESOLVES.keys() | PROBLEM_REASONS <= severities.keys()


async def test_end_of_each_problem_is_one_all_clear(world: NotificationHarness) -> None:
    for problem in sorted(PROBLEM_REASONS & CATALOG.keys()):
        end = next(reason for reason, ended in RESOLVES.items() if problem in ended)
        assert await _titles_after(world, problem) == [f"[{CATALOG[problem].severity}]"], problem
        assert await _titles_after(world, end, problem if end == RESOLVED else "n1") == ["[OK]"], problem
        await world.advance(400, 200)


async def test_node_ends_only_the_named_problem_and_only_its_own(world: NotificationHarness) -> None:
    assert await _titles_after(world, "InstanceFailed", node="n2") == ["[Warning]"]
    assert await _titles_after(world, "InstanceJoined", node="n3") == []
    assert await _titles_after(world, RESOLVED, "InstanceFailed", "n3") == []
    assert await _titles_after(world, RESOLVED, "RiskFound", "n2") == []
    await world.start()  # the problem survives a restart of the manager
    assert await _titles_after(world, RESOLVED, "InstanceFailed", "n2") == ["[OK]"]


async def test_problem_whose_end_is_never_reported_keeps_no_other_incident_open(world: NotificationHarness) -> None:
    await _titles_after(world, "RiskFound")
    await _titles_after(world, "GroupFailed")
    await world.publish(event("GroupRunning", world.now))
    await world.advance(6)
    assert [incident.over for _, message in world.sent for incident in message.incidents] == [True]
    await world.advance(AGENT_PROBLEM_SECONDS, AGENT_PROBLEM_SECONDS)
    assert not world.store.aggregators
