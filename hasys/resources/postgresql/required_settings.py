"""The PostgreSQL settings that the optional features of a resource require."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from hasys.resources.postgresql.backup.archive_settings import archive_settings
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class RequiredSetting:
    """A value that overrides the user's configuration files and ``ALTER SYSTEM`` on every server."""

    name: str
    value: str
    reason: str
    """A coded message that tells the administrator why hasys needs this value."""


SOURCES: Sequence[Callable[[pb.PostgreSQLSpec, PostgresCluster], Iterable[RequiredSetting]]] = (
    lambda spec, cluster: (RequiredSetting(*setting) for setting in archive_settings(spec, cluster)),
)  # fmt: skip
"""The functions that yield the settings of each feature. They run often, so they must not block."""


def required_by_spec(spec: pb.PostgreSQLSpec, cluster: PostgresCluster) -> list[RequiredSetting]:
    """Return the settings that ``spec`` requires. If two have the same name, the later one applies."""
    return [setting for source in SOURCES for setting in source(spec, cluster)]
