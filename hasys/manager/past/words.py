"""By which words an event is found: those of its text, in English and Korean, and one mark for each of its fields.

The index of SQLite and that of PostgreSQL are given the same words and compare them letter by letter; what a word is
decides this file alone. Whoever changes that adds a migration that fills the index anew.
"""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Iterable
from dataclasses import dataclass

from hasys.korean import korean
from hasys.model.farms import farm_of
from hasys.v1 import objects_pb2 as pb

_LONGEST = 60
_MOST = 200
"""Words of one event."""
_PART = re.compile(r"[^\W_]+")
_HUMP = re.compile(r"(?<=[a-z])(?=[A-Z])")


_NAME_GROUPS = ("NodeRebooting", "NodeNotRebooted", "ObjectChanged")
"""Reasons of events about nodes and the cluster that the index marks as restricted. Stored events keep that mark."""
NODE_REASONS = (
    "NodeReady", "NodeNotReady", "NodeLost", "NodeStopped", "NodeDrained", "NodeUndrained", "InterfaceLost",
    "InterfaceBack", "NetworkLost", "NetworkBack", "PacketsLost", "PacketsPass", "FenceStarted", "FenceConfirmed",
    "FenceFailed", "FenceCleared", "NodeFenced", "ClusterCreated", "SiteMoved", "LevelRaised", "MembersChanged",
    "CertificateEnds", "CertificateRenewed",
)  # fmt: skip
"""The events about a node or the cluster that every user of the cluster sees. All others can describe groups, for
example the result of a drain, and are shown only to users who see all groups."""


@dataclass(frozen=True, slots=True)
class Word:
    """What is looked for."""

    text: str
    begins: bool = False
    """Longer words that begin so are meant too."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """One word of each of ``all``, and none of ``none``."""

    all: tuple[tuple[Word, ...], ...] = ()
    none: tuple[Word, ...] = ()


def words_of(cluster: str, event: pb.Event) -> list[str]:
    """Without repetitions."""
    about = event.regarding
    marks = [
        mark("cluster", cluster), mark("reason", event.reason), mark("grade", event.type), mark("node", event.node),
        mark("group", group_of(event)), mark("seen", f"{cluster}/{seen_by(event)}"),
        mark("person", event.actor), mark("person", event.actor.partition(" via ")[0]),
    ]  # fmt: skip
    shown = korean().said(event.message)  # people look for what they have read
    texts = (
        event.message,
        shown,
        event.cause,
        _HUMP.sub(" ", event.reason),
        event.actor,
        event.node,
        about.name,
        about.group,
    )
    return list(dict.fromkeys((*marks, *split(" ".join(texts)))))[:_MOST]


def split(text: str) -> Iterable[str]:
    """``db-01:`` gives db_01, db and 01, so that it is found by the whole name and by its parts."""
    for chunk in unicodedata.normalize("NFKC", text).casefold().split():
        parts = [part[:_LONGEST] for part in _PART.findall(chunk)]
        if len(parts) > 1:
            yield "_".join(parts)[:_LONGEST]
        yield from parts


def typed(text: str) -> Word | None:
    """One word as somebody typed it, maybe not to its end; None: it has no letters. ``n1`` is meant as it stands: half
    of all words begin with some two letters. Two of Korean are a word, to which its endings are added."""
    parts = _PART.findall(unicodedata.normalize("NFKC", text).casefold())
    word = "_".join(part[:_LONGEST] for part in parts)[:_LONGEST]
    return Word(word, begins=len(word) > 2 or not word.isascii()) if word else None


def mark(field: str, value: str) -> str:
    """Stands for a field with this value. No text has it: words of texts do not begin with a line."""
    value = unicodedata.normalize("NFC", value).casefold()
    return "_" + hashlib.blake2b(f"{field}\0{value}".encode("utf-8", "replace"), digest_size=6).hexdigest()


def seen_by(event: pb.Event) -> str:
    """The group whose people see it; empty: everybody who may look at the cluster; ``*``: those who see all of it."""
    common = event.regarding.kind in ("Node", "Cluster") and event.reason not in _NAME_GROUPS
    return farm_of(group_of(event)) or ("" if common else "*")


def group_of(event: pb.Event) -> str:
    """The group that it is about; empty: none."""
    return event.regarding.name if event.regarding.kind == "Group" else event.regarding.group
