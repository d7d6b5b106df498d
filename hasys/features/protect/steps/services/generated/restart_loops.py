"""Recognize a shell loop that starts a program again whenever it exits."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from hasys.features.protect.steps.services.generated import start_lines
from hasys.features.protect.steps.services.generated.running_programs import Program, list_wrappers, read_program
from hasys.model.shell_variables import substitute

MIN_PAUSE_SECONDS = 1
MAX_PAUSE_SECONDS = 3600
"""The longest backoff of a resource."""
MAX_BLOCKS = 100
"""The number of loops, and of functions, that are examined in a script. Each costs a search of its text."""

_KEYWORD = re.compile(r"(?:^|[;&|({]|\b(?:do|then|else)\s)[ \t]*(while|until|for|done)\b", re.MULTILINE)
_ENDLESS = re.compile(r"while\b(?![^;\n]*(\bread\b|-[lg][te]\b|[<>]))(?!\s*!)|until\s+false|for\s*\(\(\s*;\s*;")
"""The head of a loop that neither works through a list, nor counts, nor waits for a success."""
_SUCCESS_TEST = re.compile(
    r"(?<![^;\n])(?>[^;\n]*?(\$\?|(-eq|==?)\s*\"?0\b)(?!\"?\s*(-ne|!=)))[^;\n]*?([;\n][;\s]*+)?(&&|then)"
)
_EXIT = re.compile(r"\b(break|exit)\b")
_ASSIGNMENT = re.compile(r"^[ \t]*(?:export\s+)?(\w+)=[\"']?([^\"';\n]*)", re.MULTILINE)
_SLEEP = re.compile(r"\bsleep\s+\"?(\d{1,9})([mhd]?)")
_SECONDS = {"": 1, "m": 60, "h": 3600, "d": 86400}


def find_pause(program: Program) -> int | None:
    """Return the seconds after which a loop repeats the program even if it succeeds, or None if no loop does."""
    name = start_lines.identifying_word(program.argv)
    for pid in list_wrappers(program.pid):
        with suppress(OSError):
            shell = read_program(pid)
            operand = next((word for word in shell.argv[1:] if not word.startswith("-")), "")
            # dash and bash keep their script open, which finds it after a change of directory.
            paths = (f"/proc/{pid}/fd/10", f"/proc/{pid}/fd/255", os.path.join(shell.directory, operand))
            files = (os.path.realpath(path) for path in paths if os.path.isfile(path))
            script = next(filter(None, map(start_lines.read_script, files)), "")
            if (pause := parse_pause(script or operand, os.path.basename(name))) is not None:
                return pause
            name = operand if script else name
    return None


def parse_pause(script: str, name: str) -> int | None:
    """Return the pause of the endless loop in which a script runs the program ``name``, or None."""
    text = start_lines.without_comments(script.replace("\\\n", ""))
    values: dict[str, str] = {}
    for variable, value in _ASSIGNMENT.findall(text):
        values[variable] = substitute(value.replace("\\", ""), values.get)
    text = substitute(text, values.get)
    functions = re.findall(r"\b(\w+)\s*\(\)\s*\{(.*?)(?:[;\n][ \t]*\}|\Z)", text, re.DOTALL)[:MAX_BLOCKS]
    names = "|".join(map(re.escape, (name, "$@", *(function for function, body in functions if name in body))))
    ends_with_program = rf"(?<![^;\n])(?>[^;\n]*?({names}))[^;\n]*(&&|(?<![;\s])[;\s]++then)\s*(break|exit)\b"
    for loop in filter(_ENDLESS.match, islice(_list_loops(text), MAX_BLOCKS)):
        is_retry = _ends_on_success(loop) or re.search(ends_with_program, loop)
        # A launcher such as npm hides the name. A loop without a way out is then the only place for the program.
        is_inside = re.search(names, loop) or (
            name not in text and not re.search(r"\bbreak\b", loop) and text.rstrip("; \n").endswith(loop)
        )
        if is_inside and not is_retry:
            loop_on_success = re.sub(r"\|\|\s*(\{[^}]*\}?|[^;\n]*)", "", loop)
            unconditional = re.sub(r"(?s)\bif\b.*?\bfi\b|(\bif\b.*)", r"\1", loop_on_success)
            sleeps = _SLEEP.findall(unconditional) or _SLEEP.findall(loop_on_success)
            return max([MIN_PAUSE_SECONDS, *(int(number) * _SECONDS[unit] for number, unit in sleeps)])
    return None


def _ends_on_success(loop: str) -> bool:
    tests = map(_SUCCESS_TEST.search, re.split(r"\bfi\b", loop))
    return any(test and _EXIT.search(test.string, test.end()) for test in tests)


def _list_loops(text: str) -> Iterator[str]:
    starts: list[int] = []
    for match in _KEYWORD.finditer(text):
        if match[1] != "done":
            starts.append(match.start(1))
        elif starts:
            yield text[starts.pop() : match.end()]
