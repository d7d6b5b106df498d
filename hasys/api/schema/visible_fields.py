"""The allow-lists of the fields and events that users other than administrators receive.

:mod:`hasys.api.schema.visibility` removes everything that is not listed here, so a new field is hidden by default. A
web manager reads a cluster as a Viewer of all groups.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from hasys.api.schema.kinds import KINDS


@dataclass(frozen=True, slots=True)
class Fields:
    """The fields of one protobuf message by audience. Each value holds field names, separated by spaces."""

    everyone: str = ""
    """For everyone who may see the message. In a ``(prose)`` field, the names of hidden groups are replaced."""
    shared_text: str = ""
    """Text that can be about any group. Only the parts in ``PUBLIC_MESSAGES`` pass."""
    by_group: str = ""
    """Lists of group names, and maps with such keys. A user receives the entries of the visible groups."""
    by_resource: str = ""
    """Maps whose keys are the UIDs of resources. A user receives the entries of the visible groups."""
    all_groups: str = ""
    """For users with a role in all groups."""
    administrators: str = ""
    """For administrators only, like a field that is not listed."""


_MEMBER_KINDS = [kind for kind in KINDS.values() if kind.grouped]

WHOLE_MESSAGES = frozenset((
    # Each belongs to one group. An editor writes objects back, so a missing field would be erased.
    "Group", "GroupView", "GroupForecast", "DifferencesResponse", "TryMonitorResponse",
    *(kind.message.DESCRIPTOR.name for kind in _MEMBER_KINDS),
    # A user receives each of these either completely or not at all.
    "Access", "Manager", "Fencing", "Task", "ReadTaskFileResponse", "DescribeOcfAgentResponse",
))  # fmt: skip
"""The messages whose fields all have the same audience, at any depth, except for the parts in ``VISIBLE_FIELDS``."""

VISIBLE_FIELDS: Mapping[str, Fields] = {
    # Objects
    "Object": Fields(
        "group node cluster operation event access " + " ".join(kind.field for kind in _MEMBER_KINDS),
        all_groups="fencing manager",
    ),
    "Metadata": Fields("name group uid generation resource_version labels created owner deleting"),
    "Key": Fields("kind group name"),
    "Event": Fields("metadata type reason message actor node regarding epoch time duration cause age clock before "
                    "internal id requested"),
    "Operation": Fields("metadata spec status"),
    "OperationSpec": Fields(  # The only visible operation that has a command is a drill.
        "type group node step reason role force actor command timeout accept_loss accept_mixture at until lasts "
        "cancels internal wants_reply job_wait",
        all_groups="author", administrators="user by fencing",
    ),
    "Author": Fields(all_groups="role name certificate person directory_groups"),
    "OperationStatus": Fields(
        "state message started finished duration epoch run job_wait_until job_wait_node group_was_moving"
    ),
    # The result of a drill of visible groups.
    "RunResult": Fields("outcome exit_code exited output", administrators="reply progress_seconds"),
    "Node": Fields("metadata spec status"),
    "NodeSpec": Fields("role addresses api_port raft_port lease_port drained site copies"),
    "NodeStatus": Fields(
        "fence_confirmed fence_boot_id version state state_since shutdown_boot_id cut watchdog certificate_ends "
        "stays_up virtual_platform",
        shared_text="message maintenance networks", all_groups="reboot",
    ),
    "NodeReboot": Fields(all_groups="boot_id group epoch cause due"),
    "Cluster": Fields("metadata spec status"),
    "ClusterSpec": Fields("profile timing detection last_node"),
    "Timing": Fields("ttl heartbeat keepalive leader_fallback election_min election_max rtt fsync fence_budget "
                     "agent_grace"),
    "Detection": Fields("interval misses"),
    "ClusterStatus": Fields("cluster_id ttl_max timing_version level home history heir behind removed_servers "
                            "replaced_servers policy unfinished_commands"),
    "UnfinishedCommand": Fields(
        "name id group command remedy host since interrupted expiry", administrators="undo"
    ),
    "PolicyRecord": Fields("mode step previous target origin member confirmed absent pair", shared_text="obstacles"),
    "PolicyMode": Fields("policy stage ttl", all_groups="settings", administrators="sealed_files"),
    # The parts of a group that cover several groups
    "Adoption": Fields(
        "product phase since nodes completed attempt",
        shared_text="failure obstacle", by_group="holders", all_groups="id settings",
    ),
    "AdoptionView": Fields("product phase since pending_nodes", shared_text="failure obstacle"),
    "DrillReport": Fields(
        "node began took data_age steps inconclusive from_backup kept_until is_inspection",
        shared_text="trouble", by_group="groups",
    ),
    "DrillStep": Fields("group kind name outcome took message"),
    # Status
    "StatusResponse": Fields("cluster nodes groups resource_version changes gone_nodes figures",
                             by_group="gone_groups"),
    "ClusterView": Fields(
        "name leader term quorum voters profile failover_bound time policy commits role silent home rival heir behind "
        "member detection detection_time arbiter unfinished_commands absent_voter data_times observed "
        "uncommitted_event",
        shared_text="policy_change last_node", by_group="older_data_times rival_older_data_times",
    ),
    "CommitView": Fields("count median p90 p99 longest"),
    "NodeView": Fields(
        "name role state lease version guard cut figures certificate_ends addresses lost site message_code "
        "network_faults disk_failed agent_down lost_since virtual_platform",
        shared_text="message maintenance networks",
    ),
    "LeaseView": Fields("valid epoch remaining"),
    "GuardView": Fields("armed watchdog lag", shared_text="message"),
    "WayView": Fields("node network large since"),
    "NodeFigures": Fields(
        "cpu memory processes traffic monitors host time own addresses seen disk interfaces links_down connections "
        "state_disk",
        by_group="unable", by_resource="volumes",
    ),
    "DiskSpace": Fields("path free_bytes total_bytes free_inodes total_inodes"),
    "TrafficFigures": Fields("received sent"),
    "DiskFigures": Fields("read written"),
    "MonitorFigure": Fields("group name value unit"),
    "ConnectionFigures": Fields("group address count"),
    "HostFacts": Fields("model os kernel processor processors memory uptime disks virtual_platform"),
    "OwnProcess": Fields("role pid uptime restarts memory"),
    "InterfaceFigures": Fields("name gateways"),
    "GatewayFigures": Fields("address responds"),
    "VolumeFigures": Fields("role disk size peers blocked"),
    "VolumePeerFigures": Fields("name state connected in_sync out_of_sync rate seconds_left stalled_seconds"),
    # Other responses
    "ListResponse": Fields("objects resource_version missed_events member"),
    "WatchResponse": Fields("changes resource_version missed_events"),
    "Change": Fields("type object"),
    "ApplyResponse": Fields("results resource_version"),
    "ApplyResult": Fields("key action waits_for"),
    "DeleteResponse": Fields("resource_version"),
    "ListOperationsResponse": Fields("operations"),
    "WhatIfResponse": Fields("refused message groups needs loss"),
    "ListMembersResponse": Fields("members cluster_id key_generation"),
    "MemberView": Fields("name role state addresses api_port raft_port lease_port site copies"),
    "ListTasksResponse": Fields("tasks"),
    "ListOcfAgentsResponse": Fields("node agents"),
    "RenewCertificateResponse": Fields("certificate ca"),
    "DescribeNodeResponse": Fields(all_groups="node certificate_ends ca_ends has_ca_key rolling"),
    "RollingView": Fields(  # The message of a stopped run can quote the command.
        all_groups="state done node step pending updated", administrators="command output message"
    ),
    "InventoryResponse": Fields(  # An editor must choose an interface. The rest concerns all users of the machine.
        "node interfaces",
        administrators="time disks file_systems units users drbd paths settings editable_settings missing",
    ),
    "InterfaceFacts": Fields("name link speed", administrators="mac addresses"),
}  # fmt: skip
"""The audience of each field, by the name of its message. The field ``codes`` follows the texts that it describes."""

JOINT_REASONS = frozenset(("AdoptionAbandoned", "AdoptionBlocked"))
"""The reasons of a group's events whose cause can lie in another group. It is treated like a ``shared_text``."""

PUBLIC_REASONS = frozenset((
    "NodeReady", "NodeNotReady", "NodeLost", "NodeStopped", "NodeDrained", "NodeUndrained", "NodeMaintenanceStarted",
    "NodeMaintenanceEnded", "InterfaceLost", "InterfaceBack", "NetworkLost", "NetworkBack", "PacketsLost",
    "PacketsPass", "FenceStarted", "FenceConfirmed", "FenceFailed", "FenceCleared", "NodeFenced", "ClusterCreated",
    "SiteMoved", "LevelRaised", "MembersChanged", "PeerReplaced", "CertificateEnds", "CertificateRenewed",
    "MajorityLost", "MajorityRestored", "ClusterSilent", "ClusterHeard", "ContinuedAlone",
))  # fmt: skip
"""The reasons of the events about a node or the cluster that every user of the cluster sees.

All other such events can describe groups, as the result of a drain does, and need a role in all groups.
"""

PUBLIC_MESSAGES: Mapping[str, str] = {
    **{f"event.{reason}": "node name address interface profile level" for reason in PUBLIC_REASONS},
    **{f"event.{reason}": "group product" for reason in JOINT_REASONS},
    "event.CertificateRenewed": "node cause",
    "api_client.certificate_expiry": "date days",
    "maintenance.requested_by": "actor",
    "placement.operation_by": "command actor",
    "node_status.renew_certificate": "date node",
    "disk_space.low": "size path",
    "disk_space.few_inodes": "count path",
    "node_status.path_fault": "addresses",
    "peer_replacement.hint": "peer address node",
    **dict.fromkeys((
        "alert.cluster_no_majority", "alert.cluster_reachable", "alert.cluster_unreachable", "alert.majority_restored",
        "alert.pair_restored", "alert.pair_split",
    ), "cluster"),
    "alert.node_down": "node",
    **dict.fromkeys((
        "consensus.site_recover_advice", "node_condition.disk_failed", "node_condition.drained_by_operator",
        "node_condition.duplicate", "node_condition.fence_confirmed", "node_condition.guard_not_armed",
        "node_condition.large_packets_lost", "node_condition.no_agent", "node_condition.no_keep_alive",
        "node_condition.not_seen_yet", "node_condition.one_way", "node_condition.shut_down",
        "node_condition.shutting_down", "node_condition.store_unreachable", "node_status.mtu_mismatch",
        "node_status.no_leader", "node_status.open_firewall", "node_status.unreachable_from",
        "placement.node_restarted", "policy_change.adding", "policy_change.changing", "policy_change.removing",
        "policy_change.changing_detection",
        "policy_change.waiting_for_join", "policy_change.waiting_for_node", "policy_change.waiting_for_node_because",
        "last_node.active", "last_node.awaits_node", "last_node.disabled", "last_node.entering", "last_node.leaving",
        "last_node.needs_three_voters", "last_node.unavailable",
        "visibility.interface_failed", "consensus.recover_advice", "node_status.guard_silent",
    ), "node policy"),
}  # fmt: skip
"""The codes of the messages that tell nothing about a group, each with the arguments that tell nothing either.

Any other argument passes only if it is such a message itself. Text without a code never passes.
"""
