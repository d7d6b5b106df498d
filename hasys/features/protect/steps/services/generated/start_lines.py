"""Find, disable and restore the lines of rc.local and of crontabs that start a program."""

import itertools
import os
import re
import stat
from bisect import bisect
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from glob import glob
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.shell_variables import MAX_PATH_CHARS
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty, replace_file

FILES = (
    "/etc/rc.local", "/etc/rc.d/rc.local", "/etc/crontab", "/etc/cron.d/*", "/var/spool/cron/*",
    "/var/spool/cron/crontabs/*", "/var/spool/cron/tabs/*",
)  # fmt: skip
MAX_SCRIPT_BYTES = 128 << 10
MAX_SCRIPTS, MAX_WORDS, MAX_DIRECTORIES = 20, 5000, 100
"""The numbers of scripts that are read for one line, of words that are tried as paths, and of their bases."""
_LOGICAL_LINE = re.compile(r"^[ \t]*(?:: )?#.*|^(?:.*\\\n)*.*", re.MULTILINE)
_CRON_LINE = re.compile(r"\s*(@\w+|[\d*]\S*(?:\s+\S+){4})\s+(.*)")
_REDIRECTION = re.compile(r"[\d&]?(?:>>?|<)&?\s*[^\s;&|'\")]+")
_SHELL_OR_QUOTE = re.compile(r"""\S{0,255}\b(su|sudo|runuser|sh|bash)\s[^;&|]{0,255}?-\w{0,16}c\s+['"]|['"]""")
_INTERPRETER = re.compile(r"(python|pypy|perl|ruby|php|node|nodejs|java|dotnet|mono|lua|busybox)[\d.]*")
_PREPARATION = re.compile(r"\s*((cd|sleep|export|source|\.|umask|ulimit|tee|logger|true|disown)(\s.*)?|\w+=\S*\s*|)")
_HOUSEKEEPING = re.compile(r"(\S*/)?(chmod|chown|chgrp|cp|mv|ln|rm|touch|mkdir|test|\[|pkill|killall)\s[^;&|]*")
"""A command that may name a program, but does not start it."""
_KEYWORD = re.compile(r"\s*(if|then|else|elif|fi|for|while|until|do|done|case|esac|[{}])(\s.*)?")


@dataclass(frozen=True, slots=True)
class StartLine:
    """A command of rc.local or of a crontab. This is a stored format."""

    file: str
    number: int
    text: str
    """The line as it is written, with its continuation lines."""
    command: str
    user: str = "root"
    directory: str = "/"
    """The directory in which the command begins."""
    is_periodic: bool = False

    @property
    def location(self) -> str:
        return f"{self.file}:{self.number}"

    @property
    def does_one_thing(self) -> bool:
        """Whether the file keeps its other effects and its syntax without this line."""
        text = _REDIRECTION.sub(" ", self.command).strip()
        is_open = text.endswith(("&&", "|", ";;")) or text.count("(") != text.count(")") or "<<" in self.command
        if is_open or text.count('"') % 2 or text.count("'") % 2:
            return False
        if _is_script(self.file) and re.match(r"((cd|export|source|\.|umask|ulimit)\s[^&]*|\w+=\S*\s*);", text):
            return False  # The lines below depend on it.
        parts = re.split(r"[;&|()]+", _SHELL_OR_QUOTE.sub(" ", text))
        return not any(map(_KEYWORD.fullmatch, parts)) and sum(not _PREPARATION.fullmatch(p) for p in parts) == 1


def list_lines(patterns: Iterable[str] = FILES) -> list[StartLine]:
    files = {os.path.realpath(file) for pattern in patterns for file in glob(pattern)}
    return [line for file in sorted(files) if os.path.isfile(file) for line in _parse(file)]


def _is_script(file: str) -> bool:
    return "/cron" not in file


def _parse(file: str) -> Iterator[StartLine]:
    content, directory = os.fsdecode(read_or_empty(Path(file), MAX_TEXT_BYTES)), "/"
    starts = _list_line_starts(content)
    for match in _LOGICAL_LINE.finditer(content):
        text, number = match[0], bisect(starts, match.start())
        command = without_comments(text.replace("\\\n", "")).strip()
        if "\0" in command:  # No path and no name of a user can contain it.
            continue
        if _is_script(file):
            if change := re.fullmatch(r"cd\s++['\"]?([^;&|'\"]++)['\"]?\s*(\|\|.*)?", command):
                directory = os.path.join(directory, change[1].rstrip())[:MAX_PATH_CHARS]
            elif command not in ("", ":") and not _HOUSEKEEPING.fullmatch(command):
                yield StartLine(file, number, text, command, directory=directory)
        elif entry := _CRON_LINE.fullmatch(command):
            user, *rest = (os.path.basename(file), entry[2]) if "/spool/" in file else entry[2].split(None, 1)
            yield StartLine(
                file, number, text, "".join(rest), user, os.path.expanduser(f"~{user}"), entry[1] != "@reboot"
            )


def _list_line_starts(content: str) -> list[int]:
    return [start.start() for start in re.finditer("(?m)^", content)]


def without_comments(text: str) -> str:
    return re.sub(r"(^|\s)#.*", "", text)


def _words(text: str) -> list[str]:
    """Return the words of shell commands, also those within quotes. A semicolon follows each command."""
    return re.findall(r"""[^\s'"]+""", re.sub(r"[;&|()`\n]", " ; ", _REDIRECTION.sub(" ", text) + "\n"))


@dataclass(frozen=True, slots=True)
class Expansion:
    """The words of a line and of the shell scripts that it runs, and the directories that they mention."""

    line: StartLine
    words: Sequence[str]
    scripts: Sequence[str]
    directories: frozenset[str]

    def rate(self, argv: Sequence[str], directory: str) -> int:
        """Return how surely the line has started a process, from 0 for not at all to :data:`EXACT` and above."""
        names, wanted = ([os.path.basename(word) for word in words] for words in (self.words, _words(" ".join(argv))))
        wanted = wanted[1:] if len(wanted) > 2 and _INTERPRETER.fullmatch(wanted[0]) else wanted
        key = identifying_word(argv)
        paths = [word.rpartition("=")[2] for word in argv[1:]]
        is_near = directory != "/" and os.path.realpath(directory) in self.directories
        if len(wanted) > 1 and any(names[n : n + len(wanted)] == wanted for n in range(len(names))):
            # Another application may have a script of the same name.
            if is_near or directory == "/" or (key.startswith("/") and key in self.words):
                return EXACT + 1
            return EXACT if len(wanted) > 3 else 0
        has_variables = any("$" in word or "*" in word for word in self.words)
        is_own_script = any(str(parent) in paths for path in self.scripts for parent in Path(path).parents[:-2])
        is_named = os.path.basename(key) in {name.rpartition("=")[2] for name in names}
        return int(has_variables and ((is_named and (is_near or (key in self.words and "/" in key))) or is_own_script))


EXACT = 2
"""The rating of a line that contains the whole command."""


def identifying_word(argv: Sequence[str]) -> str:
    """Return the program of a command line, or what it runs if it is an interpreter."""
    if not _INTERPRETER.fullmatch(os.path.basename(argv[0])):
        return argv[0]
    operands = (
        word
        for previous, word in itertools.pairwise(argv)
        if not word.startswith("-") and previous not in ("-cp", "-classpath", "-S", "-d", "-c")
    )
    return next(operands, argv[0])


def expand(line: StartLine) -> Expansion:
    """Follow the line into the shell scripts that it names, and into those that they name."""
    words, scripts, directories = _words(line.command), list[str](), {line.directory: None}
    user = next((b for a, b in itertools.pairwise(words) if a in ("-", "-l", "-iu")), line.user)
    if user != line.user:
        directories = {os.path.expanduser(f"~{user}"): None}
    for _ in range(3):
        for word in [word for word in dict.fromkeys(words) if len(word) <= MAX_PATH_CHARS][:MAX_WORDS]:
            name = re.sub(r"^(~|\$HOME)(?=/)", lambda _: os.path.expanduser(f"~{user}"), word.rpartition("=")[2])
            bases = itertools.islice(directories, MAX_DIRECTORIES if name.strip("./") else 0)
            for path in sorted(map(os.path.realpath, {os.path.join(base, name) for base in bases})):
                if os.path.isdir(path):
                    directories[path] = None
                elif os.path.isfile(path) and not path.startswith(("/usr/bin", "/usr/sbin", "/usr/lib", "/proc")):
                    directories[os.path.dirname(path)] = None
                    if len(scripts) < MAX_SCRIPTS and path not in scripts and (text := read_script(path)):
                        scripts.append(path)
                        words += _words(without_comments(text.replace("\\\n", "")))
    return Expansion(line, words, scripts, frozenset(map(os.path.realpath, directories)))


def read_script(path: str) -> str:
    content = read_or_empty(Path(path), MAX_SCRIPT_BYTES)
    is_shell = path.endswith(".sh") or re.match(rb"#!.*\b(ba|da|k|z)?sh\b", content)
    return os.fsdecode(content) if is_shell and b"\0" not in content else ""


def _disabled_text(line: StartLine) -> str:
    # In a script, the null command keeps an 'if' around the line valid.
    prefix = f"{': ' if _is_script(line.file) else ''}# Disabled by 'hasys protect', a unit replaces it: "
    return "\n".join(prefix + part for part in line.text.split("\n"))


def disable(line: StartLine) -> None:
    """Turn the line into a comment. Raises :class:`Refused` if it has been edited since it was found."""
    if not _exchange(line, line.text, _disabled_text(line)):
        raise Refused(msg("generated.line_changed", "{path} has changed; run this command again", path=line.file))


def restore(line: StartLine) -> bool:
    """Undo :func:`disable`, and return whether the file still has the line."""
    return _exchange(line, _disabled_text(line), line.text)


def _exchange(line: StartLine, old: str, new: str) -> bool:
    """Replace the occurrence nearest to the line's position, because another program may have an identical line."""
    file = Path(line.file)
    content = os.fsdecode(read_or_empty(file, MAX_TEXT_BYTES))
    matches = re.finditer(f"^({re.escape(old)}|{re.escape(new)})$", content, re.MULTILINE)
    starts = _list_line_starts(content)
    found = sorted(matches, key=lambda match: abs(bisect(starts, match.start()) - line.number))
    if old != line.text:  # Lines may have moved by the time of a restore.
        found.sort(key=lambda match: match[0] != old)
    if found and found[0][0] == old:
        info, changed = file.stat(), content[: found[0].start()] + new + content[found[0].end() :]
        replace_file(file, os.fsencode(changed), stat.S_IMODE(info.st_mode), owner=(info.st_uid, info.st_gid))
    return bool(found)
