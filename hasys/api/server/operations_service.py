"""The Operations service. Every operator command is stored as an object that eventually reaches a final state."""

import hashlib
import secrets
from collections.abc import Awaitable, Callable

from hasys.api.schema.errors import Denied, Fault, Invalid
from hasys.api.schema.kinds import Ref, unwrap_resource
from hasys.api.schema.operation_validation import check_operation
from hasys.api.schema.protobuf_time_conversion import format_time, now
from hasys.api.schema.restart_plan import explain_farm_restart, plan_restart
from hasys.api.server.call_context import CallContext, CommandWriter
from hasys.api.server.command_tracker import CommandTracker
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, NotFound, Refused
from hasys.model.placement_records import Phase
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
"""The alphabet of generated names. It has no vowels and no easily confused characters."""
_NEEDS_HUMAN_JUDGMENT = (pb.OperationSpec.FenceConfirm, pb.OperationSpec.Resolve)
"""The operations that assert what only a person can know: that a node is off, or whose data is authoritative."""
PAST_TOLERANCE_SECONDS = 60
"""How far in the past a requested time may be. Clocks differ, and users specify times to the minute."""
MAX_FUTURE_SECONDS = 366 * 86_400
"""How far in the future a requested time may be."""
MAX_LISTED = 1_000
"""The maximum number of operations in one response."""


class OperationsService:
    """The handlers of the Operations service. They run only on the leader."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        writer: CommandWriter,
        commands: CommandTracker,
        require_connection: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._machine = machine
        self._writer = writer
        self._commands = commands
        self._require_connection = require_connection
        """Raises ``Refused`` if this server's own links are down."""

    async def create(self, request: api_pb2.CreateOperationRequest, call: CallContext) -> pb.Operation:
        """Store the operation as Pending for the controllers to execute. A repeated request ID returns the original."""
        spec = pb.OperationSpec()
        spec.CopyFrom(request.spec)
        spec.actor = call.caller.actor
        spec.ClearField("author")
        if spec.HasField("at") and (author := call.caller.to_author()) is not None:
            spec.author.CopyFrom(author)
        name = generate_operation_name(spec.type, request.request_id)
        existing = self._machine.get(Ref("Operation", "", name))
        if existing is not None:
            return existing.operation
        if spec.type == pb.OperationSpec.Run:
            call.caller.require_admin(msg("permission.run_commands", "run commands"))
        if spec.type == pb.OperationSpec.RestartProcess:
            call.caller.require_admin(msg("permission.restart_processes", "restart processes"))
        if not call.caller.is_unrestricted and spec.node != call.caller.name:
            raise Denied(
                msg("authorization.own_node_only", t"{call.caller.actor} can request operations only for its own node")
            )
        if not call.caller.is_unrestricted and (spec.type in _NEEDS_HUMAN_JUDGMENT or spec.force):
            raise Denied(
                msg(
                    "authorization.operation_administrator_only",
                    "{actor} is not allowed to confirm or force this operation: an administrator is required",
                    actor=call.caller.actor,
                )
            )
        ref = Ref("Operation", "", name)
        validate_operation(ref, spec, self._machine)
        if spec.type == pb.OperationSpec.FenceConfirm and self._require_connection is not None:
            await self._require_connection()
        resolve_restart(ref, spec, self._machine)
        resolve_times(ref, spec)
        if spec.cancels:
            self._check_cancel_target(ref, spec)
        created, status = pb.Object(), pb.Object()
        created.operation.metadata.name = name
        created.operation.spec.CopyFrom(spec)
        status.CopyFrom(created)
        status.operation.status.state = "Pending"
        status.operation.status.started.CopyFrom(now())
        mutations = [
            store_pb2.Mutation(put_spec=created, expect_absent=True),
            store_pb2.Mutation(put_status=status),
        ]
        try:
            await self._writer.write(call, mutations)
        except Conflict:
            if self._machine.get(Ref("Operation", "", name)) is None:
                raise
        return self._require_operation(name)

    async def get(self, request: api_pb2.GetOperationRequest, call: CallContext) -> pb.Operation:
        return self._require_operation(request.name)

    async def list(self, request: api_pb2.ListOperationsRequest, call: CallContext) -> api_pb2.ListOperationsResponse:
        """Return the latest operations, newest first, for one group or for all groups."""
        operations = [obj.operation for obj in self._machine.list("Operation", request.group)]
        operations.sort(key=lambda operation: int(operation.metadata.uid.partition("-")[0], 16), reverse=True)
        limit = min(request.limit or MAX_LISTED, MAX_LISTED)
        return api_pb2.ListOperationsResponse(operations=operations[:limit])

    async def track_command(
        self, request: api_pb2.TrackCommandRequest, call: CallContext
    ) -> api_pb2.TrackCommandResponse:
        await self._commands.track(request, call)
        return api_pb2.TrackCommandResponse()

    def _check_cancel_target(self, ref: Ref, spec: pb.OperationSpec) -> None:
        """Raise ``Invalid`` unless the operation to cancel belongs to the group for which the caller was authorized."""
        target = self._machine.get(Ref("Operation", "", spec.cancels))
        if target is None or target.operation.spec.group != spec.group:
            raise Invalid(
                [
                    Fault(
                        ref,
                        "spec.cancels",
                        msg(
                            "validation.unknown_operation",
                            "group {group} has no operation {name!r}",
                            group=spec.group,
                            name=spec.cancels,
                        ),
                    )
                ]
            )

    def _require_operation(self, name: str) -> pb.Operation:
        obj = self._machine.get(Ref("Operation", "", name))
        if obj is None:
            raise NotFound(
                msg(
                    "api.operation_not_found",
                    "operation {name!r} does not exist, or finished too long ago",
                    name=name[:80],
                )
            )
        return obj.operation


def validate_operation(ref: Ref, spec: pb.OperationSpec, machine: ClusterStateMachine) -> None:
    """Raise ``Invalid`` if the operation is invalid."""
    if faults := check_operation(ref, spec, machine):
        raise Invalid(faults)


def resolve_restart(ref: Ref, spec: pb.OperationSpec, machine: ClusterStateMachine) -> None:
    """Address a valid restart of a running group to its Active. Raise ``Invalid`` if it has nothing to restart."""
    group = machine.group(spec.group) if spec.type == pb.OperationSpec.Restart else None
    if group is None:
        return
    if group.spec.mode == pb.GroupSpec.Farm or group.metadata.owner:
        if spec.step:
            raise Invalid([Fault(ref, "spec.step", explain_farm_restart(group.metadata.owner or spec.group))])
        return
    assignment, is_serving = group.status.assignment, group.status.phase in (Phase.RUNNING, Phase.DEGRADED)
    resources = list(filter(None, map(unwrap_resource, machine.members_of(spec.group).values())))
    try:
        plan = plan_restart(spec.group, resources, spec.step)
    except Refused as error:
        if is_serving:
            raise Invalid([Fault(ref, "spec.step", str(error))]) from None
        return
    # Otherwise the leader retries a failed group, which would spare a program that runs but hangs.
    states = {
        (item.metadata.name in plan, item.status.state) for item in resources if item.status.epoch == assignment.epoch
    }
    if is_serving or ((True, "Running") in states and (False, "Failed") not in states):
        spec.by = assignment.node


def resolve_times(ref: Ref, spec: pb.OperationSpec) -> None:
    """Convert the operation's times to whole seconds on this server's clock.

    Raise ``Invalid`` for a time in the past or more than a year ahead.
    """
    now_seconds = now().seconds
    if spec.HasField("lasts"):
        spec.until.seconds = now_seconds + max(1, spec.lasts.seconds)
        spec.ClearField("lasts")
    for field, time in (("at", spec.at), ("until", spec.until)):
        if not spec.HasField(field):  # type: ignore[arg-type]
            continue
        time.nanos = 0
        if time.seconds <= now_seconds - PAST_TOLERANCE_SECONDS:
            raise Invalid(
                [
                    Fault(
                        ref,
                        f"spec.{field}",
                        msg(
                            "validation.time_in_past",
                            "is in the past: the server's time is {now}",
                            now=format_time(now()),
                        ),
                    )
                ]
            )
        if time.seconds > now_seconds + MAX_FUTURE_SECONDS:
            raise Invalid([Fault(ref, f"spec.{field}", msg("validation.time_too_far", "is more than a year from now"))])


def generate_operation_name(kind: pb.OperationSpec.Type.ValueType, request_id: str) -> str:
    """Return a name such as ``switchover-x7k2qzb``, derived from the request ID or random if there is none."""
    try:
        prefix = pb.OperationSpec.Type.Name(kind)
    except ValueError:
        prefix = "unknown"
    digest = hashlib.sha256(request_id.encode()).digest() if request_id else secrets.token_bytes(16)
    number = int.from_bytes(digest[:8], "big")
    letters = []
    for _ in range(7):
        number, digit = divmod(number, len(_ALPHABET))
        letters.append(_ALPHABET[digit])
    return f"{prefix.lower()}-{''.join(letters)}"
