"""The request and the messages of ``hasys replica rebuild``, which the CLI, the agent and the status share."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from hasys.model.coded_messages import iter_coded_messages, join_texts, msg

_COMMAND = ("hasys", "replica", "rebuild")
_RESOURCE_PREFIX = "--resource="


@dataclass(frozen=True, slots=True)
class RebuildRequest:
    """A request to rebuild replicas on the node that receives it.

    It travels as the command of a Run operation, which the agent carries out itself. The command names no node, so the
    CLI rejects it if an agent of an earlier version runs it as a program.
    """

    group: str
    databases: tuple[str, ...] = ()
    """The names of the PostgreSQL resources to rebuild."""
    directories: bool = False
    """Whether to rebuild the replica of the group's directories. They always form one replica."""

    def to_command(self) -> list[str]:
        """Return the command of the operation."""
        options = [f"{_RESOURCE_PREFIX}{name}" for name in self.databases]
        return [*_COMMAND, self.group, *options, *(["--directories"] if self.directories else [])]

    @classmethod
    def parse(cls, command: Sequence[str]) -> RebuildRequest | None:
        """Return the request that :meth:`to_command` turned into ``command``, or None for any other command."""
        if tuple(command[:3]) != _COMMAND or len(command) < 5:
            return None
        names = tuple(item.removeprefix(_RESOURCE_PREFIX) for item in command[4:] if item.startswith(_RESOURCE_PREFIX))
        request = cls(command[3], names, command[-1] == "--directories")
        return request if request.to_command() == list(command) else None


def with_rebuild_advice(reason: str, group: str, node: str) -> str:
    """Return the reason why a secondary replica is broken, followed by the command to rebuild it if that helps."""
    if any(message.code == "directory_replica.path_missing" for message in iter_coded_messages(reason)):
        return reason
    advice = msg(
        "replica_rebuild.advice",
        "to replace this replica and quarantine its old data, run 'hasys replica rebuild {group} {node}'",
        group=group,
        node=node,
    )
    return join_texts("; ", filter(None, (reason, advice)))


def no_other_primary_message(group: str, node: str) -> str:
    """Return the reason for refusing to rebuild a replica that may be the only good one."""
    return msg(
        "replica_rebuild.no_other_primary",
        "{group} is not running on another node, so the replica on {node} may be the only good one; start the group "
        "on the node that has the data to keep, and try again",
        group=group,
        node=node,
    )
