"""Find the PostgreSQL database that a command names as ``GROUP`` or ``GROUP/NAME``."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.data_holders import holders_of
from hasys.model.coded_messages import msg
from hasys.model.data_holders import DataHolders
from hasys.model.errors import NotFound, Refused
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.client import Client


@dataclass(frozen=True, slots=True)
class Database:
    """A PostgreSQL resource with its group, as the store had them at one moment."""

    group: pb.Group
    resource: pb.PostgreSQL

    @property
    def record(self) -> pb.Copies:
        """The replica record, which is empty before the first start."""
        return self.group.status.copies.get(self.resource.metadata.name, pb.Copies())

    @property
    def holders(self) -> DataHolders:
        return holders_of(self.group, self.resource)

    @property
    def key(self) -> tuple[str, str]:
        """The group and the name of the resource, which are the first arguments of its steps."""
        return self.resource.metadata.group, self.resource.metadata.name


async def find_database(cluster: Client, name: str) -> Database:
    """Return the database called ``name``. Raise ``NotFound``, or ``Refused`` if the name is ambiguous."""
    objects = [obj for kind in ("Group", "PostgreSQL") for obj in (await cluster.list(kind)).objects]
    return select_database(objects, name)


def select_database(objects: Sequence[pb.Object], name: str) -> Database:
    """Select the database called ``name`` from the cluster's objects, like :func:`find_database`."""
    group_name, _, resource_name = name.partition("/")
    group = next((o.group for o in objects if o.HasField("group") and o.group.metadata.name == group_name), None)
    matches = [
        obj.postgresql
        for obj in objects
        if obj.HasField("postgresql")
        and obj.postgresql.metadata.group == group_name
        and resource_name in ("", obj.postgresql.metadata.name)
    ]
    if group is None or not matches:
        raise NotFound(database_not_found_message(name))
    if len(matches) > 1:
        raise Refused(
            msg(
                "postgresql_lookup.ambiguous",
                "{group} has several databases; choose one of {names}",
                group=group_name,
                names=", ".join(f"{group_name}/{resource.metadata.name}" for resource in matches),
            )
        )
    return Database(group, matches[0])


def database_not_found_message(name: str) -> str:
    """Return the error for a name that matches no database."""
    return msg(
        "postgresql_lookup.not_found",
        t"replicated PostgreSQL database {name} not found; list them with 'hasys postgresql status'",
    )
