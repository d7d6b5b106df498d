"""Look up a caller's permissions in the stored Access and Manager objects."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import replace

from hasys.api.client.caller_certificate_identity import MANAGER, Caller
from hasys.api.schema.errors import Denied
from hasys.api.schema.kinds import Ref, metadata, ref_of
from hasys.api.schema.user_roles import Permissions, Role, access_applies_to_user, compute_permissions
from hasys.model import business_groups
from hasys.model.coded_messages import msg
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb

MANAGER_EXPIRY_SECONDS = 90 * 86_400
"""A manager that makes no request for this long loses its access."""


class AccessIndex:
    """The source of callers' permissions, which also signals when permissions may have changed."""

    def __init__(self, machine: ClusterStateMachine) -> None:
        self._machine = machine
        self._inputs: dict[Ref, object] = {}
        """For each object that can affect permissions, the values that they depend on."""
        self.changed_at = 0
        """The resource version of the last change that may have affected any permissions."""
        self.change_event = asyncio.Event()
        """An event that is set, and then replaced, at the next such change."""
        self.deleted_groups: set[str] = set()
        """The names of the deleted groups that retained events can mention."""
        self._reload()
        machine.subscribe(self._on_applied)

    def permissions_of(self, caller: Caller) -> Permissions:
        """Return the caller's permissions.

        Raise :class:`Denied` for an unenrolled manager or a user without any role.
        """
        ceiling = self._manager_max_role(caller) if caller.role == MANAGER else Role.ADMINISTRATOR
        if caller.user is None:
            return Permissions(Role.VIEWER)
        user = caller.user
        accesses = [
            obj.access
            for obj in self._machine.list("Access")
            if access_applies_to_user(obj.access, user.name, user.groups)
        ]
        permissions = compute_permissions(accesses, (obj.group for obj in self._machine.list("Group")), ceiling)
        if permissions.highest_role < Role.VIEWER:
            raise Denied(
                msg(
                    "authorization.no_access",
                    "{actor} has no access to this cluster: an administrator can grant it with an Access object",
                    actor=caller.actor,
                )
            )
        if caller.role == MANAGER and permissions.global_role is Role.ADMINISTRATOR and not user.elevated:
            return Permissions(Role.EDITOR, can_elevate=True)
        if ceiling < Role.ADMINISTRATOR and any(access.spec.role == pb.Access.Administrator for access in accesses):
            return replace(permissions, is_capped_administrator=True)
        return permissions

    def _manager_max_role(self, caller: Caller) -> Role:
        """Return the highest role with which the manager may act."""
        hint = msg("authorization.enroll_hint", "run 'hasys manager invite' on a node to enroll it")
        obj = self._machine.get(Ref("Manager", "", caller.name))
        if obj is None or obj.manager.spec.certificate != caller.certificate:
            raise Denied(
                msg(
                    "authorization.manager_not_enrolled",
                    "manager {name!r} is not enrolled in this cluster, or was removed: {advice}",
                    name=caller.name,
                    advice=hint,
                )
            )
        manager = obj.manager
        last_seen = manager.status.seen.seconds or manager.metadata.created.seconds
        if time.time() - last_seen > MANAGER_EXPIRY_SECONDS:
            raise Denied(
                msg(
                    "authorization.manager_expired",
                    "manager {name!r} has not connected for {days} days: {advice} again",
                    name=caller.name,
                    days=MANAGER_EXPIRY_SECONDS // 86400,
                    advice=hint,
                )
            )
        return Role(manager.spec.ceiling)

    def role_granting_label_keys(self) -> frozenset[str]:
        """Return the label keys through which any Access grants a role."""
        keys = (key for obj in self._machine.list("Access") for key in obj.access.spec.labels)
        return frozenset(business_groups.LABEL if key == business_groups.SELECTOR else key for key in keys)

    # ------------------------------------------------------------ change tracking
    def _on_applied(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:
            self._reload()
        elif not sum(
            self._update_permission_inputs(change.ref) for change in changes
        ):  # not any(): every change must be recorded
            return
        self.changed_at = index
        event, self.change_event = self.change_event, asyncio.Event()
        event.set()

    def _update_permission_inputs(self, ref: Ref) -> bool:
        """Update the cached values of an object that permissions depend on, and return whether they changed."""
        if ref.kind not in _PERMISSION_KINDS:
            return False
        before, obj = self._inputs.pop(ref, None), self._machine.get(ref)
        if obj is not None:
            self._inputs[ref] = _permission_inputs(obj)
        elif ref.kind == "Group":
            self.deleted_groups.add(ref.name)
        return self._inputs.get(ref) != before

    def _reload(self) -> None:
        self._inputs = {
            ref_of(obj): _permission_inputs(obj) for kind in _PERMISSION_KINDS for obj in self._machine.list(kind)
        }
        events = (obj.event for obj in self._machine.list("Event"))
        self.deleted_groups = {event.regarding.name for event in events if event.reason == "GroupDeleted"}
        self.changed_at = self._machine.revision


_PERMISSION_KINDS = ("Group", "Access", "Manager")


def _permission_inputs(obj: pb.Object) -> object:
    """Return the values of an object that permissions depend on."""
    if obj.HasField("group"):
        return dict(obj.group.metadata.labels)
    return metadata(obj).uid, metadata(obj).generation
