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

from hasys.korean import korean_catalog
from hasys.model.farms import farm_of
from hasys.v1 import objects_pb2 as pb

_MAX_TERM_LENGTH = 60
_MAX_TERMS = 200
"""Words of one event."""
_ALPHANUMERIC = re.compile(r"[^\W_]+")
_CAMEL_CASE_BOUNDARY = re.compile(r"(?<=[a-z])(?=[A-Z])")


_RESTRICTED_REASONS = ("NodeRebooting", "NodeNotRebooted", "ObjectChanged")
"""Reasons of events about nodes and the cluster that the index marks as restricted. Stored events keep that mark."""
PUBLIC_REASONS = (
    "NodeReady", "NodeNotReady", "NodeLost", "NodeStopped", "NodeDrained", "NodeUndrained", "InterfaceLost",
    "InterfaceBack", "NetworkLost", "NetworkBack", "PacketsLost", "PacketsPass", "FenceStarted", "FenceConfirmed",
    "FenceFailed", "FenceCleared", "NodeFenced", "ClusterCreated", "SiteMoved", "LevelRaised", "MembersChanged",
    "CertificateEnds", "CertificateRenewed",
)  # fmt: skip
"""The events about a node or the cluster that every user of the cluster sees. All others can describe groups, for
example the result of a drain, and are shown only to users who see all groups."""


@dataclass(frozen=True, slots=True)
class SearchTerm:
    """What is looked for."""

    text: str
    is_prefix: bool = False
    """Longer words that begin so are meant too."""


@dataclass(frozen=True, slots=True)
class SearchQuery:
    """One word of each of ``required``, and none of ``excluded``."""

    required: tuple[tuple[SearchTerm, ...], ...] = ()
    excluded: tuple[SearchTerm, ...] = ()


def index_terms(cluster: str, event: pb.Event) -> list[str]:
    """Without repetitions."""
    regarding = event.regarding
    field_terms = [
        field_term("cluster", cluster), field_term("reason", event.reason), field_term("grade", event.type), field_term("node", event.node),
        field_term("group", event_group(event)), field_term("seen", f"{cluster}/{visibility_scope(event)}"),
        field_term("person", event.actor), field_term("person", event.actor.partition(" via ")[0]),
    ]  # fmt: skip
    translated = korean_catalog().translate(event.message)  # people look for what they have read
    texts = (
        event.message,
        translated,
        event.cause,
        _CAMEL_CASE_BOUNDARY.sub(" ", event.reason),
        event.actor,
        event.node,
        regarding.name,
        regarding.group,
    )
    return list(dict.fromkeys((*field_terms, *tokenize(" ".join(texts)))))[:_MAX_TERMS]


def tokenize(text: str) -> Iterable[str]:
    """``db-01:`` gives db_01, db and 01, so that it is found by the whole name and by its parts."""
    for chunk in unicodedata.normalize("NFKC", text).casefold().split():
        parts = [part[:_MAX_TERM_LENGTH] for part in _ALPHANUMERIC.findall(chunk)]
        if len(parts) > 1:
            yield "_".join(parts)[:_MAX_TERM_LENGTH]
        yield from parts


def parse_term(text: str) -> SearchTerm | None:
    """One word as somebody typed it, maybe not to its end; None: it has no letters. ``n1`` is meant as it stands: half
    of all words begin with some two letters. Two of Korean are a word, to which its endings are added."""
    parts = _ALPHANUMERIC.findall(unicodedata.normalize("NFKC", text).casefold())
    word = "_".join(part[:_MAX_TERM_LENGTH] for part in parts)[:_MAX_TERM_LENGTH]
    return SearchTerm(word, is_prefix=len(word) > 2 or not word.isascii()) if word else None


def field_term(field: str, value: str) -> str:
    """Stands for a field with this value. No text has it: words of texts do not begin with a line."""
    value = unicodedata.normalize("NFC", value).casefold()
    return "_" + hashlib.blake2b(f"{field}\0{value}".encode("utf-8", "replace"), digest_size=6).hexdigest()


def visibility_scope(event: pb.Event) -> str:
    """The group whose people see it; empty: everybody who may look at the cluster; ``*``: those who see all of it."""
    is_public = event.regarding.kind in ("Node", "Cluster") and event.reason not in _RESTRICTED_REASONS
    return farm_of(event_group(event)) or ("" if is_public else "*")


def event_group(event: pb.Event) -> str:
    """The group that it is about; empty: none."""
    return event.regarding.name if event.regarding.kind == "Group" else event.regarding.group
