"""The fields that a user with the Editor role may change.

Editors may change those settings of their groups that cannot make a node run, mount or switch anything of their choice.
Anyone who can write a command that root runs is root on the nodes, and a compromised web manager must not gain that
power.
"""

import re
from collections.abc import Collection, Iterator, Mapping

from hasys.api.schema.errors import Fault
from hasys.api.schema.group_backups import with_stored_settings
from hasys.api.schema.hidden_environment import keep_stored_values
from hasys.api.schema.kinds import RESOURCES, Ref, copy_object, ref_of
from hasys.api.schema.render import to_json
from hasys.api.schema.user_roles import Permissions
from hasys.api.server.config_audit_events import flatten
from hasys.model.coded_messages import msg
from hasys.model.message_codes import Code
from hasys.v1 import objects_pb2 as pb

EDITABLE_FIELDS: Mapping[str, tuple[str, ...]] = {
    "Group": (
        "mode", "nodes", "network", "failover.mode", "failover.stopTimeout", "failover.limit", "failover.failback",
        "failover.gates", "farm", "needs",
        "module.answers.module.overrides",  # It only names the stored values that an upgrade keeps.
    ),
    **{kind.name: (*kind.editable, "after", "onStartFailure") for kind in RESOURCES.values()},
    "Monitor": (
        "process", "processCount", "network", "ping", "cpu", "memory", "mount", "volume.path", "volume.device",
        "volume.usedLimit", "virtualIP", "traffic", "tcp.host", "tcp.port", "tcp.expect", "http", "ip", "group",
        "service", "hasys", "replication", "copy", "interval", "timeout", "failures", "startDelay", "action", "on",
        "restart.resource", "restart.timeout", "restart.startTime", "restart.retries", "restart.backoff",
        "restart.then", "atVirtualIP", "nodes",
    ),
}  # fmt: skip
"""For each kind, the editable paths below ``spec``, including their subfields. All others need an administrator."""
_LIST_INDEX = re.compile(r"\[\d+\]")
"""Matches the index of a list item in a path."""
_ALLOWED_IF_FALSE = {"Monitor": ("volume.write", "tracking"), "Group": ("failover.rebootFailedNode",)}
"""Fields that are always rendered, so that a value of ``false`` does not count as a change."""


def check_editor_changes(
    obj: pb.Object, old: pb.Object | None, permissions: Permissions, permission_labels: Collection[str]
) -> Iterator[Fault]:
    """Yield a fault for each change that an editor may not make.

    ``permission_labels`` are the label keys through which an Access grants a role.
    """
    ref, obj = ref_of(obj), copy_object(with_stored_settings(obj, old))
    keep_stored_values(obj, old)
    after, before = to_json(obj, status=False), to_json(old, status=False) if old is not None else {}
    new, stored = dict(flatten(after.get("spec", {}), "")), dict(flatten(before.get("spec", {}), ""))
    for field in dict.fromkeys((*new, *stored)):
        if new.get(field) != stored.get(field) and not _is_editable_field(ref.kind, field, new, stored):
            yield Fault(
                ref,
                f"spec.{field}",
                msg(
                    "authorization.field_administrator_only",
                    "determines what the nodes run: an administrator writes it",
                ),
                Code.ADMINISTRATOR_ONLY,
            )
    if ref.kind == "Group":
        yield from _check_permission_labels(ref, obj, old, permission_labels)
        yield from _check_references_visible(
            ref, {f"needs[{n}]": name for n, name in enumerate(obj.group.spec.needs)}, permissions
        )
    elif ref.kind == "Monitor":
        references = {"group.name": obj.monitor.spec.group.name, "copy.group": obj.monitor.spec.copy.group}
        yield from _check_references_visible(ref, references, permissions)


def _is_editable_field(kind: str, field: str, new: Mapping[str, object], stored: Mapping[str, object]) -> bool:
    path = _LIST_INDEX.sub("", field)
    if any(path == editable or path.startswith(f"{editable}.") for editable in EDITABLE_FIELDS.get(kind, ())):
        return True
    if field in _ALLOWED_IF_FALSE.get(kind, ()):
        return not new.get(field) and not stored.get(field)
    # The user of a restart command is harmless if there is no such command, before or after the change.
    return (kind, field) == ("Monitor", "restart.user") and "restart.command" not in {**new, **stored}


def _check_permission_labels(
    ref: Ref, obj: pb.Object, old: pb.Object | None, permission_labels: Collection[str]
) -> Iterator[Fault]:
    before = old.group.metadata.labels if old is not None else {}
    for key in sorted(permission_labels):
        if obj.group.metadata.labels.get(key) != before.get(key):
            yield Fault(
                ref,
                f"metadata.labels.{key}",
                msg(
                    "authorization.label_administrator_only",
                    "determines who has access to the group: an administrator writes it",
                ),
                Code.ADMINISTRATOR_ONLY,
            )


def _check_references_visible(ref: Ref, references: Mapping[str, str], permissions: Permissions) -> Iterator[Fault]:
    """Yield a fault for each reference to a group that the editor cannot view, since it would reveal that group's
    state.
    """
    for field, group in references.items():
        if group and not permissions.can_view(group):
            yield Fault(
                ref,
                f"spec.{field}",
                msg(
                    "authorization.group_not_visible",
                    t"group {group!r} does not exist, or you are not allowed to view it",
                ),
            )
