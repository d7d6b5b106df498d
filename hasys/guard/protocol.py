"""What agent and guard say to each other: one JSON object per line over ``runDir/guard.sock``. No socket, no clock.

Both sides use this file, so a line that one writes the other reads. Lines are bounded before they are parsed; anything
that is not exactly a request of this file is refused with one clear line and changes nothing.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass
from typing import Any, TypeAlias

from hasys.guard import fields
from hasys.guard.entries import Address, PlanEntry, entry_from_json, parse_address
from hasys.guard.fields import BadMessage, is_number, parse_object
from hasys.model.level import BASE_LEVEL
from hasys.model.networks import FaultLevel, InterfaceFault

MAX_REPLY_BYTES = 4 * 1024 * 1024
"""Longest answer: status and hello list every group."""
MAX_STORES = 100
"""Most stores; a cluster has no more members."""
DEFAULT_UNMOUNT_SECONDS = 5.0
"""Seconds; the schema's default of ``unmount_timeout``."""

PERMITTED, PENDING = "permitted", "pending"
"""Plan states: the current grant names this group, epoch and version; or not (yet)."""
ADOPTED_CAUSE = "the leader took it over"
"""How the end of an oath begins, in a report, when the group went on."""


@dataclass(frozen=True, slots=True)
class Hello:
    """First request of the agent: its process and its cgroup, which a fence kills first."""

    pid: int
    cgroup: str
    networks: tuple[InterfaceFault, ...] | None = None
    """As in :class:`Networks`, if the agent knows it already."""


@dataclass(frozen=True, slots=True)
class Gate:
    """The full set of addresses of every group that this node is a candidate for; all are gated, Standby included, and
    so stays what a plan names. Done when the kernel has them."""

    addresses: tuple[Address, ...]


@dataclass(frozen=True, slots=True)
class StoreEndpoint:
    """A store and where it takes keep-alives: one address per network, in the order of the networks."""

    name: str
    addresses: tuple[str, ...]
    port: int


@dataclass(frozen=True, slots=True)
class Stores:
    """The stores of the cluster as of now, in place of those of node.yaml. Never none."""

    stores: tuple[StoreEndpoint, ...]
    level: int = BASE_LEVEL
    """What all of them understand (:mod:`hasys.model.level`)."""


@dataclass(frozen=True, slots=True)
class Plan:
    """What the agent is about to do for a group at an epoch; stored durably before the reply."""

    group: str
    epoch: int
    version: int
    """``GroupStatus.resources_version`` that the plan was made from."""
    entries: tuple[PlanEntry, ...]
    patience: float = DEFAULT_UNMOUNT_SECONDS
    """Seconds after the lease within which its disks must be let go: others count on it."""


@dataclass(frozen=True, slots=True)
class Permit:
    """May effects of this group and epoch start now?"""

    group: str
    epoch: int


@dataclass(frozen=True, slots=True)
class Release:
    """Everything of the group at this epoch and below was undone: verify, never act for it again, tell the stores."""

    group: str
    epoch: int


@dataclass(frozen=True, slots=True)
class Status:
    """Everything the guard knows, for people."""


@dataclass(frozen=True, slots=True)
class Networks:
    """Every interface that is not well, for the keep-alives; replaces what was said before."""

    networks: tuple[InterfaceFault, ...]


@dataclass(frozen=True, slots=True)
class Alive:
    """The agent's event loop turns: said whenever the guard pushes a ping, and not answered."""


@dataclass(frozen=True, slots=True)
class Swear:
    """Root only: there is no majority, hold this group by an operator's oath (docs/decisions/0005)."""

    group: str
    epoch: int
    """Above every epoch that the asker knows; the guard takes a higher one if it knows more."""
    cause: str
    """Who asked, and why: for the history."""


@dataclass(frozen=True, slots=True)
class Forswear:
    """Root only: stop holding this group by an oath."""

    group: str
    cause: str


@dataclass(frozen=True, slots=True)
class Told:
    """The store knows of every report up to this serial number."""

    serial: int


@dataclass(frozen=True, slots=True)
class Noted:
    """The store knows of every note up to this serial number."""

    serial: int


@dataclass(frozen=True, slots=True)
class StandbyGroup:
    """A group that this node would run in its Active's place."""

    epoch: int
    """Above all that the agent knows."""
    outlives: float = 0.0
    """Seconds for which something of it may go on there after its lease: an unmount, a watchdog that has not bitten."""


@dataclass(frozen=True, slots=True)
class Standby:
    """Two nodes: what this node stands by for. Whether it may ever run it, the policy says."""

    groups: Mapping[str, StandbyGroup]


@dataclass(frozen=True, slots=True)
class GoesAlone:
    """Of two nodes with copies of a group's data: whether this one goes on without the other one's copy. The answer
    says whether the other one can know it; nothing is confirmed before."""

    group: str
    alone: bool


@dataclass(frozen=True, slots=True)
class Serving:
    """Of a seat of a farm: whether its application serves clients. Not ready: all its buckets are closed at once."""

    group: str
    epoch: int
    """Of the seat's plan."""
    ready: bool


Request: TypeAlias = (
    Hello | Gate | Stores | Plan | Permit | Release | Status | Networks | Alive | Swear | Forswear | Told | Noted |
    Standby | Serving | GoesAlone
)  # fmt: skip


def parse_request(line: bytes) -> tuple[int, Request]:
    """The request's id and content. Raises :class:`BadMessage` and nothing else, whatever the bytes are."""
    raw = parse_object(line)
    id = raw.get("id")
    if not is_number(id):
        raise BadMessage("id: expected a number from 0 to 2^63 - 1")
    try:
        return id, _parse_request_body(raw)
    except BadMessage as e:
        raise BadMessage(str(e), id) from None


def request_to_json(request: Request) -> dict[str, Any]:
    """The fields of a request, without its id."""
    if isinstance(request, Plan):
        return {"op": "plan", **plan_to_json(request)}
    values = asdict(request)
    match request:
        case Hello(networks=None):
            del values["networks"]
        case Hello(networks=networks) | Networks(networks) if networks is not None:
            values["networks"] = [{**asdict(fault), "fault": fault.fault.name} for fault in networks]
        case Standby(groups):
            by = ((group, by.epoch, math.ceil(by.outlives * 1000)) for group, by in groups.items())
            values["groups"] = [{"group": g, "epoch": e, "outlives_ms": ms} for g, e, ms in by]
    return {"op": type(request).__name__.lower(), **values}


def plan_to_json(plan: Plan) -> dict[str, Any]:
    """The same spelling on the socket and on disk."""
    return {
        "group": plan.group,
        "epoch": plan.epoch,
        "version": plan.version,
        "entries": [e.to_json() for e in plan.entries],
        **({} if plan.patience == DEFAULT_UNMOUNT_SECONDS else {"patience_ms": math.ceil(plan.patience * 1000)}),
    }


def plan_from_json(raw: Mapping[str, Any]) -> Plan:
    """Raises :class:`BadMessage` naming the field."""
    entries = tuple(entry_from_json(e, f"entries[{i}]") for i, e in enumerate(fields.get_objects(raw, "entries")))
    if len(set(entries)) != len(entries):
        raise BadMessage("entries: the same entry twice")
    unmount_timeout = (
        fields.get_number(raw, "patience_ms") / 1000 if "patience_ms" in raw else DEFAULT_UNMOUNT_SECONDS
    )  # older ones say none
    epoch, version = fields.get_number(raw, "epoch"), fields.get_number(raw, "version")
    return Plan(fields.get_name(raw, "group"), epoch, version, entries, unmount_timeout)


def _parse_request_body(raw: Mapping[str, Any]) -> Request:
    op = raw.get("op")
    if not isinstance(op, str) or op not in _REQUEST_TYPES:
        raise BadMessage(f"op: {fields.safe_repr(op)} is unknown: use one of {', '.join(_REQUEST_TYPES)}")
    if op == "plan":
        return plan_from_json(raw)
    field_names = [
        f.name for f in dataclasses.fields(_REQUEST_TYPES[op]) if f.name in raw or f.default is dataclasses.MISSING
    ]
    return _REQUEST_TYPES[op](**{name: _FIELD_PARSERS[name](raw, name) for name in field_names})


def _get_cgroup(raw: Mapping[str, Any], field: str) -> str:
    return fields.get_path(raw, field, field) if raw.get(field) else ""


def _get_flag(raw: Mapping[str, Any], field: str) -> bool:
    value = raw.get(field)
    if not isinstance(value, bool):
        raise BadMessage(f"{field}: {fields.safe_repr(value)} is neither true nor false")
    return value


def _get_addresses(raw: Mapping[str, Any], field: str) -> tuple[Address, ...]:
    items = enumerate(fields.get_objects(raw, field))
    return tuple(sorted({parse_address(a.get("interface"), a.get("address"), f"{field}[{i}]") for i, a in items}))


def _get_standbys(raw: Mapping[str, Any], field: str) -> dict[str, StandbyGroup]:
    return {
        fields.get_name(g, "group"): StandbyGroup(
            fields.get_number(g, "epoch"), fields.get_number(g, "outlives_ms") / 1000
        )
        for g in fields.get_objects(raw, field)
    }


def _get_stores(raw: Mapping[str, Any], field: str) -> tuple[StoreEndpoint, ...]:
    stores = tuple(_parse_store(s, f"{field}[{i}].") for i, s in enumerate(fields.get_objects(raw, field)))
    if not 0 < len(stores) <= MAX_STORES or len({s.name for s in stores}) != len(stores):
        raise BadMessage(f"{field}: expected 1 to {MAX_STORES} of different names")
    return stores


def _parse_store(raw: Mapping[str, Any], where: str) -> StoreEndpoint:
    port, addresses = raw.get("port"), raw.get("addresses")
    if not is_number(port) or not 0 < port <= 65535:
        raise BadMessage(f"{where}port: {fields.safe_repr(port)} is no port")
    if not isinstance(addresses, list) or not 0 < len(addresses) <= 8:
        raise BadMessage(f"{where}addresses: expected 1 to 8 IP addresses")
    checked = tuple(parse_address("any", a, f"{where}addresses").address for a in addresses)
    return StoreEndpoint(fields.get_name(raw, "name", where), checked, port)


def _get_faults(raw: Mapping[str, Any], field: str) -> tuple[InterfaceFault, ...]:
    return tuple(_parse_fault(t, f"{field}[{i}]") for i, t in enumerate(fields.get_objects(raw, field)))


def _parse_fault(raw: Mapping[str, Any], where: str) -> InterfaceFault:
    fault, unreachable = raw.get("fault"), fields.get_list(raw, "unheard")
    if not isinstance(fault, str) or fault not in FaultLevel.__members__:
        raise BadMessage(f"{where}.fault: {fields.safe_repr(fault)} is none of {', '.join(FaultLevel.__members__)}")
    names = tuple(fields.get_name({"name": name}, "name", f"{where}.unheard.") for name in unreachable)
    interface = fields.get_text(raw, "interface")
    return InterfaceFault(interface, FaultLevel[fault], fields.get_text(raw, "text"), names, raw.get("gateway") is True)


_REQUEST_TYPES: Mapping[str, type[Request]] = {
    kind.__name__.lower(): kind
    for kind in (
        Hello, Gate, Stores, Plan, Networks, Standby, Permit, Release, Status, Alive, Swear, Forswear, Told, Noted,
        Serving, GoesAlone,
    )
}  # fmt: skip
_FIELD_PARSERS: Mapping[str, Callable[[Mapping[str, Any], str], Any]] = {
    "group": fields.get_name, "epoch": fields.get_number, "serial": fields.get_number, "cause": fields.get_text, "pid": fields.get_number,
    "cgroup": _get_cgroup, "networks": _get_faults, "addresses": _get_addresses, "stores": _get_stores, "level": fields.get_number,
    "groups": _get_standbys, "ready": _get_flag, "alone": _get_flag,
}  # fmt: skip
"""How each field of a request is read. One with a default may be missing: an older agent does not say it."""
