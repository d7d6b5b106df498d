"""The errors of a repository. Before version 0.17, restic tells them apart only by the text of its output."""

import re

from hasys.model.coded_messages import concat, msg, program_output
from hasys.model.errors import Refused


class RepositoryError(Refused):
    """A repository cannot be used."""


class ResticMissing(RepositoryError):
    """restic is not installed."""


class SecretsMissing(RepositoryError):
    """This node lacks the passphrase or the credentials."""


class RepositoryMissing(RepositoryError):
    """The location has no repository, for example because its file system is not mounted."""


class WrongPassphrase(RepositoryError):
    """The passphrase opens none of the repository's keys."""


class AccessDenied(RepositoryError):
    """The server or the file system refuses the request, or the server cannot prove its identity."""


class RepositoryUnreachable(RepositoryError):
    """The server cannot be reached, or has stopped responding."""


class RepositoryFull(RepositoryError):
    """There is no space for more data."""


class RepositoryLocked(RepositoryError):
    """Another process holds a conflicting lock."""


class RepositoryDamaged(RepositoryError):
    """Data in the repository is missing or corrupt."""


class UnreadableData(RepositoryError):
    """restic could not read a file that it was to back up."""


FULL_PATTERN = (
    r"no space left|quota exceeded|Insufficient Storage|minimum free (drive|disk)|SSH_FX_NO_SPACE"
    r"|Write\b.*SSH_FX_FAILURE"  # OpenSSH has no better code for a full disk or quota.
)
DENIED_PATTERN = (
    r"permission denied|access denied|Forbidden|Unauthorized|response \(40[13]\)|read-only file system|Access Key Id"
    r"|signature we calculated|Host key verification failed|x509:"
)
_PATTERNS: dict[type[RepositoryError], str] = {
    WrongPassphrase: r"wrong password",
    RepositoryLocked: r"repository is already locked",
    RepositoryError: r"restic-temp-pack.*no space",  # The directory for temporary files is full.
    RepositoryFull: FULL_PATTERN,
    AccessDenied: DENIED_PATTERN,
    RepositoryUnreachable: r"connection (refused|reset|lost|closed)|no route to|is unreachable|timed out|i/o timeout"
    r"|no such host|not resolve|dial tcp|unable to start the sftp|is not connected"
    r"|stale (NFS )?file handle|host is down",
    RepositoryMissing: r"(repository|bucket) does not exist|open config file.*(no such file|does not exist)",
    RepositoryDamaged: r"verification failed|contains errors|damaged|invalid data|not found in (repository|index)"
    r"|nonce is invalid|does not match|(Load|Read\w*)\(<(data|index)/.*(no such file|not exist|EOF|too short)",
}
"""The first pattern that any line matches decides."""
_URL_CREDENTIALS = re.compile(r"(?<=://)[^/@\s]*:[^/@\s]*@")
_MAX_DETAIL_CHARS = 300
_LOCKED_STATUS = 11
"""The exit status for a conflicting lock, from restic 0.17 on."""


def classify(location: str, output: str, status: int = 1) -> RepositoryError:
    """Return the error that restic's error output and exit status describe."""
    lines = [line.strip() for line in _URL_CREDENTIALS.sub("", output).splitlines() if line.strip()]
    own_name = _compile_location(location)
    for kind, pattern in _PATTERNS.items():
        for line in lines:
            if re.search(pattern, own_name.sub("", line), re.IGNORECASE):
                return build_error(kind, location, program_output(line[:_MAX_DETAIL_CHARS]))
    kind = RepositoryLocked if status == _LOCKED_STATUS else RepositoryError
    return build_error(kind, location, program_output("; ".join(lines[:3])[:_MAX_DETAIL_CHARS]))


def _compile_location(location: str) -> re.Pattern[str]:
    """Match the places where restic quotes the location, which may contain a word such as "damaged"."""
    path = location.rpartition(":")[2].rstrip("/")
    # A path without a slash, such as "repo", can also be one of restic's own words or a part of one.
    ending = "" if "/" in path else "(?=/(config|data|index|keys|locks|snapshots))"
    return re.compile(rf"(?<![\w<])({re.escape(location)}|{re.escape(path)}{ending})")


def build_error(kind: type[RepositoryError], location: str, detail: str = "") -> RepositoryError:
    """Return an error that names the repository, the problem and its remedy."""
    summary = _SUMMARIES.get(kind) or msg("restic.failed", "restic has failed")
    return kind(concat(location, ": ", summary, *((" (", detail, ")") if detail else ())))


_SUMMARIES = {
    WrongPassphrase: msg(
        "restic.wrong_passphrase", "the passphrase is wrong; give the one with which the repository was created"
    ),
    RepositoryLocked: msg(
        "restic.locked",
        "another process has locked the repository; try again later. An abandoned lock expires within 30 minutes",
    ),
    RepositoryFull: msg(
        "restic.full", "the repository is full; add space, or keep the backups for a shorter time with --keep"
    ),
    AccessDenied: msg("restic.denied", "access to the repository is refused; check its credentials and permissions"),
    RepositoryUnreachable: msg("restic.unreachable", "the repository is unreachable; check its server and the network"),
    RepositoryMissing: msg(
        "restic.missing", "there is no repository; check the location, and that its file system is mounted"
    ),
    RepositoryDamaged: msg(
        "restic.damaged",
        "the repository is damaged; examine it with 'restic check --read-data', and back up to a new one meanwhile. "
        "If only an index is damaged, 'restic rebuild-index' repairs it",
    ),
    UnreadableData: msg("restic.unreadable_data", "cannot read all of the group's files; check the disk of this node"),
}
