"""Recognize the programs that start or interpret another one. Each pattern is for the whole name of a file."""

import os
import re

SHELL = re.compile(r"(?:ba|da|k|z)?sh")
PREFIX_COMMAND = re.compile(
    r"env|sudo|runuser|setpriv|gosu|su-exec|flock|timeout|time|nice|ionice|taskset|nohup|setsid|chronic|xargs|tini"
    r"|dumb-init"
)
"""The programs whose arguments are another command."""
LAUNCHER = re.compile(
    rf"{SHELL.pattern}|{PREFIX_COMMAND.pattern}|su|start-stop-daemon"
    r"|npm|npx|yarn|pnpm|pm2(?:-runtime)?|uv|poetry|pipenv|bundle"
)
"""The programs that only start another one."""
PYTHON = re.compile(r"python[\d.]{0,8}")
RUNTIME = re.compile(
    rf"{PYTHON.pattern}|(?:pypy|php|ruby|perl)[\d.]{{0,8}}|node(?:js)?|deno|bun|tsx|java|jsvc|dotnet|mono"
    r"|gunicorn|uvicorn|hypercorn|daphne|uwsgi|waitress-serve|puma"
)
"""The programs that run the code of another one. Their upgrade migrates no data."""
SHELL_SHEBANG = re.compile(rf"#![^\n]{{0,200}}[/ ]{SHELL.pattern}\s")


def is_shell_script(path: str, text: str) -> bool:
    """Return whether a shell runs a file. Without a first line that says otherwise, it runs any text."""
    if text.startswith("#!"):
        return SHELL_SHEBANG.match(text) is not None
    return os.path.splitext(path)[1] in ("", ".sh", ".bash")
