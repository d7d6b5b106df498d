"""The selection of stored events.

The store detects lost events by their sequence numbers, and availability is unknown across such a gap. It therefore
remembers the numbers of the events that it has omitted on purpose.
"""

from collections.abc import Iterable

import sqlalchemy as sa

from hasys.manager.database.settings import read_setting, write_setting
from hasys.manager.database.tables import SETTINGS
from hasys.manager.history.search_index_tokenizer import event_group
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.event_catalog import Severity
from hasys.v1 import objects_pb2 as objects

OPTIONAL_REASONS = (
    "PacketsLost", "PacketsPass", "NetworkLost", "NetworkBack", "InterfaceLost", "InterfaceBack", "NodeNotReady",
    "DiskSpaceLow", "MonitorRestart", "MonitorRecovered", "ResourceRestarted", "DriftRepaired", "TimeoutExtended",
    "StandbyDiffers", "StandbyMatches", "RiskFound", "ProblemResolved", "PartnerJoined", "PartnerDropped",
    "InstanceJoined", "InstanceDropped", "CopyOutdated", "SlotsCopied", "PoolerResumed", "BackupCompleted",
    "GroupBackupCompleted", "BackupMaintenancePassed", "ServerLeftOut", "ServerTakenIn", "ClientsShared",
    "NameWritten", "TickleAcksSent", "CertificateEnds",
)  # fmt: skip
"""The recurring events that record no user's action and no loss of data, and that no report is computed from."""
_SELECTION_SETTING = "events.selection"
_MAX_EXCLUSIONS = 50
_OMITTED_SLOTS = 10_000
"""More than the number of events that a cluster retains, and can therefore deliver again."""


def check_selection(selection: pb.EventSelection) -> None:
    if len(selection.exclusions) > _MAX_EXCLUSIONS or not all(item.reasons for item in selection.exclusions):
        raise Refused(
            msg(
                "event_history.exclusions_invalid",
                "specify at most {limit} exclusions, each with at least one kind of event",
                limit=_MAX_EXCLUSIONS,
            )
        )
    for reason in (reason for item in selection.exclusions for reason in item.reasons):
        if reason not in OPTIONAL_REASONS:
            raise Refused(
                msg(
                    "event_history.reason_required",
                    "{name!r} cannot be excluded; only routine events can, such as PacketsLost",
                    name=reason[:64],
                )
            )


def is_excluded(selection: pb.EventSelection, cluster: str, event: objects.Event) -> bool:
    group = event_group(event).partition("@")[0]  # The instances of a farm follow the farm.
    return event.type != Severity.CRITICAL and any(
        event.reason in item.reasons
        and (not item.clusters or cluster in item.clusters)
        and (not item.nodes or event.node in item.nodes)
        and (not item.groups or group in item.groups)
        for item in selection.exclusions
    )


def read_selection(connection: sa.Connection) -> pb.EventSelection:
    return pb.EventSelection.FromString(bytes.fromhex(read_setting(connection, _SELECTION_SETTING) or ""))


def write_selection(connection: sa.Connection, selection: pb.EventSelection) -> None:
    stored = pb.EventSelection(exclusions=selection.exclusions)
    write_setting(connection, _SELECTION_SETTING, stored.SerializeToString().hex())


def record_omitted(connection: sa.Connection, cluster: str, number: int, recorded: int) -> None:
    """Remember an omitted event. A new table would keep an older Standby of a protected manager from taking over."""
    write_setting(connection, _slot_name(cluster, number), f"{number} {recorded}")


def find_omitted(connection: sa.Connection, cluster: str, numbers: Iterable[int]) -> set[tuple[int, int]]:
    """Return the sequence number and recording time of the omitted events in the slots of these numbers."""
    query = sa.select(SETTINGS.c.value).where(SETTINGS.c.name.in_([_slot_name(cluster, number) for number in numbers]))
    return {(int(number), int(recorded)) for number, recorded in map(str.split, connection.execute(query).scalars())}


def _slot_name(cluster: str, number: int) -> str:
    return f"events.omitted {cluster} {number % _OMITTED_SLOTS}"
