"""What a directory says about somebody."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from hasys.api.schema.formats import check_user_name


@dataclass(frozen=True, slots=True)
class ExternalIdentity:
    """Of a directory."""

    name: str
    groups: tuple[str, ...] = ()
    warning: str = ""
    """Why the groups may not grant the rights that an administrator expects."""


def make_identity(name: str, groups: Iterable[object]) -> ExternalIdentity:
    """Groups whose names no cluster could show are left out."""
    return ExternalIdentity(
        name, tuple(sorted({group for group in groups if isinstance(group, str) and not check_user_name(group)}))
    )
