"""The message with which directories and databases report that a replica has diverged."""

from hasys.model.coded_messages import msg


def describe_divergence(primary: str) -> str:
    """Return the cause of the event ``WritesDiverged`` for a replica that has to follow the node ``primary``."""
    return msg(
        "replica.diverged",
        t"it continued without {primary}, which is now the primary; data that {primary} lacks is quarantined",
    )
