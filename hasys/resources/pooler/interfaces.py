"""What a pooler needs to know about the cluster."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from hasys.resources.postgresql.local_instance_discovery import PostgresCluster


@dataclass(frozen=True, slots=True)
class Server:
    """The PostgreSQL server of one node."""

    node: str
    addresses: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Primary:
    """One run of a primary. Every promotion, including a restart in place, begins a new timeline."""

    server: Server
    timeline: int


@dataclass(frozen=True, slots=True)
class PooledDatabase:
    """The database behind a pooler, as this node knows it at one moment."""

    cluster: PostgresCluster
    """The local replica, which has the same port and operating system user as the primary."""
    password: str
    """The password of the role ``hasys``."""
    primary: Primary | None
    """The primary in the replica record, or None if there is none or its node is lost."""
    successor: Server | None = None
    """The server that is about to be promoted, while the group of the database is moving."""
    is_stop_expected: bool = False
    """Whether that group is moving or stopping."""

    @property
    def servers(self) -> Sequence[Server]:
        """The primary and its successor, in that order, as far as they exist."""
        return [server for server in (self.primary.server if self.primary else None, self.successor) if server]


@dataclass(frozen=True, slots=True)
class PoolerEnvironment:
    """The functions through which a pooler sees the cluster. They do no I/O."""

    get_database: Callable[[], PooledDatabase | None] = lambda: None
    """Return the database, or None if this node has no replica of it."""
    get_listen_addresses: Callable[[], Sequence[str]] = tuple
