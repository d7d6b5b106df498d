"""The phrases by which older versions recognize a message, and the matchers for messages from those versions.

This is the only module that may decide anything from the wording of a hasys message. Readers use a code or field first
and fall back to a matcher. Writers build their messages from these phrases, because an older reader has nothing else.

The phrases must not change while upgrades from commit 72836f7e are supported; the rest of each sentence may. The
cluster level does not end that period: it covers only the stores, and a guard, agent, CLI or manager can be older.
"""

from __future__ import annotations

import re

from hasys.model.coded_messages import msg
from hasys.model.message_codes import DIFFERENT, SAME, Code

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

_VERDICT = re.compile(rf"{REPLICA_ON} (\S+) ({REPLICA_SAME}|{REPLICA_DIFFERENT})")
_UNKNOWN_KIND = re.compile(r"kind '(\w+)' is unknown")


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
