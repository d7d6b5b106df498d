"""The file that tells a replica what Patroni may do on this node. The functions block.

Only the steps of ``hasys protect --from`` write it. It lies next to the data directory, and exists from the pause of
Patroni until Patroni manages the database again.
"""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

from hasys.config.state import records
from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.atomic_file_io import write_record


@dataclass(frozen=True, slots=True)
class Handover:
    """The content of the file. The field names are its JSON keys."""

    is_shared: bool = True
    """Whether Patroni may be running on this node, so that hasys must leave the configuration alone."""
    is_port_yielded: bool = True
    """Whether the port of the health checks belongs to Patroni."""
    is_synchronous: bool = False
    """Whether Patroni has ``synchronous_mode``."""
    member_names: dict[str, str] = field(default_factory=dict)
    """The name of each node in Patroni, under which its standby streams there."""
    member_slots: dict[str, str] = field(default_factory=dict)
    """The slot through which each node streams under Patroni. Empty without ``use_slots``."""
    permanent_slots: list[str] = field(default_factory=list)
    """The slots of Patroni's ``slots`` setting, of which it keeps copies on the standbys."""


def handover_path(data: Path) -> Path:
    return data.with_name(f"{data.name}.handover")


def read_handover(data: Path) -> Handover | None:
    """Return the state for a data directory, or None if it did not come from Patroni. Raise ``PermanentError``."""
    try:
        return records.read(handover_path(data), lambda text: Handover(**json.loads(text)), records.IfRemoved.REFUSE)
    except (OSError, records.Damaged) as e:
        raise PermanentError(
            msg(
                "postgresql.handover_unreadable",
                "cannot read {path} ({error}); remove it if Patroni is stopped for good",
                path=handover_path(data),
                error=e,
            )
        ) from None


def write_handover(data: Path, user: str, handover: Handover) -> None:
    """Durably replace the state. Raise ``OSError`` on failure."""
    write_record(handover_path(data), asdict(handover), user)


def remove_handover(data: Path) -> None:
    records.remove(handover_path(data))
