"""Compute a user's role in each group from the Access objects.

The functions are pure, so that a client that displays permissions gets the same result as the servers that enforce
them.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from unicodedata import normalize

from hasys.api.schema.field_rules import Problem
from hasys.model import business_groups
from hasys.model.coded_messages import msg
from hasys.model.farm_names import farm_of
from hasys.v1 import objects_pb2 as pb

GRANTING_KINDS = ("Access", "Manager")
"""The kinds whose objects grant or limit roles."""
MANAGER_GROUP_PREFIX = "hasys:manager:"
"""The prefix of the directory groups that a web manager defines itself, and never takes from a directory service."""


class Role(IntEnum):
    """A user's role in a group. Each role includes the permissions of the roles before it."""

    NOBODY = -1
    VIEWER = pb.Access.Viewer
    OPERATOR = pb.Access.Operator
    EDITOR = pb.Access.Editor
    ADMINISTRATOR = pb.Access.Administrator

    def __str__(self) -> str:
        return self.name.capitalize()


@dataclass(frozen=True, slots=True)
class Permissions:
    """The roles of one user."""

    global_role: Role = Role.NOBODY
    """The role in all groups and for objects that belong to no group."""
    group_roles: Mapping[str, Role] = field(default_factory=dict)
    """Additional roles in specific groups."""
    can_elevate: bool = False
    """Whether the user is an Editor only because the manager did not mark the call as elevated."""
    is_capped_administrator: bool = False
    """Whether the user has the role Administrator, but acts through a manager with a lower ceiling."""

    def role_in_group(self, name: str) -> Role:
        """Return the role in a group, which need not exist. An empty name stands for objects outside any group."""
        return max(self.global_role, self.group_roles.get(farm_of(name), Role.NOBODY))

    def can_view(self, group: str) -> bool:
        return self.role_in_group(group) >= Role.VIEWER

    @property
    def highest_role(self) -> Role:
        return max(self.global_role, *self.group_roles.values(), Role.NOBODY)


def manager_administrators_group(manager: str) -> str:
    """Return the directory group in which a web manager reports its own administrators."""
    return f"{MANAGER_GROUP_PREFIX}{manager}:administrators"


def access_applies_to_user(access: pb.Access, user: str, directory_groups: Collection[str] = ()) -> bool:
    """Return whether the Access names this user or one of the user's directory groups.

    Names are normalized first, because Hangul has two encodings that look the same.
    """
    subject = normalize("NFC", access.spec.person or access.spec.directory_group)
    return any(normalize("NFC", name) == subject for name in ((user,) if access.spec.person else directory_groups))


def compute_permissions(
    accesses: Iterable[pb.Access], groups: Iterable[pb.Group], ceiling: Role = Role.ADMINISTRATOR
) -> Permissions:
    """Combine the Access objects that apply to a user into that user's permissions.

    ``groups`` are all existing groups. ``ceiling`` is the highest role of the manager that acts for the user.
    """
    global_role, group_metadata, group_roles = Role.NOBODY, [group.metadata for group in groups], dict[str, Role]()
    for access in accesses:
        spec, role = access.spec, min(Role(access.spec.role), ceiling)
        if not spec.groups and not spec.labels:
            global_role = max(global_role, role)
        labelled = [meta.name for meta in group_metadata if spec.labels and _has_labels(meta.labels, spec.labels)]
        for name in (*spec.groups, *labelled):
            group_roles[name] = max(group_roles.get(name, role), role)
    return Permissions(global_role, group_roles)


def _has_labels(labels: Mapping[str, str], required: Mapping[str, str]) -> bool:
    return all(
        business_groups.is_selected(labels.get(business_groups.LABEL, ""), value)
        if key == business_groups.SELECTOR
        else labels.get(key) == value
        for key, value in required.items()
    )


def check(message: pb.Access) -> Iterator[Problem]:
    """Yield the cross-field problems of an Access whose individual fields are valid."""
    if message.spec.role == pb.Access.Administrator and (message.spec.groups or message.spec.labels):
        yield (
            "spec.role",
            msg(
                "validation.administrator_scope",
                "the Administrator role applies to all groups: remove groups and labels",
            ),
        )
