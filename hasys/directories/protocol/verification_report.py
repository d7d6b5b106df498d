"""Describe the findings of a verification for the administrator."""

from hasys.directories.protocol.verification import Verifier
from hasys.model.coded_messages import msg
from hasys.model.log_format import escape_to_one_line

MISMATCH_REASON = "verification found differences"


def describe_identical(node: str) -> str:
    """Say that the replica on ``node`` equals the primary's."""
    return msg("directory_replica.verified", t"the replica on {node} was compared: it is the same")


def describe_mismatches(verifier: Verifier, primary: str, node: str) -> str:
    """Return the reason for which the replica on ``node`` is dropped."""
    count = len(verifier.mismatches)
    text = msg(
        "directory_replica.mismatches",
        "{en_phrase} in {count} place{en_s}",
        en_phrase=MISMATCH_REASON,
        count=count,
        en_s="s" if count > 1 else "",
    ) + msg(
        "directory_replica.mismatched_files",
        " ({names}); either node may have the damaged version, so check both: that of {primary} stays in use, "
        "and that of {node} is quarantined",
        names=", ".join(map(format_path, sorted(verifier.paths))),
        primary=primary,
        node=node,
    )
    if verifier.is_complete:
        return text
    return text + msg("directory_replica.partly_verified", "; the remaining files have not been compared yet")


def describe_read_error(primary: str, path: bytes, error: str) -> str:
    """Say that the primary could not read an object."""
    return msg(
        "directory_replica.unreadable",
        "the comparison cannot read {path} on {node}: {error}; check the disk of that node",
        path=format_path(path),
        node=primary,
        error=error,
    )


def format_path(path: bytes) -> str:
    """Return the end of a path as one line of text."""
    return escape_to_one_line(path[-120:].decode(errors="replace"))
