"""Read the secret parameters of a resource, and keep them out of messages."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.secret_patterns import is_secret_name
from hasys.model.text_file_decoding import decode
from hasys.ocf.metadata import AgentError
from hasys.util.files import check_private, read_regular

MASK = "***"
_MAX_FILE_BYTES = 64 * 1024
_ASSIGNMENT = re.compile(r"([A-Za-z_][A-Za-z0-9_]*)=([^\0]*)")


def read_secret_file(path: str) -> dict[str, str]:
    """Return the ``name=value`` lines of a private file, or nothing if ``path`` is empty.

    The call blocks. Raise :class:`AgentError`, whose message quotes nothing from the file.
    """
    if not path:
        return {}
    try:
        check_private(Path(path))
        lines = decode(path, read_regular(Path(path))[:_MAX_FILE_BYTES]).split("\n")
    except OSError as error:
        raise AgentError(
            msg("ocf.secret_file_unreadable", "cannot read secretFile {path}: {cause}", path=path, cause=error.strerror)
        ) from None
    except Refused as error:
        raise AgentError(error.args[0]) from None
    secrets = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if match := _ASSIGNMENT.fullmatch(line):
            secrets[match[1]] = match[2]
        elif line and not line.startswith("#"):
            raise AgentError(
                msg("ocf.invalid_secret_line", "{path}:{line}: expected name=value", path=path, line=number)
            )
    return secrets


def secret_values(parameters: Mapping[str, str], secrets: Mapping[str, str]) -> list[str]:
    """Return the values to redact: those from the secret file, and those of parameters with a secret's name."""
    return [*secrets.values(), *(value for name, value in parameters.items() if is_secret_name(name))]


def redact(text: str, values: Iterable[str]) -> str:
    """Mask the values in the text. Do this before cutting or escaping the text, after which they would not match."""
    # The longest value comes first, because one secret may contain another.
    for value in sorted(filter(None, values), key=len, reverse=True):
        text = text.replace(value, MASK)
    return text
