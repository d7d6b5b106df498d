"""A request of a ``hasys postgresql`` command to the agent that manages one replica of a database."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

_COMMAND = ("hasys", "postgresql", "agent-request")


@dataclass(frozen=True, slots=True)
class DatabaseRequest:
    """An action on the replica of the node that receives the request.

    It travels as the command of a Run operation, which the agent carries out itself. The CLI has no such command, so
    the request fails if an agent of an earlier version runs it as a program.
    """

    group: str
    name: str
    action: str
    arguments: tuple[str, ...] = ()

    def to_command(self) -> list[str]:
        """Return the command of the operation."""
        return [*_COMMAND, self.group, self.name, self.action, *self.arguments]

    @classmethod
    def parse(cls, command: Sequence[str]) -> DatabaseRequest | None:
        """Return the request that :meth:`to_command` turned into ``command``, or None for any other command."""
        if tuple(command[:3]) != _COMMAND or len(command) < 6:
            return None
        return cls(command[3], command[4], command[5], tuple(command[6:]))
