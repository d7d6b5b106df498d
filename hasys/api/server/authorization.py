"""Authorize each call against the permission table, and filter the response to what the caller may see.

Admin and node certificates bypass these checks. The currently stored permissions apply to every response, including
those of a stream that is already open.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from typing import Any

from google.protobuf.message import Message

from hasys.api.client.caller_certificate_identity import ADMIN, MANAGER, NODE, Caller
from hasys.api.schema.errors import Denied, ElevationRequired, Fault, Invalid, Relist
from hasys.api.schema.kinds import Ref, copy_object, kind_of, ref_of, unwrap
from hasys.api.schema.operation_validation import MAINTENANCE_TYPES, drilled_groups
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.schema.user_roles import Permissions, Role
from hasys.api.server.call_context import CallContext, CommandWriter, RpcMethod
from hasys.api.server.caller_permission_lookup import AccessIndex
from hasys.api.server.editor_permissions import check_editor_changes
from hasys.api.server.node_diagnostics_service import requested_monitor
from hasys.api.server.permissions import (
    AWAITING_APPROVAL,
    DRILL,
    FORCED,
    NODE_MAINTENANCE,
    UNSTORED_MONITOR,
    PermissionRule,
    Scope,
    rule_of,
)
from hasys.api.server.response_permission_filter import ResponseFilter
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

LAST_SEEN_INTERVAL = 3600.0
"""The minimum number of seconds between two updates of a manager's last-seen time."""


class Authorizer:
    """The authorization layer of one server."""

    def __init__(self, machine: ClusterStateMachine, writer: CommandWriter, is_leader: Callable[[], bool]) -> None:
        self._machine = machine
        self._writer = writer
        self._is_leader = is_leader
        self._accesses = AccessIndex(machine)
        self._last_seen_writes: dict[str, asyncio.Task[None]] = {}

    def wrap_with_authorization(self, method: RpcMethod) -> RpcMethod:
        """Return the RPC with authorization applied to its handler."""
        name = method.path.removeprefix("/hasys.v1.")
        serve, stream = method.serve, method.stream

        async def serve_authorized(request: Any, call: CallContext) -> Any:
            assert serve is not None
            if _bypasses_authorizer(call.caller):
                return await serve(request, call)
            request.DiscardUnknownFields()  # a later version might know these fields and act on them
            response_filter = self._authorize(name, request, call.caller)
            call.caller = replace(call.caller, authorized=True)
            if response_filter.permissions.global_role >= Role.ADMINISTRATOR:
                return await response_filter.apply(await serve(request, call))
            try:
                response = await serve(_without_limit_and_search(request), call)
                return _truncate_to_request_limit(await response_filter.apply(response, _search_text(request)), request)
            except HasysError as e:
                raise response_filter.redact_error(e) from None

        def stream_authorized(request: Any, call: CallContext) -> AsyncIterator[Any]:
            assert stream is not None
            return (
                stream(request, call)
                if _bypasses_authorizer(call.caller)
                else self._stream_while_authorized(name, stream, request, call)
            )

        return replace(method, serve=serve_authorized if serve else None, stream=stream_authorized if stream else None)

    async def _stream_while_authorized(
        self, name: str, stream: Any, request: Any, call: CallContext
    ) -> AsyncIterator[Any]:
        """Yield a stream's filtered responses until the caller loses access.

        If the caller's permissions change, an incremental watch must list again.
        """
        caller, is_watch = call.caller, isinstance(request, api.WatchRequest)
        is_incremental = is_watch or getattr(request, "changes_only", False)
        response_filter, change_event = self._authorize(name, request, caller), self._accesses.change_event
        call.caller = replace(caller, authorized=True)
        if is_watch and 0 < getattr(request, "from") < self._accesses.changed_at:
            raise Relist(
                msg("authorization.changed_since_version", "permissions have changed since that version: list again")
            )
        responses = stream(_without_limit_and_search(request), call)
        next_response: asyncio.Future[Any] | None = None
        try:
            while True:
                next_response = next_response or asyncio.ensure_future(anext(responses, None))
                change_wait = asyncio.ensure_future(change_event.wait())
                try:
                    await asyncio.wait((next_response, change_wait), return_when=asyncio.FIRST_COMPLETED)
                finally:
                    change_wait.cancel()
                # also catches changes while the caller reads
                previous, change_event = response_filter, self._accesses.change_event
                response_filter = self._authorize(name, request, caller)
                if is_incremental and response_filter.permissions != previous.permissions:
                    raise Relist(msg("authorization.permissions_changed", "your permissions have changed: list again"))
                if not next_response.done():
                    continue
                response, next_response = next_response.result(), None
                if response is None:
                    return
                response = await response_filter.apply(response, _search_text(request))
                if not is_watch or response.changes or response.missed_events:
                    yield response
        except HasysError as e:
            raise response_filter.redact_error(e) from None
        finally:
            if next_response is not None:
                next_response.cancel()
                await asyncio.wait((next_response,))
            await responses.aclose()

    def is_administrator(self, caller: Caller) -> bool:
        """Return whether the caller has an administrator's permissions in this call.

        Raise :class:`ElevationRequired` if only the elevation is missing, and :class:`Denied` if there is no role.
        """
        if _bypasses_authorizer(caller):
            return caller.role == ADMIN
        permissions = self._accesses.permissions_of(caller)
        if permissions.can_elevate:
            raise elevation_required(caller)
        return permissions.global_role is Role.ADMINISTRATOR

    def operation_denial_reason(self, operation: pb.Operation) -> str:
        """Return why the operation's requester is no longer authorized for it, or "" if they still are."""
        try:
            request = api.CreateOperationRequest(spec=operation.spec)
            self._authorize("Operations/Create", request, Caller.from_author(operation.spec.author), is_live_call=False)
        except HasysError as error:
            return str(error)
        return ""

    # ------------------------------------------------------------ permissions
    def _authorize(self, name: str, request: Message, caller: Caller, *, is_live_call: bool = True) -> ResponseFilter:
        """Check the caller's permissions for the request, and return the filter for its response.

        Raise :class:`Denied` if the role is insufficient, and ``Invalid`` for fields that only administrators may
        write. Raise ``NotFound`` for a group that the caller cannot view, whether or not it exists. Raise
        :class:`ElevationRequired` instead if the same call would be allowed with elevation.
        """
        permissions = self._accesses.permissions_of(caller)
        if caller.role == MANAGER and is_live_call:
            self._refresh_manager_last_seen(caller.name)
        try:
            self._check_request(name, request, caller, permissions)
        except Denied, Invalid:
            if permissions.can_elevate:
                raise elevation_required(caller) from None
            raise
        return ResponseFilter(caller, permissions, self._machine, self._accesses.deleted_groups)

    def _check_request(self, name: str, request: Message, caller: Caller, permissions: Permissions) -> None:
        for subject, groups in self._permission_subjects(request):
            rule = rule_of(name, subject)
            if rule.scope is Scope.ONE:
                groups = (max(groups, key=permissions.role_in_group),)
            for group in groups:
                held_role = {Scope.ANY: permissions.highest_role, Scope.ALL: permissions.global_role}.get(rule.scope)
                if (permissions.role_in_group(group) if held_role is None else held_role) < rule.role:
                    raise self._build_denied_error(rule, caller, group)
            if rule.scope is Scope.ANY and any(group and not permissions.can_view(group) for group in groups):
                raise NotFound(
                    msg(
                        "authorization.group_not_visible",
                        "group {group!r} does not exist, or you are not allowed to view it",
                        group=groups[0][:80],
                    )
                )
        if permissions.global_role < Role.ADMINISTRATOR:
            if isinstance(request, api.ApplyRequest):
                self._check_edit_and_pin_versions(request, permissions)
            elif isinstance(request, api.TryMonitorRequest) and request.HasField("spec"):
                monitor = requested_monitor(request)
                if problems := list(check_editor_changes(monitor, self._machine.get(ref_of(monitor)), permissions, ())):
                    raise Invalid(problems)

    def _build_denied_error(self, rule: PermissionRule, caller: Caller, group: str) -> Denied:
        scope = (
            msg("authorization.scope_group", t"group {group}")
            if group and rule.scope is Scope.GROUP
            else msg("authorization.scope_all", "all groups")
        )
        if rule.scope in (Scope.NODE, Scope.ONE):  # the names of those groups may be confidential
            scope = (
                msg("authorization.scope_node_all", "every group that can run on the node")
                if rule.scope is Scope.NODE
                else msg("authorization.scope_node_any", "a group that can run on the node")
            )
        return Denied(
            msg(
                "authorization.role_required",
                t"{caller.actor} is not allowed to {rule.action}: the {rule.role} role is required in {scope}",
            )
        )

    def _permission_subjects(self, request: Any) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield what the request must be authorized for, such as an object kind, with the groups concerned.

        Each subject selects a rule in the permission table.
        """
        match request:
            case api.ApplyRequest():
                refs = [ref_of(obj) if kind_of(obj) else Ref("", "", "") for obj in request.objects]
                yield from ((ref.kind, (_group_name(ref),)) for ref in refs or [Ref("", "", "")])
            case api.DeleteRequest():
                yield request.key.kind, (_group_name(Ref.of_key(request.key)),)
            case api.GetRequest():
                yield "", (_group_name(Ref.of_key(request.key)),)
            case api.CreateOperationRequest():
                yield self._operation_subject(request.spec)
                if request.spec.force or request.spec.accept_loss or request.spec.accept_mixture:
                    yield FORCED, ("",)
            case api.WhatIfRequest():
                yield "", (request.operation.group,)
            case api.InventoryRequest() | api.ListOcfAgentsRequest() | api.DescribeOcfAgentRequest():
                yield "", self._groups_eligible_for_node(request.node or self._writer.name)
            case api.SubmitTaskRequest():
                yield AWAITING_APPROVAL if request.await_approval else "", ("",)
            case api.TryMonitorRequest():
                yield UNSTORED_MONITOR if request.HasField("spec") else "", (request.group,)
            case _:
                yield "", (getattr(request, "group", ""),)

    def _operation_subject(self, spec: pb.OperationSpec) -> tuple[str, tuple[str, ...]]:
        if groups := drilled_groups(spec):
            return DRILL, groups
        if spec.type in MAINTENANCE_TYPES and not spec.group:
            return NODE_MAINTENANCE, self._groups_eligible_for_node(spec.node)
        type_value = pb.OperationSpec.Type.DESCRIPTOR.values_by_number.get(spec.type)
        if spec.type not in (pb.OperationSpec.Drain, pb.OperationSpec.Undrain):
            return type_value.name if type_value is not None else "", (spec.group,)
        return type_value.name if type_value is not None else "", self._groups_eligible_for_node(spec.node)

    def _groups_eligible_for_node(self, node: str) -> tuple[str, ...]:
        """Return the groups that can run on the node.

        If there are none, return the empty name, which means no group.
        """
        groups = [obj.group for obj in self._machine.list("Group")]
        names = [
            group.metadata.name for group in groups if any(candidate.name == node for candidate in group.spec.nodes)
        ]
        return tuple(names) or ("",)

    def _check_edit_and_pin_versions(self, request: api.ApplyRequest, permissions: Permissions) -> None:
        """Check an editor's changes, and pin each object's version so that a concurrent write cannot evade the
        check.
        """
        problems: list[Fault] = []
        permission_labels = self._accesses.role_granting_label_keys()
        for obj in request.objects:
            if kind_of(obj) is None:
                continue
            old = self._machine.get(ref_of(obj))
            problems += check_editor_changes(obj, old, permissions, permission_labels)
            if old is not None and not unwrap(obj).metadata.resource_version:
                unwrap(obj).metadata.resource_version = unwrap(old).metadata.resource_version
        if problems:
            raise Invalid(problems)

    # ------------------------------------------------------------ managers
    def _refresh_manager_last_seen(self, name: str) -> None:
        """Update the manager's last-seen time, which restarts its expiry period."""
        obj = self._machine.get(Ref("Manager", "", name))
        if obj is None or name in self._last_seen_writes or not self._is_leader():
            return
        if abs(time.time() - obj.manager.status.seen.seconds) < LAST_SEEN_INTERVAL:
            return
        task = self._last_seen_writes[name] = asyncio.ensure_future(self._write_manager_last_seen(copy_object(obj)))
        task.add_done_callback(lambda _: self._last_seen_writes.pop(name))

    async def _write_manager_last_seen(self, obj: pb.Object) -> None:
        obj.manager.status.seen.CopyFrom(now())
        call = CallContext(Caller(MANAGER, obj.manager.metadata.name), None)
        with contextlib.suppress(HasysError):  # the next call tries again
            await self._writer.write(call, [store_pb2.Mutation(put_status=obj)])


def elevation_required(caller: Caller) -> ElevationRequired:
    return ElevationRequired(
        msg(
            "authorization.elevation_required", t"{caller.actor} must confirm their identity to act as an administrator"
        )
    )


def _bypasses_authorizer(caller: Caller) -> bool:
    """Return whether the certificate alone determines the caller's permissions. The services then check them."""
    return caller.role == NODE or (caller.role == ADMIN and caller.user is None)


def _group_name(ref: Ref) -> str:
    return ref.name if ref.kind == "Group" else ref.group


def _search_text(request: Any) -> str:
    return request.events.text if isinstance(request, api.ListRequest | api.WatchRequest) else ""


def _without_limit_and_search(request: Any) -> Any:
    """Return the request without the parts that must be applied after filtering.

    A search of the unfiltered events would reveal a hidden text letter by letter.
    """
    if not getattr(request, "limit", 0) and not _search_text(request):
        return request
    widened = type(request)()
    widened.CopyFrom(request)
    if getattr(request, "limit", 0):
        widened.ClearField("limit")
    if _search_text(request):
        widened.events.ClearField("text")
    return widened


def _truncate_to_request_limit(response: Any, request: Any) -> Any:
    """Truncate a filtered response to the request's limit.

    Keep the newest events and operations, or the events that directly follow a cursor.
    """
    limit = getattr(request, "limit", 0)
    if limit and isinstance(response, api.ListOperationsResponse):
        del response.operations[limit:]
    elif limit and isinstance(response, api.ListResponse):
        events = [obj for obj in response.objects if obj.HasField("event")]
        others = [obj for obj in response.objects if not obj.HasField("event")]
        events = events[:limit] if request.events.after else events[-limit:]
        limited = api.ListResponse(objects=[*others[:limit], *events], member=response.member)
        limited.resource_version, limited.missed_events = response.resource_version, response.missed_events
        return limited
    return response
