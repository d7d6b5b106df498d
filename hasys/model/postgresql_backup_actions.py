"""What ``hasys postgresql backup`` exchanges with the agents, and messages of both."""

from typing import NotRequired, TypedDict

from hasys.model.coded_messages import msg


class StanzaLocation(TypedDict):
    """The fields of ``spec.backup`` that select a stanza."""

    stanza: str
    repository: str
    config: str


class StanzaFacts(TypedDict):
    """What the primary has found out about a stanza."""

    needs_restart: bool
    is_foreign: bool
    backups: int
    has_other_writer: NotRequired[bool]
    is_copy: NotRequired[bool]


def copy_message(group: str, stanza: str) -> str:
    """Return the warning for a group whose data another tool has copied from the owner of its stanza."""
    return msg(
        "postgresql_backup.copy",
        "{group} is a copy of the database that owns stanza {stanza}, so it archives nothing and its WAL accumulates; "
        "run 'hasys postgresql backup setup {group}' with another --stanza, with --read-only, or with --take-over if "
        "the original is gone for good or uses another repository",
        group=group,
        stanza=stanza,
    )


def read_only_message(group: str, stanza: str) -> str:
    """Return the warning for a group with ``spec.backup.readOnly``."""
    return msg(
        "postgresql_backup.read_only",
        t"{group} is not backed up, because it only reads stanza {stanza}; if it replaces the original database for "
        t"good, run 'hasys postgresql backup setup {group} --take-over'; otherwise choose another --stanza",
    )
