"""What a directory says about somebody."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from hasys.api.schema.formats import person


@dataclass(frozen=True, slots=True)
class Member:
    """Of a directory."""

    name: str
    groups: tuple[str, ...] = ()
    warning: str = ""
    """Why the groups may not grant the rights that an administrator expects."""


def member(name: str, groups: Iterable[object]) -> Member:
    """Groups whose names no cluster could show are left out."""
    return Member(name, tuple(sorted({one for one in groups if isinstance(one, str) and not person(one)})))
