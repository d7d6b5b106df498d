"""The identity of a user as an LDAP directory or an OpenID Connect provider reports it."""

from collections.abc import Iterable
from dataclasses import dataclass

from hasys.api.schema.string_formats import check_user_name


@dataclass(frozen=True, slots=True)
class ExternalIdentity:
    """The name and the directory groups of an externally authenticated user."""

    name: str
    groups: tuple[str, ...] = ()
    warning: str = ""
    """Why the groups may not grant the rights that an administrator expects."""
    is_recent: bool = True
    """The user has just presented credentials. A provider can also log a user in from its own, older session."""
    provider: str = ""
    """The OpenID Connect issuer and client for which ``subject`` is valid."""
    subject: str = ""
    """The provider's permanent ID of the user. Unlike the name, a user can never change it."""


def make_identity(name: str, groups: Iterable[object]) -> ExternalIdentity:
    """Return an identity with sorted groups. Groups whose names a cluster would reject are omitted."""
    return ExternalIdentity(
        name, tuple(sorted({group for group in groups if isinstance(group, str) and not check_user_name(group)}))
    )
