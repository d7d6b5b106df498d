"""The phrases that are stored or sent without a field beside them, and their matchers.

This is the only module that may decide anything from the wording of a hasys message. Writers build their messages from
these phrases, which must not change. The rest of each sentence may.
"""

from hasys.model.coded_messages import msg

NO_MAJORITY = "no majority: "
OUTAGE_WITHOUT_MAJORITY = "the cluster has no majority"


_ADOPTED = "the leader took it over"


def says_adopted(cause: str) -> bool:
    """Return whether the cause in a saved report says that the leader has adopted a quorum override.

    The reports that the first releases saved have no flag ``adopted``.
    """
    return cause.startswith(_ADOPTED)


def format_link_fault(interface: str, detail: str) -> str:
    """Return the text of a fault that :func:`is_link_fault` recognizes. No stored field duplicates this prefix."""
    return msg("network.link_fault", "interface {interface} {cause}", interface=interface, cause=detail)


def is_link_fault(interface: str, text: str) -> bool:
    """Return whether the stored text of a fault says that the interface is missing, is down or has no carrier."""
    return text.startswith(format_link_fault(interface, ""))


def strip_quorum_loss_prefix(text: str) -> str:
    """Return the details of an error that reports the loss of quorum, so that the caller can word it differently."""
    return text.removeprefix(NO_MAJORITY)


def is_outage_without_majority(cause: str) -> bool:
    """Return whether the cause of an outage in the web manager's database is the lack of a majority.

    No column duplicates this phrase, because a manager refuses a database with a newer schema, also after a failover.
    """
    return cause.endswith(OUTAGE_WITHOUT_MAJORITY)
