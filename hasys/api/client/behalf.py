"""For whom a manager asks: metadata of each of its calls, which the servers check against that person's rights."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hasys.api.schema import formats
from hasys.api.schema.errors import Invalid

ON_BEHALF_KEY = "hasys-on-behalf"
"""Metadata ``{"person": "kim", "groups": ["operators"]}``: JSON, whose escapes hold every name in ASCII. Servers of a
version that does not know it leave it out."""

MAX_VALUE_BYTES = 16 * 1024
"""Largest value: gRPC bounds all metadata of a call."""


@dataclass(frozen=True, slots=True)
class UserIdentity:
    """Somebody whom the manager, or his own certificate, names."""

    name: str
    groups: tuple[str, ...] = ()
    """Of the directory that knows him."""

    def encode(self) -> str:
        """The value of the metadata. Raises ``Invalid`` for names that no server would take."""
        value = json.dumps({"person": self.name, "groups": self.groups}, separators=(",", ":"))
        if len(value) > MAX_VALUE_BYTES:
            raise Invalid(
                (), f"{self.name[:40]}: {len(self.groups)} groups are too many: name those that have an Access"
            )
        return value


def validated_user(name: str, groups: Iterable[str] = ()) -> UserIdentity:
    """Raises ``Invalid`` for a name that histories could not show as it is."""
    user = UserIdentity(name, tuple(groups))
    for value in (user.name, *user.groups):
        if error := formats.check_user_name(value):
            raise Invalid((), error)
    return user


def decode_user(value: str | bytes) -> UserIdentity:
    """What a manager's call says. Raises ``Invalid``."""
    error = Invalid((), f'metadata {ON_BEHALF_KEY}: write {{"person": "NAME", "groups": ["GROUP"]}}')
    try:
        data = json.loads(value)
    except (ValueError, RecursionError):
        raise error from None
    if not isinstance(data, dict) or not isinstance(data.get("person"), str):
        raise error
    groups: Sequence[object] = data.get("groups", [])
    if not isinstance(groups, list) or not all(isinstance(group, str) for group in groups):
        raise error
    return validated_user(data["person"], groups)
