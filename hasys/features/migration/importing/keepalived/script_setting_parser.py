"""Parse a script setting of ``keepalived.conf``: the command, quoted if it has arguments, then a user and a group."""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from hasys.api.schema import string_formats
from hasys.features.migration.importing.keepalived import unsupported_settings
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.model.coded_messages import msg

_WORD = re.compile(r""" (?: "(?:[^"\\]|\\.)*"? | '(?:[^'\\]|\\.)*'? | \\. | [^\s"'\\]+ )+ """, re.VERBOSE)
_QUOTES = re.compile(r""" "((?:[^"\\]|\\.)*)"? | '((?:[^'\\]|\\.)*)'? | (\\.) """, re.VERBOSE)
_SHELL_SYNTAX = re.compile(r"[;&|<>`]|\$\(")
MAX_ARGUMENTS = 250
"""The maximum number of arguments of a script. A manifest allows 256."""


@dataclass(frozen=True, slots=True)
class Script:
    """A parsed script setting.

    ``error`` is the reason why it cannot be translated, if any. ``notes`` describe differences in behavior.
    """

    command: tuple[str, ...] = ()
    user: str = ""
    notes: tuple[str, ...] = ()
    error: str = ""
    ignored_hint: str = ""
    """A hint about words in the line that keepalived ignores, or ""."""

    def to_spec(self, *extra_args: str) -> dict[str, object]:
        """Return the script as a command in a manifest, with ``extra_args`` appended."""
        return {"command": [*self.command, *extra_args], **({"user": self.user} if self.user else {})}


def parse_script(setting: ConfigEntry, default_user: str = "", *, accepts_user: bool = True) -> Script:
    """Parse the script that follows a setting's name.

    With ``accepts_user``, a user and a group may follow the script, as they can for ``notify_master``.
    """
    words = [_unquote(match[0]) for match in _WORD.finditer(setting.text)][1:]
    if not words or not words[0].strip():
        return Script(error=msg("keepalived.script_missing", "no script is specified"))
    text, *rest = words
    quoting_hint = msg("keepalived.quote_script", "put the script and its arguments in quotes")
    if not accepts_user:
        ignored_hint = (
            unsupported_settings.same_line_skip_reason(setting)
            or msg(
                "keepalived.script_arguments_ignored",
                "keepalived runs only the first word; {advice}",
                advice=quoting_hint,
            )
            if rest
            else ""
        )
        return _build_script(text, default_user, (), ignored_hint)
    user, group = (*rest, "", "")[:2]
    if len(rest) > 2 or (user and string_formats.check_system_user(user)):
        return Script(
            error=msg(
                "keepalived.argument_taken_as_user",
                "keepalived treats {word!r} as the user that runs the script; {advice}",
                word=rest[0][:40],
                advice=quoting_hint,
            )
        )
    notes = (
        (msg("keepalived.script_groups", t"the script runs with all groups of {user}, not only {group}"),)
        if group and group != user
        else ()
    )
    return _build_script(text, user or default_user, notes)


def _build_script(text: str, user: str, notes: tuple[str, ...], ignored_hint: str = "") -> Script:
    command = _split_arguments(text)
    if _SHELL_SYNTAX.search(_QUOTES.sub("", text)):
        command = ["/bin/bash" if "/dev/tcp/" in text or "[[" in text else "/bin/sh", "-c", text]
        notes = (
            *notes,
            msg("keepalived.script_uses_shell", "the script runs in a shell, as in keepalived before version 2"),
        )
    if not command or not command[0] or len(command) > MAX_ARGUMENTS:
        return Script(
            error=msg(
                "keepalived.too_many_arguments", "expected a script with at most {limit} arguments", limit=MAX_ARGUMENTS
            )
        )
    return Script(tuple(command), user, notes, ignored_hint=ignored_hint)


def _split_arguments(text: str) -> Sequence[str]:
    try:
        return shlex.split(text)
    except ValueError:  # unterminated quote
        return text.split()


def _unquote(word: str) -> str:
    """Remove the outer quotes from a word. Escapes are kept until the text is split into arguments."""
    return _QUOTES.sub(lambda m: next(part for part in m.groups() if part is not None), word)
