"""The search terms of an event: the words of its English and Korean text, and one term for each of its fields.

This module alone defines the tokenization. The SQLite and PostgreSQL indexes receive the same terms and compare them
literally. A change to the tokenization needs a migration that rebuilds the index.
"""

import hashlib
import re
import unicodedata
from collections.abc import Iterable
from dataclasses import dataclass

from hasys.api.schema.prose_fields import get_prose
from hasys.model.farm_names import farm_of
from hasys.model.terms import standard_term
from hasys.util.i18n import korean_catalog
from hasys.v1 import objects_pb2 as pb

_MAX_TERM_LENGTH = 60
_MAX_TERMS = 200
"""The maximum number of terms that are indexed for one event."""
_ALPHANUMERIC = re.compile(r"[^\W_]+")
_CAMEL_CASE_BOUNDARY = re.compile(r"(?<=[a-z])(?=[A-Z])")


_RESTRICTED_REASONS = ("NodeRebooting", "NodeNotRebooted", "ObjectChanged")
"""Reasons of events about nodes and the cluster that the index marks as restricted. Stored events keep that mark."""


@dataclass(frozen=True, slots=True)
class SearchTerm:
    """One term to look up in the full-text index."""

    text: str
    is_prefix: bool = False
    """Whether longer terms that start with this text match too."""

    @property
    def is_word(self) -> bool:
        """Whether the term stands for a word of the text, and not for the value of a field."""
        return not self.text.startswith("_")


@dataclass(frozen=True, slots=True)
class SearchQuery:
    """Matches the events that have at least one term of each tuple in ``required``, and no term of ``excluded``."""

    required: tuple[tuple[SearchTerm, ...], ...] = ()
    excluded: tuple[SearchTerm, ...] = ()


def event_index_terms(cluster: str, event: pb.Event) -> list[str]:
    """Return the distinct terms under which an event is indexed."""
    regarding = event.regarding
    # A leader of 0.4.0 replaces the node of a reported event with the reporter.
    node = regarding.name if regarding.kind == "Node" else event.node
    field_terms = [
        field_term("cluster", cluster), field_term("reason", event.reason), field_term("grade", event.type),
        field_term("node", node),
        field_term("group", event_group(event)), field_term("seen", f"{cluster}/{visibility_scope(event)}"),
        field_term("person", event.actor), field_term("person", event.actor.partition(" via ")[0]),
    ]  # fmt: skip
    translated = korean_catalog().translate(get_prose(event, "message"))  # users search for the text that they read
    texts = (
        event.message,
        translated,
        event.cause,
        _CAMEL_CASE_BOUNDARY.sub(" ", event.reason),
        _CAMEL_CASE_BOUNDARY.sub(" ", standard_term(event.reason)),
        event.actor,
        event.node,
        regarding.name,
        regarding.group,
    )
    return list(dict.fromkeys((*field_terms, *tokenize(" ".join(texts)))))[:_MAX_TERMS]


def tokenize(text: str) -> Iterable[str]:
    """Yield the terms of a text. ``db-01:`` yields db_01, db and 01, so both the full name and its parts match."""
    for chunk in unicodedata.normalize("NFKC", text).casefold().split():
        parts = [part[:_MAX_TERM_LENGTH] for part in _ALPHANUMERIC.findall(chunk)]
        if len(parts) > 1:
            yield "_".join(parts)[:_MAX_TERM_LENGTH]
        yield from parts


def parse_term(text: str) -> SearchTerm | None:
    """Convert a word that a user has typed, possibly in part, to a term. Return None if it has no letters or digits.

    ASCII words of up to two characters, such as ``n1``, must match exactly, because such a short prefix matches too
    many terms. Two Korean characters are a full word to which endings are appended, so they match as a prefix.
    """
    parts = _ALPHANUMERIC.findall(unicodedata.normalize("NFKC", text).casefold())
    word = "_".join(part[:_MAX_TERM_LENGTH] for part in parts)[:_MAX_TERM_LENGTH]
    return SearchTerm(word, is_prefix=len(word) > 2 or not word.isascii()) if word else None


def field_term(field: str, value: str) -> str:
    """Return the term that stands for a field with this value.

    The term starts with an underscore, so it cannot collide with a term from a text.
    """
    value = unicodedata.normalize("NFC", value).casefold()
    return "_" + hashlib.blake2b(f"{field}\0{value}".encode("utf-8", "replace"), digest_size=6).hexdigest()


def visibility_scope(event: pb.Event) -> str:
    """Return the group whose users may see the event.

    "" stands for every user of the cluster, and ``*`` for the users who see all of its groups.
    """
    is_public = event.regarding.kind in ("Node", "Cluster") and event.reason not in _RESTRICTED_REASONS
    return farm_of(event_group(event)) or ("" if is_public else "*")


def event_group(event: pb.Event) -> str:
    """Return the name of the group that the event concerns, or "" if there is none."""
    return event.regarding.name if event.regarding.kind == "Group" else event.regarding.group
