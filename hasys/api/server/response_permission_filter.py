"""Filter responses so that a user sees only what concerns their groups.

Nothing else may be revealed, not even in an error message. A user with a role in all groups sees everything except the
commands that root ran. Only administrators see those, and their responses are not filtered.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from google.protobuf.message import Message

from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.schema.errors import Denied, Invalid
from hasys.api.schema.kinds import Ref, copy_object, group_of, ref_of
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.user_roles import Permissions, Role, access_applies_to_user
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

_ROOT_OPERATIONS = (pb.OperationSpec.Run, pb.OperationSpec.Fence)
"""The operations whose output only administrators may read."""
_NAME = re.compile(r"(?<![\w-])[a-z0-9](?:[a-z0-9-]*[a-z0-9])?(?![\w-])")
HIDDEN = "(hidden)"


@dataclass
class ResponseFilter:
    """A filter that removes from API responses whatever one caller's current permissions do not let them see."""

    caller: Caller
    permissions: Permissions
    machine: ClusterStateMachine

    def apply(self, response: Any) -> Any:
        """Return the response without the parts that the caller may not see.

        Raise ``NotFound`` if nothing remains, and :class:`Denied` for a response type that has no filter.
        """
        if self.permissions.global_role >= Role.ADMINISTRATOR and not isinstance(response, api.StatusResponse):
            return response  # A status still needs the caller's roles.
        filter_function = _FILTERS.get(type(response))
        if filter_function is None:
            raise Denied(
                msg(
                    "authorization.response_administrator_only",
                    "{actor} is not allowed to read this: an administrator is required",
                    actor=self.caller.actor,
                )
            )
        return filter_function(self, response)

    def can_view(self, obj: pb.Object) -> bool:
        """Return whether the caller may see the object.

        Everyone sees the nodes and their events. Other objects outside any group require a role in all groups.
        """
        match obj.WhichOneof("kind"):
            case "node" | "cluster":
                return True
            case "event" if obj.event.regarding.kind == "Node":  # searchable by text, so it must name no hidden group
                event_text = f"{obj.event.message} {obj.event.cause}"
                return self.redact_text(event_text) == event_text
            case "operation" if obj.operation.spec.type in _ROOT_OPERATIONS:
                return False
            case "operation" if obj.operation.spec.actor == self.caller.actor:
                # e.g. on a node whose groups are all the caller's
                return True
            case "access" if (user := self.caller.user) is not None and access_applies_to_user(
                obj.access, user.name, user.groups
            ):
                return True
        return self.permissions.can_view(group_of(obj))

    def reported_role(self, group: str = "") -> str:
        """Return the caller's role for display, which includes a role that still needs elevation."""
        return str(Role.ADMINISTRATOR if self.permissions.can_elevate else self.permissions.role_in_group(group))

    def redact_object(self, obj: pb.Object) -> pb.Object:
        """Return a visible object without the fields that could reveal hidden groups."""
        if not self._can_view_all_groups and obj.HasField("node"):
            obj = copy_object(obj)
            obj.node.status.ClearField("reboot")
            self.redact_fields(obj.node.status, "message", "maintenance")
        return obj

    @property
    def _can_view_all_groups(self) -> bool:
        return self.permissions.global_role >= Role.VIEWER

    # ------------------------------------------------------------ text
    def redact_text(self, text: str) -> str:
        """Return the text with the names of hidden groups and of their members replaced.

        A changed text loses its codes, because their checksum and lengths would reveal the names.
        """
        if self._can_view_all_groups or not text:
            return text
        redacted = _NAME.sub(lambda match: HIDDEN if match[0] in self._hidden_names else match[0], text)
        return text if redacted == text else redacted

    def redact_fields(self, message: Message, *fields: str) -> None:
        """Replace the names that the caller may not see in these text fields, in place.

        The texts that were replaced lose their translation codes.
        """
        if not self._can_view_all_groups:
            set_prose(message, **{field: self.redact_text(get_prose(message, field)) for field in fields})

    @cached_property
    def _hidden_names(self) -> frozenset[str]:
        by_visibility: dict[bool, set[str]] = {True: set(), False: set()}
        for obj in self.machine.list("Group"):
            group = obj.group.metadata.name
            by_visibility[self.permissions.can_view(group)] |= {
                group,
                *(ref.name for ref in self.machine.members_of(group)),
            }
        return frozenset(by_visibility[False] - by_visibility[True])

    def redact_error(self, error: HasysError) -> HasysError:
        """Return the error with hidden names removed from its messages."""
        if self._can_view_all_groups:
            return error
        if isinstance(error, Invalid):
            error.faults = tuple(replace(fault, message=self.redact_text(fault.message)) for fault in error.faults)
        error.args = (self.redact_text(str(error)),)
        return error


# ---------------------------------------------------------------- one filter for each response type
def _filter_object(response_filter: ResponseFilter, obj: pb.Object) -> pb.Object:
    if not response_filter.can_view(obj):
        ref = ref_of(obj)
        raise NotFound(msg("api.object_not_found", "{kind} {name!r} does not exist", kind=ref.kind, name=ref.name))
    return response_filter.redact_object(obj)


def _filter_list(response_filter: ResponseFilter, response: api.ListResponse) -> api.ListResponse:
    visible = [response_filter.redact_object(obj) for obj in response.objects if response_filter.can_view(obj)]
    return api.ListResponse(
        objects=visible, resource_version=response.resource_version, missed_events=response.missed_events
    )  # fmt: skip


def _filter_watch(response_filter: ResponseFilter, response: api.WatchResponse) -> api.WatchResponse:
    filtered = api.WatchResponse(resource_version=response.resource_version, missed_events=response.missed_events)
    for change in response.changes:
        if not change.HasField("object"):
            filtered.changes.append(change)
        elif response_filter.can_view(change.object):
            filtered.changes.add(type=change.type, object=response_filter.redact_object(change.object))
    return filtered


def _filter_operation(response_filter: ResponseFilter, operation: pb.Operation) -> pb.Operation:
    if not response_filter.can_view(pb.Object(operation=operation)):
        raise NotFound(
            msg(
                "api.operation_not_found",
                "operation {name!r} does not exist, or finished too long ago",
                name=operation.metadata.name,
            )
        )
    return operation


def _filter_operations(
    response_filter: ResponseFilter, response: api.ListOperationsResponse
) -> api.ListOperationsResponse:
    visible = [entry for entry in response.operations if response_filter.can_view(pb.Object(operation=entry))]
    return api.ListOperationsResponse(operations=visible)


def _filter_status(response_filter: ResponseFilter, response: api.StatusResponse) -> api.StatusResponse:
    filtered = api.StatusResponse(
        cluster=response.cluster, resource_version=response.resource_version, changes=response.changes,
        gone_nodes=response.gone_nodes,
        gone_groups=[name for name in response.gone_groups if response_filter.permissions.can_view(name)],
    )  # fmt: skip
    if response_filter.permissions.global_role >= Role.VIEWER:
        filtered.cluster.role = response_filter.reported_role()
    for group in response.groups:
        if response_filter.permissions.can_view(group.name):
            filtered.groups.append(group)
            filtered.groups[-1].role = response_filter.reported_role(group.name)
    filtered.nodes.extend(response.nodes)
    for node in filtered.nodes:
        response_filter.redact_fields(node, "message", "maintenance")
        if node.HasField("guard"):
            response_filter.redact_fields(node.guard, "message")
        if node.HasField("figures"):
            _filter_metrics(response_filter, node.figures)
    for name, metrics in response.figures.items():
        filtered.figures[name].CopyFrom(metrics)
        _filter_metrics(response_filter, filtered.figures[name])
    return filtered


def _filter_metrics(response_filter: ResponseFilter, metrics: mpb.NodeFigures) -> None:
    visible = [monitor for monitor in metrics.monitors if response_filter.permissions.can_view(monitor.group)]
    if len(visible) != len(metrics.monitors):
        metrics.ClearField("monitors")
        metrics.monitors.extend(visible)
    for index in reversed(range(len(metrics.connections))):
        if not response_filter.permissions.can_view(metrics.connections[index].group):
            del metrics.connections[index]
    if metrics.unable:
        errors = get_prose(metrics, "unable")
        set_prose(metrics, unable={name: errors[name] for name in errors if response_filter.permissions.can_view(name)})


def _filter_what_if(response_filter: ResponseFilter, response: api.WhatIfResponse) -> api.WhatIfResponse:
    groups = [group for group in response.groups if response_filter.permissions.can_view(group.name)]
    filtered = api.WhatIfResponse(refused=response.refused, groups=groups, needs=response.needs)
    set_prose(filtered, message=response_filter.redact_text(get_prose(response, "message")))
    return filtered


def _filter_apply(response_filter: ResponseFilter, response: api.ApplyResponse) -> api.ApplyResponse:
    for result in response.results:
        ref = Ref.of_key(result.waits_for)
        if ref.kind and not response_filter.permissions.can_view(ref.group or ref.name):
            result.waits_for.group = result.waits_for.name = HIDDEN
    return response


def _filter_inventory(response_filter: ResponseFilter, response: api.InventoryResponse) -> api.InventoryResponse:
    """Reduce a node's inventory to its network interfaces, from which a user with the Editor role must choose.

    The rest concerns all users of the machine. An administrator needs no elevation for it, because forms would
    otherwise lose their suggestions without any message.
    """
    if response_filter.permissions.can_elevate:
        return response
    interfaces = [
        api.InterfaceFacts(name=entry.name, link=entry.link, speed=entry.speed) for entry in response.interfaces
    ]
    return api.InventoryResponse(node=response.node, interfaces=interfaces)


def _filter_try_monitor(response_filter: ResponseFilter, response: api.TryMonitorResponse) -> api.TryMonitorResponse:
    response_filter.redact_fields(response, "trouble", "detail")
    return response


def _unfiltered(response_filter: ResponseFilter, response: Message) -> Message:
    return response


_FILTERS: Mapping[type[Message], Callable[[ResponseFilter, Any], Message]] = {
    pb.Object: _filter_object,
    api.ListResponse: _filter_list,
    api.WatchResponse: _filter_watch,
    pb.Operation: _filter_operation,
    api.ListOperationsResponse: _filter_operations,
    api.StatusResponse: _filter_status,
    api.WhatIfResponse: _filter_what_if,
    api.ApplyResponse: _filter_apply,
    api.DeleteResponse: _unfiltered,
    api.DifferencesResponse: _unfiltered,
    api.ListMembersResponse: _unfiltered,
    api.DescribeNodeResponse: _unfiltered,
    api.ListOcfAgentsResponse: _unfiltered,
    api.DescribeOcfAgentResponse: _unfiltered,
    api.InventoryResponse: _filter_inventory,
    api.TryMonitorResponse: _filter_try_monitor,
    # The Tasks service itself returns only the caller's own tasks.
    api.Task: _unfiltered,
    api.ListTasksResponse: _unfiltered,
    api.ReadTaskFileResponse: _unfiltered,
}
