"""Clear errors for missing optional dependencies: ``hasys[telemetry]``, ``hasys[top]`` and ``hasys[manager]``."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

MODULES_BY_EXTRA = {
    "telemetry": ("opentelemetry", "prometheus_client"),
    "top": ("textual",),
    "manager": ("starlette", "uvicorn", "websockets", "sqlalchemy", "alembic", "argon2", "apprise", "xlsxwriter"),
}
"""The top-level modules that each extra in pyproject.toml provides."""


@contextmanager
def requires_extra(extra: str) -> Iterator[None]:
    """Wrap an import, and raise ``Refused`` with the installation command if a library of ``extra`` is missing."""
    try:
        yield
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in MODULES_BY_EXTRA[extra]:
            raise
        command = f"{sys.executable} -m pip install 'hasys[{extra}]'"
        raise Refused(
            msg("cli.extra_not_installed", t"hasys {extra} needs libraries that are not installed; run: {command}")
        ) from None
