"""Read which command a shell script starts, without running it."""

import os
import re
import shlex
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import dropwhile, groupby, islice

from hasys.comparison.launchers import is_shell_script
from hasys.comparison.machine import Machine
from hasys.comparison.requirements import Invocation
from hasys.comparison.units import PROGRAM_PATH
from hasys.model.shell_variables import MAX_PATH_CHARS, substitute

MAX_SCRIPT_BYTES, MAX_COMMANDS, MAX_EXECS = 64 << 10, 1000, 8
MAX_WORDS, MAX_VARIABLES, MAX_SOURCED = 200, 1000, 16
"""Without these limits, the work would be the product of two parts of a script."""
_OWN_PATH = r'"?\$(?:0|\{0\}|\{BASH_SOURCE(?:\[0\])?\})"?'
_OWN_DIRECTORY = re.compile(rf'\$\(dirname (?:{_OWN_PATH}|"?\$\((?:readlink -f|realpath) {_OWN_PATH}\)"?)\)')
_PRINTED_DIRECTORY = re.compile(r'\$\(cd "?([\w/.+@-]{1,4096})"?([\w/.]{0,99}) ?(?:&&|;) ?pwd\)')
_OUTPUT = re.compile(r"\$\([^()\n]{0,4096}\)|`[^`\n]{0,4096}`")
_DEFAULT = re.compile(r"\$\{(\w{1,255}):?[-=]([^{}]{0,4096})\}")
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=")
_KEYWORDS = frozenset(("if", "then", "elif", "else", "while", "until", "do", "{", "export", "readonly", "local"))
_EPILOGUE = frozenset(("fi", "done", "esac", "}", "wait", "exit", "sleep", "echo"))
"""The commands that can follow the start of the service."""


def list_started(machine: Machine, path: str, caller: Invocation) -> list[Invocation]:
    """Return the commands that a shell script ends in: those after ``exec``, or else its last one.

    The earlier ones are tools, whose upgrade migrates no data. Every branch of a condition counts as taken.
    """
    if not is_shell_script(path, text := _read(machine, path)):
        return []
    text = _OWN_DIRECTORY.sub(lambda _: os.path.dirname(path), text, count=MAX_WORDS)
    variables, directory = {"PATH": PROGRAM_PATH, **dict(caller.environment)}, caller.directory or "/"
    execs, last, sourced = deque[Invocation](maxlen=MAX_EXECS), list[Invocation](), 0
    for words in islice(_split_commands(_PRINTED_DIRECTORY.sub(r"\1\2", text)), MAX_COMMANDS):
        name, *arguments = _assign(words, variables) or [""]
        if name in (".", "source") and arguments:
            if (sourced := sourced + 1) <= MAX_SOURCED:
                read_variables(machine, os.path.join(directory, arguments[0]), variables)
        elif name == "cd" and arguments:
            directory = os.path.normpath(os.path.join(directory, arguments[-1]))[:MAX_PATH_CHARS]
        elif name == "exec":
            execs += [Invocation(tuple(arguments), "", directory, tuple(variables.items()))] if arguments else []
        elif name and name not in _EPILOGUE:
            last = [Invocation((name, *arguments), "", directory, tuple(variables.items()))]
    return list(execs) or last


def read_variables(machine: Machine, path: str, variables: dict[str, str]) -> None:
    """Add the variables that a file such as /etc/default/NAME sets."""
    text = _read(machine, path)
    for words in machine.memoize(("commands", text), lambda: list(islice(_split_commands(text), MAX_COMMANDS))):
        _assign(words, variables)


def _read(machine: Machine, path: str) -> str:
    location = machine.locate(path)
    if not location.is_file:
        return ""
    machine.signature(location.path)
    data = machine.read_bytes(location.path, MAX_SCRIPT_BYTES + 1)
    return "" if b"\0" in data or len(data) > MAX_SCRIPT_BYTES else os.fsdecode(data)


def _split_commands(text: str) -> Iterator[list[str]]:
    """Yield the words of the first command of each pipeline, up to its redirections."""
    for line in _OUTPUT.sub("$?", text.replace("\\\n", " ")).splitlines():
        lexer, operator = shlex.shlex(line, posix=True, punctuation_chars=True), ""
        lexer.whitespace_split = True
        with suppress(ValueError):  # A string that goes on in the next line.
            for is_operator, group in groupby(lexer, lambda word: bool(word) and not word.strip("();<>|&")):
                words = list(group)
                if is_operator:
                    operator = words[-1]
                elif operator != "|" and {"<", ">"}.isdisjoint(operator):
                    is_redirection = words[0] == "exec" and words[-1].isdecimal() and len(words) == 2  # exec 2>&1
                    yield [] if is_redirection else list(dropwhile(_KEYWORDS.__contains__, words))


def _assign(words: list[str], variables: dict[str, str]) -> list[str]:
    """Carry out the assignments with which a command begins, and return its other words without variables."""
    rest = list[str]()
    for word in words[:MAX_WORDS]:
        # Only substitute() limits the length of the result.
        chosen = _DEFAULT.sub(lambda match: f"${{{match[1]}}}" if variables.get(match[1]) else match[2], word)
        text = substitute(chosen, variables.get)
        if not rest and _ASSIGNMENT.match(word):
            name, _, value = text.partition("=")
            if name in variables or len(variables) < MAX_VARIABLES:
                variables[name] = value[:MAX_PATH_CHARS]
        else:  # A variable can hold a whole command.
            rest += text.split() if word.startswith("$") else [text]
            if len(rest) >= MAX_WORDS:
                break
    return rest[:MAX_WORDS]
