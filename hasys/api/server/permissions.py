"""The permission table, which says who may make each call.

The authorizer enforces the table, and docs/reference/access.md and a test of every entry are generated from it. Any
call that is not listed is for administrators only.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from hasys.api.schema.user_roles import Role


class Scope(Enum):
    """The groups in which the caller must have the role."""

    ANY = "any group"
    """Any group. The response shows only what concerns the caller's groups."""
    GROUP = "the group"
    NODE = "its groups"
    """Every group that can run on the node."""
    ONE = "one of its groups"
    """At least one group that can run on the node."""
    ALL = "all groups"


class NodeAccess(Enum):
    """Whether a node's certificate may make a call."""

    YES = "yes"
    ITSELF = "about itself"
    NO = "no"


@dataclass(frozen=True, slots=True)
class PermissionRule:
    """The requirements for one call."""

    role: Role
    scope: Scope
    node: NodeAccess
    action: str
    """The verb phrase for a refusal, as in "kim may not ..."."""


_READ = PermissionRule(Role.VIEWER, Scope.ANY, NodeAccess.YES, "look at this")
_EDIT = PermissionRule(Role.EDITOR, Scope.GROUP, NodeAccess.NO, "apply objects")
_DELETE = PermissionRule(Role.EDITOR, Scope.GROUP, NodeAccess.NO, "delete objects")


def _operation_rule(
    action: str, scope: Scope = Scope.GROUP, role: Role = Role.OPERATOR, node: NodeAccess = NodeAccess.ITSELF
) -> PermissionRule:
    return PermissionRule(role, scope, node, action)


def _admin_rule(action: str, node: NodeAccess = NodeAccess.NO) -> PermissionRule:
    return PermissionRule(Role.ADMINISTRATOR, Scope.ALL, node, action)


FORCED = "with force"
"""The subject for an operation of any type that may lose data."""
DRILL = "Run of a drill"
"""The subject for a command that drills groups and can do nothing else."""
DEFAULT_RULE = _admin_rule("ask for this")
"""The rule for calls that the table does not list."""
UNSTORED_MONITOR = "not stored yet"
"""The subject for a monitor that is tried before it is stored."""
_CLUSTER_KINDS = ("Access", "Manager", "Cluster", "Fencing")
"""The kinds whose effect is not limited to a group."""

PERMISSION_TABLE: dict[tuple[str, str], PermissionRule] = {
    ("Resources/Get", ""): _READ,
    ("Resources/List", ""): _READ,
    ("Resources/Watch", ""): _READ,
    ("Resources/Apply", ""): _EDIT,
    **{("Resources/Apply", kind): _admin_rule(f"apply objects of kind {kind}") for kind in _CLUSTER_KINDS},
    ("Resources/Delete", ""): _DELETE,
    **{("Resources/Delete", kind): _admin_rule(f"delete objects of kind {kind}") for kind in _CLUSTER_KINDS},
    ("Resources/Report", ""): _admin_rule("report", NodeAccess.ITSELF),
    ("Resources/ChangeCopies", ""): _admin_rule("change copies", NodeAccess.ITSELF),
    ("Resources/ChangeCopySet", ""): _admin_rule("change copies", NodeAccess.ITSELF),
    ("Resources/SaveFile", ""): _admin_rule("save files of nodes", NodeAccess.ITSELF),
    ("Operations/Create", "Switchover"): _operation_rule("move groups"),
    ("Operations/Create", "Pause"): _operation_rule("pause groups"),
    ("Operations/Create", "Resume"): _operation_rule("resume groups"),
    ("Operations/Create", "Cancel"): _operation_rule("cancel operations"),
    ("Operations/Create", "Retry"): _operation_rule("retry groups"),
    ("Operations/Create", "Stop"): _operation_rule("stop groups"),
    ("Operations/Create", "Start"): _operation_rule("start groups"),
    ("Operations/Create", "Restart"): _operation_rule("restart groups"),
    ("Operations/Create", DRILL): _operation_rule("drill groups", node=NodeAccess.NO),
    ("Operations/Create", "Drain"): _operation_rule("drain nodes", Scope.NODE),
    ("Operations/Create", "Undrain"): _operation_rule("undrain nodes", Scope.NODE),
    ("Operations/Create", "Failover"): _admin_rule("force a failover", NodeAccess.ITSELF),
    ("Operations/Create", FORCED): _admin_rule("force anything"),
    ("Operations/Create", "Resolve"): _admin_rule("say whose data count"),
    ("Operations/Create", "FenceConfirm"): _admin_rule("say that a node is off"),
    ("Operations/Create", "Run"): _admin_rule("run commands"),
    ("Operations/Create", "RestartProcess"): _admin_rule("restart processes"),
    ("Operations/Get", ""): _READ,
    ("Operations/List", ""): _READ,
    ("Status/Get", ""): _READ,
    ("Status/Watch", ""): _READ,
    ("WhatIf/Ask", ""): _READ,
    ("Nodes/Inventory", ""): PermissionRule(Role.EDITOR, Scope.ONE, NodeAccess.NO, "look into machines"),
    ("Nodes/TryMonitor", ""): _operation_rule("try monitors", node=NodeAccess.NO),
    ("Nodes/TryMonitor", UNSTORED_MONITOR): PermissionRule(
        Role.EDITOR, Scope.GROUP, NodeAccess.NO, "try monitors that are not stored"
    ),
    ("Nodes/Logs", ""): _admin_rule("read the logs of machines"),
    ("Maintenance/ListMembers", ""): _READ,
    ("Maintenance/AddMember", ""): _admin_rule("change the members"),
    ("Maintenance/RemoveMember", ""): _admin_rule("change the members"),
    ("Maintenance/Backup", ""): _admin_rule("read a backup"),
    ("Maintenance/ConfirmSite", ""): _admin_rule("say that no other site serves"),
    ("Maintenance/YieldSite", ""): _admin_rule("end a site"),
    ("Maintenance/MoveSite", ""): _admin_rule("move everything to another site"),
}
"""The rule for each pair of ``Service/Method`` and subject.

A subject is a kind or an operation type. The empty subject covers all others.
"""


def rule_of(call: str, subject: str = "") -> PermissionRule:
    return PERMISSION_TABLE.get((call, subject)) or PERMISSION_TABLE.get((call, ""), DEFAULT_RULE)
