"""What somebody may do in which groups, by the objects of kind Access. Pure: the servers go by it, and who shows rights
can work them out alike."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from unicodedata import normalize

from hasys.api.schema.rules import Problem
from hasys.model.farms import farm_of
from hasys.v1 import objects_pb2 as pb


class Role(IntEnum):
    """What a person is in a group; each may do what those before it may."""

    NOBODY = -1
    VIEWER = pb.Access.Viewer
    OPERATOR = pb.Access.Operator
    EDITOR = pb.Access.Editor
    ADMINISTRATOR = pb.Access.Administrator

    def __str__(self) -> str:
        return self.name.capitalize()


@dataclass(frozen=True, slots=True)
class Permissions:
    """Of one person."""

    global_role: Role = Role.NOBODY
    """In all groups, and in what belongs to none."""
    group_roles: Mapping[str, Role] = field(default_factory=dict)
    """More than that, in these."""

    def role_in(self, name: str) -> Role:
        """Of a group, there or not; empty: of what belongs to none."""
        return max(self.global_role, self.group_roles.get(farm_of(name), Role.NOBODY))

    def can_view(self, group: str) -> bool:
        return self.role_in(group) >= Role.VIEWER

    @property
    def highest_role(self) -> Role:
        return max(self.global_role, *self.group_roles.values(), Role.NOBODY)


def applies_to(access: pb.Access, user: str, directory_groups: Collection[str] = ()) -> bool:
    """Is it for him, who is in these groups of a directory? Hangul may be written in two ways that look alike."""
    subject = normalize("NFC", access.spec.person or access.spec.directory_group)
    return any(normalize("NFC", name) == subject for name in ((user,) if access.spec.person else directory_groups))


def compute_permissions(
    accesses: Iterable[pb.Access], groups: Iterable[pb.Group], ceiling: Role = Role.ADMINISTRATOR
) -> Permissions:
    """Of who is named by these. ``groups``: all that there are. ``ceiling``: of the manager that asks for him."""
    global_role, group_metadata, group_roles = Role.NOBODY, [group.metadata for group in groups], dict[str, Role]()
    for access in accesses:
        spec, role = access.spec, min(Role(access.spec.role), ceiling)
        if not spec.groups and not spec.labels:
            global_role = max(global_role, role)
        labelled = [meta.name for meta in group_metadata if spec.labels and spec.labels.items() <= meta.labels.items()]
        for name in (*spec.groups, *labelled):
            group_roles[name] = max(group_roles.get(name, role), role)
    return Permissions(global_role, group_roles)


def check(message: pb.Access | pb.Manager) -> Iterator[Problem]:
    """What is wrong with one of which every single field is right."""
    if isinstance(message, pb.Manager):
        if message.spec.ceiling == pb.Access.Administrator:
            yield "spec.ceiling", "a manager may be an Editor at most: administrators type their commands"
    elif message.spec.role == pb.Access.Administrator and (message.spec.groups or message.spec.labels):
        yield "spec.role", "an Administrator is one for everything: leave groups and labels out"
