"""The table, the JSON and the summary line that show the replication slots of a PostgreSQL database."""

from collections.abc import Iterator, Sequence
from typing import Any

from rich.text import Text

from hasys.api.schema.slot_survival import SlotSurvival, slot_survival
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.v1 import api_pb2 as api

COLUMNS = ("SLOT", "TYPE", "CONNECTED", "RETAINED WAL", "COPIES", "SURVIVES FAILOVER", "MESSAGE")


def slot_row(survival: SlotSurvival) -> Sequence[str | Text]:
    slot = survival.slot
    return (
        Text(slot.name),
        slot.type,
        "yes" if slot.active else "no",
        format_bytes(slot.retained_bytes),
        Text(",".join(survival.copies) or "-"),
        {None: "-", True: "yes", False: "no"}[survival.survives],
        survival.message,
    )


def slot_json(survival: SlotSurvival) -> dict[str, Any]:
    slot = survival.slot
    return {
        "name": slot.name,
        "type": slot.type,
        "database": slot.database,
        "active": slot.active,
        "failover": slot.failover,
        "member": slot.member,
        "retainedBytes": slot.retained_bytes,
        "copies": list(survival.copies),
        "survives": survival.survives,
        "message": survival.message,
    }


def describe_slots(name: str, database: api.DatabaseView) -> Iterator[str]:
    """Say how many of the user's slots would survive a failover, if there are any."""
    if results := [survival.survives for survival in slot_survival(database) if survival.survives is not None]:
        yield msg(
            "database_status.slots",
            "Replication slots: {count} of {total} would survive a failover; see 'hasys postgresql slots {name}'",
            name=name,
            count=sum(results),
            total=len(results),
        )
