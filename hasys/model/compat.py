"""The phrases by which older versions recognize a message, and the matchers for messages from those versions.

This is the only module that may decide anything from the wording of a hasys message, or from its translation codes.
Readers use a field first and fall back to a matcher. Writers build their messages from these phrases, because an older
reader has nothing else. For the same reason, they keep the translation codes and the arguments that are named here.

The phrases must not change while upgrades from commit 72836f7e are supported; the rest of each sentence may. The
cluster level does not end that period: it covers only the stores, and a guard, agent, CLI or manager can be older.
"""

import re

from hasys.model.coded_messages import CodedText, iter_coded_messages, msg
from hasys.model.message_codes import DIFFERENT, NO_REASON, SAME, Code, Reason, ReasonKind

MOVE_BLOCKED = "a move would fail: "
NO_MULTICAST = "deaf: "
PROCESS = "process "
ADOPTED = "the leader took it over"
REPLICA_ON = "the copy on"
REPLICA_SAME = "was compared: it is the same"
REPLICA_DIFFERENT = "is out of step"
CERTIFICATE = "its certificate"
NOT_REACHED = "not reached at"
NOT_A_MEMBER = "is no member of this cluster"
ADMINISTRATOR_ONLY = "an administrator writes it"
NO_MAJORITY = "no majority: "
OUTAGE_WITHOUT_MAJORITY = "the cluster has no majority"

_VERDICT = re.compile(rf"{REPLICA_ON} (\S+) ({REPLICA_SAME}|{REPLICA_DIFFERENT})")
_UNKNOWN_KIND = re.compile(r"kind '(\w+)' is unknown")

_REASONS_BY_CODE = {
    "placement.token_on_failed_disk": (ReasonKind.HOLDER_DISK_FAILED, "node"),
    "placement.awaits_agent": (ReasonKind.AWAITS_AGENT, "node"),
    "placement.runs_without_agent": (ReasonKind.UNMONITORED, "node"),
    "placement.remote_takeover_possible": (ReasonKind.TAKEOVER_POSSIBLE, "names"),
    "placement.not_released": (ReasonKind.NOT_RELEASED, "node"),
    "placement.lost_holder": (ReasonKind.LOST_NODE_UNCONFIRMED, "node"),
    "placement.lost_override_holder": (ReasonKind.LOST_NODE_UNCONFIRMED, "node"),
    "placement.two_nodes_need_fence_confirm": (ReasonKind.LOST_NODE_UNCONFIRMED, "node"),
    "placement.lost_without_last_resort": (ReasonKind.LOST_NODE_UNCONFIRMED, "node"),
    "placement.lost_and_fence_failed": (ReasonKind.LOST_NODE_UNCONFIRMED, "node"),
    "placement.last_node_needs_fence_confirm": (ReasonKind.LOST_NODE_UNCONFIRMED, "node"),
    "placement.awaits_lost_node": (ReasonKind.LOST_NODE_UNCONFIRMED, "node"),
    "placement.awaits_majority": (ReasonKind.LAST_NODE_MODE_ENDING, ""),
    "placement.restore_needs_choice": (ReasonKind.REPLICA_CHOICE_NEEDED, "node"),
    "placement.restore_awaits_nodes": (ReasonKind.REPLICA_CHOICE_NEEDED, ""),
    "placement.choice_overwrites_others": (ReasonKind.REPLICA_CHOICE_NEEDED, ""),
    "placement.voters_unreachable": (ReasonKind.VOTERS_UNREACHABLE, "names"),
    "placement.quorum_depends_on_node": (ReasonKind.NEEDED_FOR_MAJORITY, "node"),
}
"""The kind of each message, and its argument that lists the nodes. The first entry that a text contains applies."""


def derive_reason(text: str) -> Reason:
    """Return the typed reason of a group whose status has only a text, because its leader runs 0.4.0 or earlier."""
    arguments = {message.code: message.arguments for message in iter_coded_messages(text)}
    for code, (kind, name) in _REASONS_BY_CODE.items():
        if code in arguments:
            return Reason(kind, tuple(filter(None, arguments[code].get(name, "").split(", "))))
    return NO_REASON


def parse_move_blocker(message: str) -> str:
    """Extract the reason why a group cannot move from the message of an older version's resource status.

    Such a status has no ``move_blocker`` field.
    """
    return message.partition(MOVE_BLOCKED)[2]


def parse_probing_flag(message: str) -> bool:
    """Return whether a farm address in an older version's status sends multicast probes although not Running.

    Such a status has only a message, and no ``probing`` flag.
    """
    return message.startswith(NO_MULTICAST)


def has_processes(blocker: str) -> bool:
    """Return whether a process is among the causes of a busy mount that ``hasys.guard.unmount`` printed."""
    return PROCESS in blocker


def parse_adopted_flag(cause: str) -> bool:
    """Return whether an older version's report says that the leader has adopted a quorum override.

    Such a report has only a cause, and no ``adopted`` flag.
    """
    return cause.startswith(ADOPTED)


def parse_replica_verdict(text: str) -> tuple[str, str]:
    """Return the replica and the verdict of a directory worker's event that has only a text. Both may be empty."""
    match = _VERDICT.match(text)
    return (match[1], SAME if match[2] == REPLICA_SAME else DIFFERENT) if match else ("", "")


def format_link_fault(interface: str, detail: str) -> str:
    """Return the text of a fault that :func:`is_link_fault` recognizes. No stored field duplicates this prefix."""
    return msg("network.link_fault", "interface {interface} {cause}", interface=interface, cause=detail)


def is_link_fault(interface: str, text: str) -> bool:
    """Return whether the stored text of a fault says that the interface is missing, is down or has no carrier."""
    return text.startswith(format_link_fault(interface, ""))


def parse_node_message_code(message: str) -> str:
    """Return the ``message_code`` of a node's status that has only a message."""
    if message.startswith(CERTIFICATE):
        return Code.CERTIFICATE_EXPIRING
    return Code.PATH_FAULT if message.startswith(NOT_REACHED) else ""


def format_unknown_kind(kind: str) -> str:
    """Return the phrase that :func:`parse_grpc_error_reason` recognizes in the refusal of an unknown kind."""
    return f"kind {kind!r} is unknown"


def parse_grpc_error_reason(text: str) -> str:
    """Return the trailer ``hasys-reason`` of a gRPC status that has only a text."""
    if match := _UNKNOWN_KIND.search(text):
        return f"{Code.UNKNOWN_KIND}/{match[1]}"
    return Code.NOT_A_MEMBER if NOT_A_MEMBER in text else ""


def parse_fault_code(message: str) -> str:
    """Return the ``code`` of a fault that has only a message."""
    return Code.ADMINISTRATOR_ONLY if message.endswith(ADMINISTRATOR_ONLY) else ""


def strip_quorum_loss_prefix(text: str) -> str:
    """Return the details of an error that reports the loss of quorum, so that the caller can word it differently."""
    return text.removeprefix(NO_MAJORITY)


def is_outage_without_majority(cause: str) -> bool:
    """Return whether the cause of an outage in the web manager's database is the lack of a majority.

    No column duplicates this phrase, because a manager refuses a database with a newer schema, also after a failover.
    """
    return cause.endswith(OUTAGE_WITHOUT_MAJORITY)


def _find_message(text: str, *codes: str) -> CodedText | None:
    return next((message for message in iter_coded_messages(text) if message.code in codes), None)


def parse_refused_loss(refusal: str) -> str:
    """Return the ``loss`` of a refused forecast that has only a message."""
    message = _find_message(refusal, "placement.needs_accept_loss")
    return message.arguments.get("reason", "") if message else ""


def parse_predicted_loss(reason: str) -> str:
    """Return the ``loss`` of a group's forecast that has only a reason."""
    return _find_message(reason, "placement.prediction_asynchronous") or ""


def parse_held_flag(message: str) -> bool:
    """Return ``held_for_quarantine`` for the status of a promotable instance that has only a message."""
    return bool(_find_message(message, "promotable.held_for_quarantine"))


def parse_incomplete_flag(reason: str) -> bool:
    """Return whether a group has failed on a replica that is ``incomplete``, which an older agent does not report."""
    return bool(_find_message(reason, "postgresql.data_incomplete"))


def parse_moving_flag(message: str) -> bool:
    """Return ``group_was_moving`` for the status of an operation that has only a message."""
    return bool(_find_message(message, "placement.already_moving", "placement.already_stopping"))


def is_restricted_to_other_nodes(message: str) -> bool:
    """Return whether a resource that an older leader shows as Running is only a placeholder on its node."""
    return bool(_find_message(message, "resource.only_on_nodes"))


def parse_step_error_code(error: str) -> str:
    """Return the ``code`` of a step's error that has only a text."""
    if _find_message(error, "node_call.reply_too_large", "node_call.reply_needs_upgrade", "node_call.reply_unreadable"):
        return Code.REPLY_LOST
    return Code.TARGET_NOT_REACHED if _find_message(error, "postgresql_restore.target_not_reached") else ""


def is_data_unsuitable(refusal: str) -> bool:
    """Return whether an older leader has refused to remove a member because some data needs a third voter."""
    codes = (message.code for message in iter_coded_messages(refusal))
    return any(code.startswith(("validation.", "api.removal_endangers_replica")) for code in codes)


def parse_path_missing_flag(message: str) -> bool:
    """Return ``path_missing`` for the status of a directory's replica that has only a message."""
    return bool(_find_message(message, "directory_replica.path_missing"))


def parse_fix(obstacle: str) -> str:
    """Return the command that adds an account or packages, from an obstacle in a reply without ``fixes``, or ""."""
    if message := _find_message(obstacle, "protect.packages_missing"):
        return f"{message.arguments['command']} -y"
    message = _find_message(obstacle, "protect.account_missing")
    return str.__str__(message.arguments["command"]) if message else ""
