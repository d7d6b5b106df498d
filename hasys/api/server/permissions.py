"""The permission table, which says who may make each call.

The authorizer enforces the table, and docs/reference/access.md and a test of every entry are generated from it. Any
call that is not listed is for administrators only.
"""

from dataclasses import dataclass
from enum import Enum

from hasys.api.schema.user_roles import Role
from hasys.model.coded_messages import msg


class Scope(Enum):
    """The groups in which a caller must have the role that an API call requires."""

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
    """The verb phrase for a refusal, as in "kim is not allowed to ..."."""


_READ = PermissionRule(Role.VIEWER, Scope.ANY, NodeAccess.YES, msg("permission.view", "view this"))
_EDIT = PermissionRule(Role.EDITOR, Scope.GROUP, NodeAccess.NO, msg("permission.apply", "apply objects"))
_DELETE = PermissionRule(Role.EDITOR, Scope.GROUP, NodeAccess.NO, msg("permission.delete", "delete objects"))


def _operation_rule(action: str, scope: Scope = Scope.GROUP, node: NodeAccess = NodeAccess.ITSELF) -> PermissionRule:
    return PermissionRule(Role.OPERATOR, scope, node, action)


def _admin_rule(action: str, node: NodeAccess = NodeAccess.NO) -> PermissionRule:
    return PermissionRule(Role.ADMINISTRATOR, Scope.ALL, node, action)


FORCED = "with force"
"""The subject for an operation of any type that may lose data."""
DRILL = "Run of a drill"
"""The subject for a command that drills groups and can do nothing else."""
NODE_MAINTENANCE = "StartMaintenance or EndMaintenance of a node"
"""The subject for the maintenance mode of a node. That of a group has the operation type as its subject."""
_CHANGE_MAINTENANCE = msg("permission.maintenance", "start or end maintenance mode")
DEFAULT_RULE = _admin_rule(msg("permission.default", "make this request"))
"""The rule for calls that the table does not list."""
UNSTORED_MONITOR = "not stored yet"
"""The subject for a monitor that is tried before it is stored."""
AWAITING_APPROVAL = "for approval"
"""The subject for a task that runs only after an administrator has approved it."""
_REQUEST_TASK = PermissionRule(
    Role.OPERATOR, Scope.ANY, NodeAccess.NO, msg("permission.request_tasks", "request tasks")
)
_READ_OCF_AGENTS = PermissionRule(
    Role.EDITOR, Scope.ONE, NodeAccess.NO, msg("permission.read_ocf_agents", "read the OCF agents of nodes")
)
_CLUSTER_KINDS = ("Access", "Manager", "Cluster", "Fencing")
"""The kinds whose effect is not limited to a group."""

PERMISSION_TABLE: dict[tuple[str, str], PermissionRule] = {
    ("Resources/Get", ""): _READ,
    ("Resources/List", ""): _READ,
    ("Resources/Watch", ""): _READ,
    ("Resources/Apply", ""): _EDIT,
    **{
        ("Resources/Apply", kind): _admin_rule(msg("permission.apply_kind", t"apply objects of kind {kind}"))
        for kind in _CLUSTER_KINDS
    },
    ("Resources/Delete", ""): _DELETE,
    **{
        ("Resources/Delete", kind): _admin_rule(msg("permission.delete_kind", t"delete objects of kind {kind}"))
        for kind in _CLUSTER_KINDS
    },
    ("Resources/Report", ""): _admin_rule(msg("permission.report", "report status"), NodeAccess.ITSELF),
    ("Resources/ChangeCopies", ""): _admin_rule(
        msg("permission.change_replicas", "change replica records"), NodeAccess.ITSELF
    ),
    ("Resources/ChangeCopySet", ""): _admin_rule(
        msg("permission.change_replicas", "change replica records"), NodeAccess.ITSELF
    ),
    ("Resources/ChangePromotion", ""): _admin_rule(
        msg("permission.change_replicas", "change replica records"), NodeAccess.ITSELF
    ),
    ("Resources/ConfirmPolicyStep", ""): _admin_rule(msg("permission.report", "report status"), NodeAccess.ITSELF),
    ("Resources/SaveFile", ""): _admin_rule(msg("permission.save_files", "save files"), NodeAccess.ITSELF),
    ("Adoptions/Begin", ""): _admin_rule(msg("permission.adopt", "adopt services")),
    ("Adoptions/Revert", ""): _admin_rule(msg("permission.adopt", "adopt services")),
    ("Adoptions/Report", ""): _admin_rule(msg("permission.report", "report status"), NodeAccess.ITSELF),
    ("Operations/Create", "Switchover"): _operation_rule(msg("permission.switchover", "move groups")),
    ("Operations/Create", "Pause"): _operation_rule(msg("permission.pause", "pause groups")),
    ("Operations/Create", "Resume"): _operation_rule(msg("permission.resume", "resume groups")),
    ("Operations/Create", "Cancel"): _operation_rule(msg("permission.cancel", "cancel operations")),
    ("Operations/Create", "Retry"): _operation_rule(msg("permission.retry", "retry groups")),
    ("Operations/Create", "Stop"): _operation_rule(msg("permission.stop", "stop groups")),
    ("Operations/Create", "Start"): _operation_rule(msg("permission.start", "start groups")),
    ("Operations/Create", "Restart"): _operation_rule(msg("permission.restart", "restart groups")),
    ("Operations/Create", DRILL): _operation_rule(msg("permission.drill", "run drills"), node=NodeAccess.NO),
    ("Operations/Create", "Drain"): _operation_rule(msg("permission.drain", "drain nodes"), Scope.NODE),
    ("Operations/Create", "Undrain"): _operation_rule(msg("permission.undrain", "undrain nodes"), Scope.NODE),
    ("Operations/Create", "StartMaintenance"): _operation_rule(_CHANGE_MAINTENANCE, node=NodeAccess.NO),
    ("Operations/Create", "EndMaintenance"): _operation_rule(_CHANGE_MAINTENANCE, node=NodeAccess.NO),
    ("Operations/Create", NODE_MAINTENANCE): _operation_rule(_CHANGE_MAINTENANCE, Scope.NODE),
    ("Operations/Create", "Failover"): _admin_rule(msg("permission.failover", "force a failover"), NodeAccess.ITSELF),
    ("Operations/Create", FORCED): _admin_rule(msg("permission.force", "force operations")),
    ("Operations/Create", "Resolve"): _admin_rule(msg("permission.resolve", "choose which replica's data to keep")),
    ("Operations/Create", "FenceConfirm"): _admin_rule(
        msg("permission.fence_confirm", "confirm that a node is powered off")
    ),
    ("Operations/Create", "Run"): _admin_rule(msg("permission.run_commands", "run commands")),
    ("Operations/Create", "RestartProcess"): _admin_rule(msg("permission.restart_processes", "restart processes")),
    ("Operations/TrackCommand", ""): _admin_rule(msg("permission.run_commands", "run commands")),
    ("Operations/Get", ""): _READ,
    ("Operations/List", ""): _READ,
    ("Status/Get", ""): _READ,
    ("Status/Watch", ""): _READ,
    ("WhatIf/Ask", ""): _READ,
    ("Differences/Get", ""): _READ,
    ("Differences/Accept", ""): _operation_rule(
        msg("permission.accept_differences", "accept differences"), node=NodeAccess.NO
    ),
    ("Differences/Exchange", ""): _admin_rule(msg("permission.report", "report status"), NodeAccess.ITSELF),
    ("Nodes/Inventory", ""): PermissionRule(
        Role.EDITOR, Scope.ONE, NodeAccess.NO, msg("permission.inventory", "read node inventories")
    ),
    ("Nodes/ListOcfAgents", ""): _READ_OCF_AGENTS,
    ("Nodes/DescribeOcfAgent", ""): _READ_OCF_AGENTS,
    ("Nodes/TryMonitor", ""): _operation_rule(msg("permission.try_monitor", "test monitors"), node=NodeAccess.NO),
    ("Nodes/TryMonitor", UNSTORED_MONITOR): PermissionRule(
        Role.EDITOR,
        Scope.GROUP,
        NodeAccess.NO,
        msg("permission.try_unstored_monitor", "test monitors that are not stored"),
    ),
    ("Nodes/Describe", ""): _operation_rule(
        msg("permission.describe_node", "read the details of a node"), Scope.ALL, node=NodeAccess.NO
    ),
    ("Nodes/Logs", ""): _admin_rule(msg("permission.read_logs", "read node logs")),
    ("Nodes/RenewCertificate", ""): PermissionRule(
        Role.VIEWER, Scope.ANY, NodeAccess.NO, msg("permission.renew_certificate", "renew a certificate")
    ),
    ("Nodes/GetCa", ""): _admin_rule(msg("permission.read_ca", "query the CA key")),
    ("Nodes/ReadOffer", ""): _admin_rule(msg("permission.read_offer", "read offered files"), NodeAccess.YES),
    ("Nodes/ProbeAddresses", ""): _admin_rule(msg("permission.probe_addresses", "probe addresses"), NodeAccess.YES),
    ("Tasks/Submit", ""): _admin_rule(msg("permission.run_commands", "run commands")),
    ("Tasks/Submit", AWAITING_APPROVAL): _REQUEST_TASK,
    ("Tasks/Get", ""): _REQUEST_TASK,
    ("Tasks/List", ""): _REQUEST_TASK,
    ("Tasks/Approve", ""): _admin_rule(msg("permission.run_commands", "run commands")),
    ("Tasks/Cancel", ""): _REQUEST_TASK,
    ("Tasks/ReadFile", ""): _REQUEST_TASK,
    ("Maintenance/ListMembers", ""): _READ,
    ("Maintenance/AddMember", ""): _admin_rule(msg("permission.change_members", "change the membership")),
    ("Maintenance/RemoveMember", ""): _admin_rule(msg("permission.change_members", "change the membership")),
    ("Maintenance/SetPolicy", ""): _admin_rule(msg("permission.change_policy", "change the two-node policy")),
    ("Maintenance/Backup", ""): _admin_rule(msg("permission.backup", "create a backup")),
    ("Maintenance/ConfirmSite", ""): _admin_rule(
        msg("permission.confirm_site", "confirm that no other site is serving")
    ),
    ("Maintenance/YieldSite", ""): _admin_rule(msg("permission.yield_site", "yield to another site")),
    ("Maintenance/ResolveDivergence", ""): _admin_rule(
        msg("permission.resolve", "choose which replica's data to keep")
    ),
    ("Maintenance/MoveSite", ""): _admin_rule(msg("permission.move_site", "switch over to another site")),
}
"""The rule for each pair of ``Service/Method`` and subject.

A subject is a kind or an operation type. The empty subject covers all others.
"""


def rule_of(call: str, subject: str = "") -> PermissionRule:
    return PERMISSION_TABLE.get((call, subject)) or PERMISSION_TABLE.get((call, ""), DEFAULT_RULE)
