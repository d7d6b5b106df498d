"""Store a node's copy of the replica record of a database or a volume in the node's data directory.

The file has the flags of :class:`LocalRecord` and the record in the JSON form of the message ``Copies``. The functions
block, so call them in a thread.
"""

import json
import logging
from collections.abc import Iterable
from pathlib import Path

from google.protobuf import json_format

from hasys.api.schema.kinds import RESOURCES, Resource
from hasys.config.state import records
from hasys.conversion.records import replica_record_message, replica_record_of
from hasys.model.two_node_replica_record import LocalRecord
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)


def list_resources(objects: Iterable[pb.Object]) -> list[Resource]:
    """Return those of the objects that can have such a file."""
    fields = {kind.field for kind in RESOURCES.values() if kind.has_owned_record}
    return [getattr(obj, field) for obj in objects if (field := obj.WhichOneof("kind") or "") in fields]


def record_path(data_dir: Path, resource: Resource) -> Path:
    """Return the path of the file. A resource that is created again under the same name gets another file."""
    metadata = resource.metadata
    return data_dir / f"replica-record.{metadata.group}.{metadata.name}.{metadata.uid}.json"


def override_marker(path: Path) -> Path:
    """Return the file by which an operator lets a node that already holds the group take the record at ``path``."""
    return path.with_suffix(".override")


def read(path: Path, *, is_writer: bool = False) -> LocalRecord:
    """Return the stored copy, or an empty one if there is none or it is beyond repair."""
    try:
        return records.read(path, _parse, is_writer=is_writer) or LocalRecord()
    except (OSError, records.Damaged) as e:
        log.warning("cannot read %s, so the store's replica record applies: %s", path, e)
        return LocalRecord()


def _parse(data: bytes) -> LocalRecord:
    content = json.loads(data)
    message = json_format.ParseDict(content["record"], pb.Copies(), ignore_unknown_fields=True)
    return LocalRecord(replica_record_of(message), bool(content["pending"]), bool(content["forced"]))


def write(path: Path, local: LocalRecord) -> None:
    """Replace the stored copy durably. Raise ``OSError`` on failure."""
    record = json_format.MessageToDict(replica_record_message(local.record))
    content = {"record": record, "pending": local.is_pending, "forced": local.is_forced}
    records.write(path, json.dumps(content, sort_keys=True).encode() + b"\n")
