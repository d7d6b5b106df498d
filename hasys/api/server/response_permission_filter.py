"""Filter responses and errors so that a user sees only what concerns their groups.

A user with a role in all groups sees everything except the commands that root ran and the values of environment
variables. Only administrators see those, and their responses are not filtered.
:mod:`hasys.api.schema.visibility` has the rules.
"""

import asyncio
import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.schema.errors import Denied, Invalid
from hasys.api.schema.event_filter import compile_filter
from hasys.api.schema.kinds import Ref, metadata, ref_of
from hasys.api.schema.redaction import HIDDEN
from hasys.api.schema.user_roles import Permissions, Role, access_applies_to_user
from hasys.api.schema.visibility import Visibility
from hasys.api.schema.visible_fields import VISIBLE_FIELDS, WHOLE_MESSAGES
from hasys.api.server.status_service import SLICE_SECONDS
from hasys.model.cluster_level import HIDDEN_ENVIRONMENT
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


@dataclass
class ResponseFilter:
    """A filter that removes from API responses whatever one caller's current permissions do not let them see."""

    caller: Caller
    permissions: Permissions
    machine: ClusterStateMachine
    deleted_groups: Collection[str] = ()

    async def apply(self, response: Any, search: str = "") -> Any:
        """Return the response without the parts that the caller may not see, and without events that lack ``search``.

        Raise ``NotFound`` if nothing remains, and :class:`Denied` for a response type that has no allow-list.
        """
        result, slice_start = type(response)(), time.monotonic()
        for _ in self._filter_into(result, response, search):
            if time.monotonic() - slice_start >= SLICE_SECONDS:  # The same event loop sends heartbeats.
                await asyncio.sleep(0)
                slice_start = time.monotonic()
        return result

    def redact_error(self, error: HasysError) -> HasysError:
        """Return the error with hidden names removed from its messages."""
        if self._visibility.sees_all_groups:
            return error
        redact = self._visibility.redact_names
        if isinstance(error, Invalid):
            error.faults = tuple(
                replace(fault, ref=self._redact_ref(fault.ref), message=redact(fault.message)) for fault in error.faults
            )
        error.args = (redact(str(error)),)
        return error

    def _redact_ref(self, ref: Ref) -> Ref:
        is_hidden = (ref.name if ref.kind == "Group" else ref.group) in self._visibility.hidden_groups
        return Ref(ref.kind, ref.group and HIDDEN, HIDDEN) if is_hidden else ref

    def _filter_into(self, result: Any, response: Any, search: str) -> Iterator[None]:
        if self._is_exempt(response):
            result.CopyFrom(response)
        else:
            self._require_visible(response)
            yield from self._visibility.filter_into(result, response)
            if isinstance(response, api.DescribeNodeResponse) and response.rolling.message:
                result.rolling.message = HIDDEN  # Without any message, a stopped run counts as interrupted.
        if isinstance(result, api.StatusResponse):
            self._add_roles(result)
        if search:
            yield from _remove_other_events(result, search)

    def _is_exempt(self, response: Any) -> bool:
        """Return whether the caller receives the whole response.

        An administrator's pages read a node's inventory and the progress of an approved patch run in the background,
        where they cannot ask for elevation.
        """
        permissions = self.permissions
        if isinstance(response, api.InventoryResponse | api.DescribeNodeResponse) and permissions.can_elevate:
            return True
        if isinstance(response, api.DescribeNodeResponse) and permissions.is_capped_administrator:
            return True
        return permissions.global_role >= Role.ADMINISTRATOR

    def _require_visible(self, response: Any) -> None:
        if response.DESCRIPTOR.name not in VISIBLE_FIELDS and response.DESCRIPTOR.name not in WHOLE_MESSAGES:
            raise Denied(
                msg(
                    "authorization.response_administrator_only",
                    t"{self.caller.actor} is not allowed to read this: an administrator is required",
                )
            )
        if self._visibility.allows(response):
            return
        if isinstance(response, pb.Operation):
            raise NotFound(
                msg(
                    "api.operation_not_found",
                    t"operation {response.metadata.name!r} does not exist, or finished too long ago",
                )
            )
        ref = ref_of(response)
        raise NotFound(msg("api.object_not_found", t"{ref.kind} {ref.name!r} does not exist"))

    def _add_roles(self, status: api.StatusResponse) -> None:
        """Add the caller's roles for display, which include a role that still needs elevation."""

        def role_in(group: str) -> str:
            return str(Role.ADMINISTRATOR if self.permissions.can_elevate else self.permissions.role_in_group(group))

        status.cluster.SetInParent()
        if self._visibility.sees_all_groups:
            status.cluster.role = role_in("")
        for group in status.groups:
            group.role = role_in(group.name)

    @cached_property
    def _visibility(self) -> Visibility:
        machine, user, deleted_groups = self.machine, self.caller.user, self.deleted_groups

        def list_groups() -> list[str]:
            return [*(obj.group.metadata.name for obj in machine.list("Group")), *deleted_groups]

        return Visibility(
            self.permissions.can_view,
            list_groups,
            lambda: (metadata(obj) for group in list_groups() for obj in machine.members_of(group).values()),
            self.caller.actor,
            lambda access: user is not None and access_applies_to_user(access, user.name, user.groups),
            hides_environment=machine.cluster_level >= HIDDEN_ENVIRONMENT,
        )


def _remove_other_events(response: api.ListResponse | api.WatchResponse, search: str) -> Iterator[None]:
    matches = compile_filter(api.EventFilter(text=search))
    entries = response.objects if isinstance(response, api.ListResponse) else response.changes
    for index in reversed(range(len(entries))):
        entry = entries[index]
        if not matches(entry.object if isinstance(entry, api.Change) else entry):
            del entries[index]
        yield
