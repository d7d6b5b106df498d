"""Decide the result of a health check in the way that Patroni's REST API does. The module does no I/O."""

import re
from dataclasses import dataclass, field
from urllib.parse import parse_qsl

DEFAULT_PORT = 8008
_SIZE = re.compile(r"\s*(\d+(?:\.\d+)?)\s*(B|kB|MB|GB|TB)?\s*")
_UNIT_SHIFTS = {None: 0, "B": 0, "kB": 10, "MB": 20, "GB": 30, "TB": 40}


@dataclass(frozen=True, slots=True)
class EndpointSettings:
    """What the agent tells the process that answers the checks. The field names are the JSON keys of its file."""

    group: str
    guard_socket: str
    data: str
    socket_dir: str
    database_port: int
    port: int
    addresses: list[str] = field(default_factory=list)
    certificate_file: str = ""
    key_file: str = ""
    client_ca_file: str = ""
    is_balanced: bool = True
    """Whether the standby on this node may receive clients."""
    is_synchronous_standby: bool = False


@dataclass(frozen=True, slots=True)
class ServerHealth:
    """The state of the local server at one moment."""

    is_running: bool = False
    is_standby: bool = True
    is_permitted: bool = False
    """Whether the guard permits the group on this node now."""
    lag: int | None = None
    """The bytes of WAL that a standby has yet to replay, or None if it does not stream and cannot know."""

    @property
    def is_primary(self) -> bool:
        return self.is_running and self.is_permitted and not self.is_standby


def passes_check(target: str, health: ServerHealth, settings: EndpointSettings) -> bool | None:
    """Return the result for a request target such as ``/replica?lag=1MB``, or None if it is no health check."""
    path, _, query = target.partition("?")
    options = dict(parse_qsl(query))
    is_replica = (
        health.is_running and health.is_standby and settings.is_balanced and _is_within_lag(health, options.get("lag"))
    )
    is_synchronous = is_replica and settings.is_synchronous_standby
    match path.strip("/"):
        case "" | "primary" | "master" | "leader" | "read-write":
            return health.is_primary
        case "liveness" | "patroni":
            return True
        case "readiness":
            return health.is_running
        case "standby-leader" | "standby_leader":
            return False
        case "replica":
            result = is_replica
        case "read-only":
            result = health.is_primary or is_replica
        case "sync" | "synchronous" | "quorum":
            result = is_synchronous
        case "async" | "asynchronous":
            result = is_replica and not is_synchronous
        case "read-only-sync" | "read-only-synchronous" | "read-only-quorum":
            result = health.is_primary or is_synchronous
        case "health":
            result = health.is_running
        case _:
            return None
    return result and not any(name.startswith("tag_") for name in options)  # Patroni fails a tag that a member lacks.


def _is_within_lag(health: ServerHealth, limit: str | None) -> bool:
    """Like Patroni, ignore a limit that is not a size."""
    if limit is None or not (size := _SIZE.fullmatch(limit)):
        return True
    return health.lag is not None and health.lag <= float(size[1]) * (1 << _UNIT_SHIFTS[size[2]])
