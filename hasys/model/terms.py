"""The standard terms for those names of the API that are not usual English.

Text for people shows the standard term, and input may use either. JSON, gRPC, stored data and metrics keep the API's
name, because programs depend on it.
"""

import re
from collections.abc import Mapping
from typing import Any

FIELDS = (
    ("AccessSpec", "spec.person", "user"),
    ("Failback", "spec.failover.failback.quiet", "delay"),
    ("Failover", "spec.failover.gates", "preconditions"),
    ("FailoverLimit", "spec.failover.limit.quiet", "resetAfter"),
    ("MonitorSpec", "spec.copy", "replica"),
    ("PostgreSQLSpec", "spec.alone", "withoutStandby"),
    ("PostgreSQLSpec", "spec.firstCopy", "initialPrimary"),
    ("ReplicatedDirectorySpec", "spec.firstCopy", "initialPrimary"),
    ("ReplicatedDirectorySpec", "spec.joinLimit", "resyncLimit"),
    ("VirtualIPSpec", "spec.wayIn", "ingress"),
)
"""The protobuf message of each field, its path in the API, and its standard name."""
VALUES = {
    "GoOn": "Continue",
    "InStep": "InSync",
    "LeftOut": "Skipped",
    "Silent": "Unreachable",
    "Writing": "Primary",
}
"""The states and the values of fields."""
REASONS = {
    "CannotLetGo": "ReleaseFailed",
    "CertificateEnds": "CertificateExpiring",
    "ClientsShared": "ClientsRebalanced",
    "ClusterHeard": "ClusterReachable",
    "ClusterSilent": "ClusterUnreachable",
    "CommitsGivenUp": "DataLossAccepted",
    "CopyOutdated": "ReplicaOutdated",
    "FilesSetAside": "FilesQuarantined",
    "MoreChanged": "MoreObjectsChanged",
    "MoveTurnedBack": "MoveAborted",
    "OathAdopted": "QuorumOverrideAdopted",
    "OathEnded": "QuorumOverrideEnded",
    "OathSworn": "QuorumOverrideStarted",
    "PartnerDropped": "SyncReplicaRemoved",
    "PartnerJoined": "SyncReplicaAdded",
    "ServerLeftOut": "ServerExcluded",
    "ServerTakenIn": "ServerIncluded",
}
ANSWERS = {
    ("postgresql", "alone"): ("without-standby", {"GoOn": "Continue"}),
    ("postgresql", "data"): ("data", {"copies": "streaming"}),
}
"""For a module and one of its parameters: the standard name of the parameter, and those of its values."""
SEARCH_KEYS = {"grade": "severity", "person": "user"}
"""The filters of the web manager's event search."""

_TERMS = VALUES | REASONS
_NAMES_BY_PATH = {path: name for _, path, name in FIELDS}
_NAMES_BY_MESSAGE = {(message, path.rpartition(".")[2]): name for message, path, name in FIELDS}
_PATHS_WITH_TERMS = re.compile(r"spec\.alone|reason|status\..*\.(state|outcome)")
"""Matches the fields whose values hasys defines. Any other value may be the user's own text."""


def standard_term(name: str) -> str:
    """Return the standard term for a state, an enum value or an event reason. Any other text stays as it is."""
    return _TERMS.get(name, name)


def replica_state(state: str) -> str:
    """Like :func:`standard_term`, but for a replica, whose ``Joining`` differs from that of a member."""
    return "Resyncing" if state == "Joining" else standard_term(state)


def api_name(term: str, table: Mapping[str, str]) -> str:
    """Look a standard term up in one of the tables, ignoring case. Any other text stays as it is."""
    return next((name for name, standard in table.items() if standard.lower() == term.lower()), term)


def api_reason(term: str) -> str:
    """Return the reason under which the events with either name are stored."""
    return api_name(term, REASONS)


def standard_field(message: str, name: str) -> str:
    """Return the standard name of the field of a protobuf message that has the JSON name ``name``."""
    return _NAMES_BY_MESSAGE.get((message, name), name)


def standard_path(path: str) -> str:
    """Return the path of a field, such as ``spec.failover.gates[0]``, with standard names."""
    for prefix, name in _NAMES_BY_PATH.items():
        if path == prefix or path.startswith((f"{prefix}.", f"{prefix}[")):
            return f"{prefix.rpartition('.')[0]}.{name}{path.removeprefix(prefix)}"
    return path


def standard_manifest(data: Any, path: str = "") -> Any:
    """Return a copy of an object's JSON form with standard terms. Both forms describe the same object."""
    if isinstance(data, dict):
        paths = {key: f"{path}.{key}" if path else key for key in data}
        return {_NAMES_BY_PATH.get(paths[key], key): standard_manifest(item, paths[key]) for key, item in data.items()}
    if isinstance(data, list):
        return [standard_manifest(item, path) for item in data]
    return standard_term(data) if isinstance(data, str) and _PATHS_WITH_TERMS.fullmatch(path) else data


def standard_answer(module: str, name: str, value: str = "") -> tuple[str, str]:
    """Return the standard name and value of an answer to a module's parameter."""
    standard, values = ANSWERS.get((module, name), (name, {}))
    return standard, values.get(value, value)


def api_answer(module: str, name: str, value: str = "") -> tuple[str, str]:
    """Return the name and value under which an answer in either spelling is stored."""
    for (owner, stored), (standard, values) in ANSWERS.items():
        if owner == module and name in (stored, standard):
            return stored, api_name(value, values)
    return name, value
