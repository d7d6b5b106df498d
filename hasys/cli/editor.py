"""Open a file in the user's text editor."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.portable.terminal import DEFAULT_EDITORS, split_command

_TERMINAL_EDITORS = frozenset(
    {"editor", "vim", "nano", "vi", "sensible-editor", "nvim", "pico", "mcedit", "joe", "micro"}
)
"""The editors that can hang without a terminal. Any other program may be a script or may open a window."""


def run_editor(path: Path) -> None:
    """Open ``path`` in the editor and wait until it exits. Raises ``Refused`` if it cannot be started or fails."""
    command = _find_editor()
    # The terminal also sends Ctrl-C to this process, but some editors continue after it. Unlike SIG_IGN, a handler is
    # not inherited by the editor.
    previous_handler = signal.signal(signal.SIGINT, lambda *_: None)
    try:
        program, *arguments = split_command(command)
        if Path(program).name in _TERMINAL_EDITORS and not (sys.stdin.isatty() and sys.stdout.isatty()):
            raise Refused(
                msg(
                    "cli_editor.no_terminal",
                    "the editor {editor} needs a terminal; connect with 'ssh -t', or use 'hasys config get -o yaml' "
                    "and 'hasys apply -f'",
                    editor=program,
                )
            )
        # The user decides how long this takes.
        status = subprocess.call([os.path.expanduser(program), *arguments, path])  # noqa: TID251
    except (OSError, ValueError) as error:
        raise Refused(
            msg(
                "cli_editor.cannot_start",
                "cannot start the editor {editor!r} ({reason}); check $VISUAL and $EDITOR",
                editor=command,
                reason=getattr(error, "strerror", None) or str(error),
            )
        ) from None
    finally:
        signal.signal(signal.SIGINT, previous_handler)
    if status == -signal.SIGINT:
        raise KeyboardInterrupt
    if status:
        raise Refused(
            msg(
                "cli_editor.failed",
                "the editor {editor!r} exited with status {status}; nothing was applied",
                editor=command,
                status=status,
            )
        )


def _find_editor() -> str:
    """Return the command line of the editor, without the file."""
    configured = [os.environ.get(name, "").strip() for name in ("VISUAL", "EDITOR")]
    if command := next(filter(None, configured), None) or next(filter(shutil.which, DEFAULT_EDITORS), None):
        return command
    raise Refused(msg("cli_editor.none_installed", "no text editor was found; install nano or vim, or set $EDITOR"))
