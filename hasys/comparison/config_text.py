"""Reduce a configuration file of any syntax to what matters for a comparison."""

import hmac
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property

from hasys.model.difference_rules import PRIVATE_PREFIX

MAX_SETTINGS = 150
MANAGED_TEXT = re.compile(
    r"^# hasys (?:clients )?begin(?>.*?^# hasys (?:clients )?(?=begin|ends?$))ends?$\n?|^[^\n]*# by hasys[^\n]*\n?",
    re.MULTILINE | re.DOTALL,
)
"""The blocks and lines that hasys adds to the files of PostgreSQL."""
_OVERRIDDEN_SETTING = re.compile(r"(primary_conninfo|primary_slot_name)\b")
"""The settings that only a PostgreSQL standby has. hasys overrides them, so their values in a file have no effect."""
_COMMENT = re.compile(r"#(?!!|include(?:dir)?\s+\S+$)|;|//")
_TRAILING_COMMENT = re.compile(r"\s#")
_SETTING = re.compile(r"(?:export )?([A-Za-z][\w.-]{0,47})(?: ?[=:] ?| )(.*?);?")
_PER_NODE_SETTING = re.compile(
    r"(server[-_]?id|node[-_.]?(name|id)|report[-_]host|broker\.id"
    # These depend on the role that a PostgreSQL server had under another manager, and hasys overrides them.
    r"|recovery_target(_(name|time|xid|lsn|timeline))?|archive_cleanup_command|recovery_end_command"
    r"|promote_trigger_file|synchronous_standby_names)\b",
    re.IGNORECASE,
)
_PUBLIC_SETTING = re.compile(
    r"bind([-_]address(es)?)?|listen(er|[-_]address(es)?)?|port|user|group|(log_)?timezone|max[-_]connections",
    re.IGNORECASE,
)
_PUBLIC_VALUE = re.compile(r"[\w.:*,'\"\[\]/ -]{1,60}")
_PATH = re.compile(r"""(?<![\w/.$}~*)<\]-])(?<!:/)(/[A-Za-z][\w.+@-]*(?:/[\w.+@*-]+)+)/?(?![\w$%{/.+@*-])""")


@dataclass(frozen=True)
class Digester:
    """Computes digests that reveal nothing to a reader who lacks the cluster's key."""

    key: bytes
    identities: tuple[str, ...] = ()
    """The names and addresses of this node."""

    def digest(self, *parts: str) -> str:
        """Return the digest of a text. Pass its location too, so that equal secrets cannot be recognized."""
        return hmac.digest(self.key, "\0".join(parts).encode(errors="replace"), "sha256").hex()[:16]

    def make_portable(self, text: str) -> str:
        """Return the text with a placeholder for each name and address of this node."""
        return self._identity_pattern.sub("<node>", text) if self.identities else text

    @cached_property
    def _identity_pattern(self) -> re.Pattern[str]:
        names = "|".join(map(re.escape, sorted(self.identities, key=len, reverse=True)))
        return re.compile(rf"(?<![A-Za-z0-9])(?:{names})(?![A-Za-z0-9])")

    def describe_lines(self, location: str, lines: Iterable[str]) -> dict[str, str]:
        """Return the attributes of a file with these significant lines."""
        lines = list(lines)
        if not lines:
            return {"content": "empty"}
        portable = self.make_portable("\n".join(line for line in lines if not _PER_NODE_SETTING.match(line)))
        return {"content": self.digest(location, "\n".join(lines)), "portable": self.digest(location, portable)}

    def describe_settings(self, location: str, settings: Mapping[str, list[str]], *, is_public: bool) -> dict[str, str]:
        """Return a digest for each setting. A few, such as ports, keep their value if every user may read the file."""
        described = {}
        for name, values in list(settings.items())[:MAX_SETTINGS]:
            value = ", ".join(values)
            if is_public and _PUBLIC_SETTING.fullmatch(name) and _PUBLIC_VALUE.fullmatch(value):
                described[name] = self.make_portable(value)
            elif not _PER_NODE_SETTING.match(name):
                described[name] = PRIVATE_PREFIX + self.digest(location, name, self.make_portable(value))[:8]
        return described


def significant_lines(text: str) -> list[str]:
    """Return the lines of a file without comments, blank lines and repeated spaces. Indentation is kept."""
    lines = []
    for line in MANAGED_TEXT.sub("", text).splitlines():
        content = line.strip()
        if content and not _COMMENT.match(content) and not _OVERRIDDEN_SETTING.match(content):
            comment = _TRAILING_COMMENT.search(content, max(content.rfind('"'), content.rfind("'")) + 1)
            words = (content[: comment.start()] if comment else content).split()
            lines.append(line[: len(line) - len(line.lstrip())] + " ".join(words).replace(" = ", "="))
    return lines


def parse_settings(lines: Iterable[str]) -> dict[str, list[str]]:
    """Return the values of the lines that look like ``name = value``, ``name: value`` or ``name value``."""
    settings: dict[str, list[str]] = {}
    for line in lines:
        match = _SETTING.fullmatch(line.strip())
        if match and match[2].strip("="):  # A secret in base64 looks like a name without a value.
            settings.setdefault(match[1], []).append(match[2])
    return settings


def find_paths(text: str) -> list[str]:
    """Return the absolute paths that a text mentions, except for those that contain variables."""
    return list(dict.fromkeys(_PATH.findall(text)))
