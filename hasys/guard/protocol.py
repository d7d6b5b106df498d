"""The protocol between the agent and the guard: one JSON object per line on ``runDir/guard.sock``.

Both sides use this module, so each can read what the other writes. It does no I/O. The length of a line is checked
before it is parsed. Anything that is not exactly one of these requests is refused with a one-line error and has no
effect.

``_REQUEST_TYPES`` gives each request class its ``op`` on the wire. The field names of a class are the JSON keys.
A request with a ``cause``, an error reply and a report may also have the member ``codes``
(:mod:`hasys.model.coded_messages`).
"""

import dataclasses
import math
from collections.abc import Callable, Mapping
from dataclasses import asdict
from typing import Any

from hasys.guard import json_fields
from hasys.guard.fence_plan_entries import Address, PlanEntry, entry_from_json, parse_address
from hasys.guard.json_fields import BadMessage, is_bounded_integer, parse_object
from hasys.lease.frozen_groups import FreezeScope
from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.model.value_class import value_class

MAX_REPLY_BYTES = 4 * 1024 * 1024
"""The maximum length of a reply. The replies to status and hello list every group."""
MAX_STORES = 100
"""The maximum number of stores, which no cluster exceeds."""
DEFAULT_UNMOUNT_SECONDS = 5.0
"""The schema's default for ``unmount_timeout``."""

PERMITTED, PENDING = "permitted", "pending"
"""The states of a plan: the current grant either names its group, epoch and version, or does not do so yet."""


@value_class
class Hello:
    """The agent's first request, which identifies its process and its cgroup. A fence kills that cgroup first."""

    pid: int
    cgroup: str
    networks: tuple[InterfaceFault, ...] | None = None
    """The same as in :class:`ReportNetworkFaults`, if the agent already knows it."""


@value_class
class FilterAddresses:
    """Set the addresses to filter: those of every group for which this node is a candidate, even as a Standby.

    The addresses in plans stay filtered as well. The guard replies once the kernel has the addresses.
    """

    addresses: tuple[Address, ...]


@value_class
class StoreEndpoint:
    """A store and where it receives keep-alives. It has one address per network, in the order of the networks."""

    name: str
    addresses: tuple[str, ...]
    port: int


@value_class
class Stores:
    """Set the current stores of the cluster, which replace those in node.yaml. The list is never empty."""

    stores: tuple[StoreEndpoint, ...]
    level: int = BASE_LEVEL
    """The cluster level that all stores support (:mod:`hasys.model.cluster_level`)."""


@value_class
class Plan:
    """What the agent is about to do for a group at an epoch. The guard persists the plan before it replies."""

    group: str
    epoch: int
    version: int
    """The ``GroupStatus.resources_version`` from which the plan was built."""
    entries: tuple[PlanEntry, ...]
    patience: float = DEFAULT_UNMOUNT_SECONDS
    """The seconds after the end of the lease within which the disks must be released. Other nodes rely on this."""
    freeze: FreezeScope = FreezeScope.NEVER
    """When the guard may freeze the group instead of fencing it. Older versions omit or ignore the field."""


@value_class
class Permit:
    """Ask whether the group may start an action at this epoch now."""

    group: str
    epoch: int


@value_class
class Release:
    """Report that everything of the group at this epoch and below has been undone.

    The guard verifies this, never acts for these epochs again, and notifies the stores.
    """

    group: str
    epoch: int


@value_class
class Detach:
    """Release the group without undoing anything, because another cluster manager continues with it.

    The guard forgets the plan, and stops filtering ``addresses`` even if they are on an interface.
    """

    group: str
    epoch: int
    addresses: tuple[Address, ...]


@value_class
class ThawToStop:
    """Thaw a frozen group without a network, so that the agent can stop it. A repetition extends its time limit."""

    group: str
    cgroup: str
    """The existing cgroup in which the agent runs the stop scripts. It is blocked and fenced with the group."""


@value_class
class EndFrozen:
    """Fence a frozen group, because its programs have stopped or cannot be thawed."""

    group: str
    cause: str


@value_class
class Status:
    """Request the guard's complete state, for display to users."""


@value_class
class ReportNetworkFaults:
    """Report all unhealthy interfaces for the keep-alives, replacing the previous report."""

    networks: tuple[InterfaceFault, ...]


@value_class
class PingReply:
    """The agent's answer to a ping, which shows that its event loop is running. The guard does not reply."""


@value_class
class StartOverride:
    """Start a quorum override, which holds the group without a majority (docs/development/architecture/leases.md).

    Only root may send it.
    """

    group: str
    epoch: int
    """An epoch above all that the caller knows. The guard uses a higher one if it knows of higher epochs."""
    cause: str
    """Who requested the override and why, for the history."""


@value_class
class EndOverride:
    """End the quorum override of a group. Only root may send it."""

    group: str
    cause: str


@value_class
class AckOverrideReports:
    """Acknowledge that the store has received every quorum override report up to this serial number."""

    serial: int


@value_class
class AckFenceReports:
    """Acknowledge that the store has received every fence report up to this serial number."""

    serial: int


@value_class
class StandbyGroup:
    """A group that this node would run in place of its Active."""

    epoch: int
    """An epoch above all that the agent knows."""
    outlives: float = 0.0
    """The seconds for which the group may outlive its lease on the peer, because of an unmount or a pending
    watchdog.
    """


@value_class
class Standby:
    """List the groups for which this node is the Standby in a two-node cluster. The policy decides on takeovers."""

    groups: Mapping[str, StandbyGroup]


@value_class
class SetStandalone:
    """Set whether this node continues without the peer's replica of a group's data (two-node clusters only).

    The reply says whether the peer can know this yet. No write may be acknowledged before it can.
    """

    group: str
    alone: bool
    """The standalone flag. The field name is part of the wire format."""


@value_class
class ReportServing:
    """Report whether the application of a farm instance serves clients. If not, all its buckets close immediately."""

    group: str
    epoch: int
    """The epoch of the instance's plan."""
    ready: bool


@value_class
class ApplyPolicy:
    """Follow the mode that the agent has saved for this step of a policy change.

    The request is refused, with the reason, until the guard has completed the step. The agent repeats it until then.

    See docs/development/architecture/pairs.md.
    """

    generation: int
    step: int
    arming: bool
    """Whether takeovers begin with the next step, so that the policy's arbiter or router must work."""


type Request = (
    Hello
    | FilterAddresses
    | Stores
    | Plan
    | Permit
    | Release
    | Detach
    | ThawToStop
    | EndFrozen
    | Status
    | ReportNetworkFaults
    | PingReply
    | StartOverride
    | EndOverride
    | AckOverrideReports
    | AckFenceReports
    | Standby
    | ReportServing
    | SetStandalone
    | ApplyPolicy
)


def parse_request(line: bytes) -> tuple[int, Request]:
    """Return the ID and the content of a request. Raise only :class:`BadMessage`, whatever the input is."""
    raw = parse_object(line)
    id = raw.get("id")
    if not is_bounded_integer(id):
        raise BadMessage("id: expected a number from 0 to 2^63 - 1")
    try:
        return id, _parse_request_body(raw)
    except BadMessage as e:
        raise BadMessage(str(e), id) from None


def request_op_name(request: Request) -> str:
    """Return the name of a request on the wire."""
    return _OPS[type(request)]


def request_to_json(request: Request) -> dict[str, Any]:
    """Return the JSON fields of a request, without its ID."""
    if isinstance(request, Plan):
        return {"op": "plan", **plan_to_json(request)}
    values = asdict(request)
    match request:
        case Hello(networks=None):
            del values["networks"]
        case Hello(networks=networks) | ReportNetworkFaults(networks) if networks is not None:
            values["networks"] = [{**asdict(fault), "fault": fault.fault.name} for fault in networks]
        case StartOverride(cause=cause) | EndOverride(cause=cause) | EndFrozen(cause=cause):
            values |= json_fields.message_codes_field(cause)
        case Standby(groups):
            by = ((group, by.epoch, math.ceil(by.outlives * 1000)) for group, by in groups.items())
            values["groups"] = [{"group": g, "epoch": e, "outlives_ms": ms} for g, e, ms in by]
    return {"op": request_op_name(request), **values}


def plan_to_json(plan: Plan) -> dict[str, Any]:
    """Return a plan as JSON, in the format used both on the socket and on disk."""
    return {
        "group": plan.group,
        "epoch": plan.epoch,
        "version": plan.version,
        "entries": [e.to_json() for e in plan.entries],
        **({} if plan.patience == DEFAULT_UNMOUNT_SECONDS else {"patience_ms": math.ceil(plan.patience * 1000)}),
        **({"freeze": plan.freeze.value} if plan.freeze else {}),
    }


def plan_from_json(raw: Mapping[str, Any]) -> Plan:
    """Parse a plan. Raise :class:`BadMessage`, naming the invalid field."""
    entries = tuple(entry_from_json(e, f"entries[{i}]") for i, e in enumerate(json_fields.get_objects(raw, "entries")))
    if len(set(entries)) != len(entries):
        raise BadMessage("entries: duplicate entry")
    # older versions omit it
    unmount_timeout = (
        json_fields.get_number(raw, "patience_ms") / 1000 if "patience_ms" in raw else DEFAULT_UNMOUNT_SECONDS
    )
    epoch, version = json_fields.get_number(raw, "epoch"), json_fields.get_number(raw, "version")
    freeze = next((scope for scope in FreezeScope if scope == raw.get("freeze")), FreezeScope.NEVER)
    return Plan(json_fields.get_name(raw, "group"), epoch, version, entries, unmount_timeout, freeze)


def _parse_request_body(raw: Mapping[str, Any]) -> Request:
    op = raw.get("op")
    if not isinstance(op, str) or op not in _REQUEST_TYPES:
        raise BadMessage(f"op: {json_fields.safe_repr(op)} is unknown: use one of {', '.join(_REQUEST_TYPES)}")
    if op == "plan":
        return plan_from_json(raw)
    field_names = [
        f.name for f in dataclasses.fields(_REQUEST_TYPES[op]) if f.name in raw or f.default is dataclasses.MISSING
    ]
    return _REQUEST_TYPES[op](**{name: _FIELD_PARSERS[name](raw, name) for name in field_names})


def _get_cgroup(raw: Mapping[str, Any], field: str) -> str:
    return json_fields.get_path(raw, field, field) if raw.get(field) else ""


def _get_flag(raw: Mapping[str, Any], field: str) -> bool:
    value = raw.get(field)
    if not isinstance(value, bool):
        raise BadMessage(f"{field}: {json_fields.safe_repr(value)} is not a boolean")
    return value


def _get_addresses(raw: Mapping[str, Any], field: str) -> tuple[Address, ...]:
    items = enumerate(json_fields.get_objects(raw, field))
    return tuple(sorted({parse_address(a.get("interface"), a.get("address"), f"{field}[{i}]") for i, a in items}))


def _get_standbys(raw: Mapping[str, Any], field: str) -> dict[str, StandbyGroup]:
    return {
        json_fields.get_name(g, "group"): StandbyGroup(
            json_fields.get_number(g, "epoch"), json_fields.get_number(g, "outlives_ms") / 1000
        )
        for g in json_fields.get_objects(raw, field)
    }


def _get_stores(raw: Mapping[str, Any], field: str) -> tuple[StoreEndpoint, ...]:
    stores = tuple(_parse_store(s, f"{field}[{i}].") for i, s in enumerate(json_fields.get_objects(raw, field)))
    if not 0 < len(stores) <= MAX_STORES or len({s.name for s in stores}) != len(stores):
        raise BadMessage(f"{field}: expected 1 to {MAX_STORES} stores with distinct names")
    return stores


def _parse_store(raw: Mapping[str, Any], where: str) -> StoreEndpoint:
    port, addresses = raw.get("port"), raw.get("addresses")
    if not is_bounded_integer(port) or not 0 < port <= 65535:
        raise BadMessage(f"{where}port: {json_fields.safe_repr(port)} is not a valid port")
    if not isinstance(addresses, list) or not 0 < len(addresses) <= 8:
        raise BadMessage(f"{where}addresses: expected 1 to 8 IP addresses")
    checked = tuple(parse_address("any", a, f"{where}addresses").address for a in addresses)
    return StoreEndpoint(json_fields.get_name(raw, "name", where), checked, port)


def _get_faults(raw: Mapping[str, Any], field: str) -> tuple[InterfaceFault, ...]:
    return tuple(_parse_fault(t, f"{field}[{i}]") for i, t in enumerate(json_fields.get_objects(raw, field)))


def _parse_fault(raw: Mapping[str, Any], where: str) -> InterfaceFault:
    fault, unreachable = raw.get("fault"), json_fields.get_list(raw, "unheard")
    if not isinstance(fault, str) or fault not in FaultLevel.__members__:
        raise BadMessage(
            f"{where}.fault: {json_fields.safe_repr(fault)} is not one of {', '.join(FaultLevel.__members__)}"
        )
    names = tuple(json_fields.get_name({"name": name}, "name", f"{where}.unheard.") for name in unreachable)
    interface = json_fields.get_text(raw, "interface")
    return InterfaceFault(
        interface, FaultLevel[fault], json_fields.get_text(raw, "text"), names, raw.get("gateway") is True
    )


_REQUEST_TYPES: Mapping[str, type[Request]] = {
    "hello": Hello,
    "gate": FilterAddresses,
    "stores": Stores,
    "plan": Plan,
    "networks": ReportNetworkFaults,
    "standby": Standby,
    "permit": Permit,
    "release": Release,
    "detach": Detach,
    "thaw-to-stop": ThawToStop,
    "end-frozen": EndFrozen,
    "status": Status,
    "alive": PingReply,
    "swear": StartOverride,
    "forswear": EndOverride,
    "told": AckOverrideReports,
    "noted": AckFenceReports,
    "serving": ReportServing,
    "goesalone": SetStandalone,
    "policy": ApplyPolicy,
}
"""The request class for each ``op``. The keys are the wire format and must not change."""
_OPS = {kind: op for op, kind in _REQUEST_TYPES.items()}
_FIELD_PARSERS: Mapping[str, Callable[[Mapping[str, Any], str], Any]] = {
    "group": json_fields.get_name, "epoch": json_fields.get_number, "serial": json_fields.get_number,
    "cause": json_fields.get_text, "pid": json_fields.get_number,
    "cgroup": _get_cgroup, "networks": _get_faults, "addresses": _get_addresses, "stores": _get_stores,
    "level": json_fields.get_number, "groups": _get_standbys, "ready": _get_flag, "alone": _get_flag,
    "generation": json_fields.get_number, "step": json_fields.get_number, "arming": _get_flag,
}  # fmt: skip
"""The parser for each request field. A field with a default may be missing, because an older agent omits it."""
