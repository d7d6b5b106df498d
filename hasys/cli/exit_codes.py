"""The exit statuses of the command line. They are a public interface on which scripts depend."""

from hasys.model.errors import HasysError, Unknown, Unreached

DONE = 0
REFUSED = 1
"""The request was refused or failed. One line on stderr gives the reason."""
USAGE = 2
"""The command line is invalid."""
UNREACHABLE = 3
"""No server answered, and nothing changed. A server that reports a missing majority counts as ``REFUSED``."""
TIMED_OUT = 4
"""The deadline passed or the response was lost, so the request may be complete or still in progress.

The error message states what is known.
"""
INTERRUPTED = 130
"""The user pressed Ctrl-C. The value follows the shell convention for SIGINT."""


def exit_code_for(error: HasysError) -> int:
    """Return the exit status for an error, from which a script can tell whether anything may have changed."""
    if isinstance(error, Unknown):
        return TIMED_OUT
    if isinstance(error, Unreached):
        return UNREACHABLE
    return REFUSED
