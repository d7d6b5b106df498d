"""Format a given status as the commands do, without a client."""

import io
from contextlib import redirect_stdout
from datetime import UTC, datetime

from hasys.cli.commands import check, status
from hasys.cli.output.printing import print_renderables
from hasys.v1 import api_pb2 as api


def format_status(view: api.StatusResponse, output: str = "table", group: str = "") -> str:
    """Return what ``hasys status`` prints to a pipe."""
    with redirect_stdout(io.StringIO()) as printed:
        print_renderables([status._render(view, group, output)])
    return printed.getvalue()


def format_check(view: api.StatusResponse) -> tuple[int, str]:
    """Return the exit status and the output of ``hasys check``."""
    level, line = check.format_result(view, datetime.now(UTC))
    return level, f"{line}\n"
