"""Reduce a script to what matters for a comparison. Unlike in configuration, a line that begins with # can be code."""

import os
import re

from hasys.comparison.config_text import MANAGED_TEXT
from hasys.comparison.launchers import SHELL_SHEBANG

SCRIPT_SUFFIXES = (".sh", ".py", ".php", ".js", ".mjs", ".cjs", ".rb", ".pl", ".lua")
_OTHER_SOURCE_SUFFIXES = (".bash", ".pm", ".jsp", ".c", ".h")
_SHEBANG = re.compile(r"#![ \t]?/")
_SHELL_COMMENT = re.compile(r"[ \t]*+(#(?!!)|$)")
_SHELL_TOKEN = re.compile(r"""\\.|'[^']*'|"(?:[^"\\]|\\.)*"|`[^`]*`|(?<!\S)#.*|(?P<open>['"`\\]|<<)""")
"""After an ``open`` token, the next lines can belong to a string, a here-document or the same command."""


def is_script(path: str, text: str) -> bool:
    return path.endswith((*SCRIPT_SUFFIXES, *_OTHER_SOURCE_SUFFIXES)) or bool(_SHEBANG.match(text))


def script_lines(path: str, text: str) -> list[str]:
    """Return the lines of a script. Only a shell script loses its comments, as far as they are certain."""
    lines = MANAGED_TEXT.sub("", text).split("\n")
    if os.path.splitext(path)[1] not in (".sh", ".bash") and not SHELL_SHEBANG.match(text):
        return lines
    code = list[str]()
    for index, line in enumerate(lines):
        if any(token["open"] for token in _SHELL_TOKEN.finditer(line)):
            return code + lines[index:]
        if not _SHELL_COMMENT.match(line):
            code.append(line)
    return code
