"""The call metadata with which a manager acts on behalf of a user. Servers check that user's permissions."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hasys.api.schema import string_formats
from hasys.api.schema.errors import Invalid
from hasys.model.coded_messages import msg

ON_BEHALF_KEY = "hasys-on-behalf"
"""The metadata key whose value looks like ``{"person": "kim", "groups": ["operators"]}``.

JSON escapes keep any name in ASCII. An elevated call adds ``"elevated": true``.
"""

REQUESTER_KEY = "hasys-requester"
"""The metadata key with which an administrator's certificate names, percent-encoded, who asked for a call.

The name replaces the certificate's in the history, and has no effect on permissions.
"""
REQUESTER_VARIABLE = "HASYS_REQUESTER"
"""The environment variable from which a client takes that name. It is set for the command of a task."""

MAX_VALUE_BYTES = 16 * 1024
"""The maximum size of the value. gRPC limits the total metadata of a call."""


@dataclass(frozen=True, slots=True)
class UserIdentity:
    """A user, as named by a manager or by the user's own certificate."""

    name: str
    groups: tuple[str, ...] = ()
    """The user's groups in a directory service."""
    elevated: bool = False
    """Whether the user has just confirmed their identity. A manager's user is an administrator only in such a call."""

    def encode(self) -> str:
        """Return the metadata value. Raise ``Invalid`` if it is too large for a server to accept."""
        fields = {"person": self.name, "groups": self.groups, **({"elevated": True} if self.elevated else {})}
        value = json.dumps(fields, separators=(",", ":"))
        if len(value) > MAX_VALUE_BYTES:
            raise Invalid(
                (),
                msg(
                    "authentication.too_many_user_groups",
                    "user {name} has too many groups ({count}): send only the groups that an Access names",
                    name=self.name[:40],
                    count=len(self.groups),
                ),
            )
        return value


def validated_user(name: str, groups: Iterable[str] = (), *, elevated: bool = False) -> UserIdentity:
    """Return the user with this name and groups. Raise ``Invalid`` for a name that could not be shown unaltered."""
    user = UserIdentity(name, tuple(groups), elevated)
    for value in (user.name, *user.groups):
        if error := string_formats.check_user_name(value):
            raise Invalid((), error)
    return user


def decode_user(value: str | bytes) -> UserIdentity:
    """Parse the metadata value of a manager's call. Raise ``Invalid`` if it is malformed."""
    error = Invalid(
        (),
        msg(
            "authentication.invalid_user_metadata",
            "metadata {key}: expected {example}",
            key=ON_BEHALF_KEY,
            example='{"person": "NAME", "groups": ["GROUP"]}',
        ),
    )
    try:
        data = json.loads(value)
    except ValueError, RecursionError:
        raise error from None
    if not isinstance(data, dict) or not isinstance(data.get("person"), str):
        raise error
    groups: Sequence[object] = data.get("groups", [])
    if not isinstance(groups, list) or not all(isinstance(group, str) for group in groups):
        raise error
    return validated_user(data["person"], groups, elevated=data.get("elevated") is True)
