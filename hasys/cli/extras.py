"""What few commands need is installed only when asked for: ``hasys[telemetry]``, ``hasys[top]``, ``hasys[manager]``."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from hasys.model.errors import Refused

MODULES_BY_EXTRA = {
    "telemetry": ("opentelemetry", "prometheus_client"),
    "top": ("textual",),
    "manager": ("starlette", "uvicorn", "websockets", "sqlalchemy", "alembic", "argon2", "apprise", "xlsxwriter"),
}
"""By the name of an extra, as in pyproject.toml: what is imported of it."""


@contextmanager
def requires_extra(extra: str) -> Iterator[None]:
    """Around an import: where its library is missing, raises ``Refused`` with the command that installs it."""
    try:
        yield
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in MODULES_BY_EXTRA[extra]:
            raise
        command = f"{sys.executable} -m pip install 'hasys[{extra}]'"
        raise Refused(f"hasys {extra} needs libraries that are not installed: {command}") from None
