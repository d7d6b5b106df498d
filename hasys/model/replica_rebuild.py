"""The request and the messages of ``hasys data rebuild``, which the CLI, the agent and the status share."""

from dataclasses import dataclass

from hasys.model.coded_messages import join_texts, msg


@dataclass(frozen=True, slots=True)
class RebuildRequest:
    """A request to rebuild replicas on the node that receives it."""

    group: str
    databases: tuple[str, ...] = ()
    """The names of the PostgreSQL resources to rebuild."""
    directories: bool = False
    """Whether to rebuild the replica of the group's directories. They always form one replica."""


def with_rebuild_advice(reason: str, group: str, node: str) -> str:
    """Return the reason why a secondary replica is broken, followed by the command to rebuild it."""
    advice = msg(
        "replica_rebuild.advice",
        t"to replace this replica and quarantine its old data, run 'hasys data rebuild {group} {node}'",
    )
    return join_texts("; ", filter(None, (reason, advice)))


def no_other_primary_message(group: str, node: str) -> str:
    """Return the reason for refusing to rebuild a replica that may be the only good one."""
    return msg(
        "replica_rebuild.no_other_primary",
        t"{group} is not running on another node, so the replica on {node} may be the only good one; start the group "
        t"on the node that has the data to keep, and try again",
    )
