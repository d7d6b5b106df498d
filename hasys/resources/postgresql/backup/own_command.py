"""Keep the user's own ``archive_command`` from writing to the stanza of the database from which this one was copied.

``spec.backup`` overrides that command, so it easily survives unnoticed, and takes effect in a copy without the field.
"""

import re
from pathlib import Path

from hasys.resources.postgresql.configuration.local_files import take_snapshot
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.util.files import is_regular_file

_STANZA = re.compile(r"""(?:--stanza[ \t]+|stanza=)["']?([\w.-]+)""", re.IGNORECASE)
"""Matches pgBackRest's option, its environment variable, and the usual variable of a script."""
_PATH = re.compile(r"/[\w./+-]+")
_MAX_SCRIPT_BYTES = 1 << 16


def withhold_own_command(context: ReplicaContext) -> bool:
    """Return whether the command must not run, and note the stanza for the report. This blocks."""
    foreign = context.stanza_ownership.list_foreign_stanzas(context.get_spec().read_only_stanzas)
    # A command in a file that cannot be read may name any of these stanzas.
    if foreign and not (snapshot := take_snapshot(context.settings)).file_set.error:
        foreign &= find_stanzas(snapshot.values.get("archive_command", ""))
    context.backups.withheld_stanza = min(foreign, default="")
    return bool(context.backups.withheld_stanza)


def find_stanzas(command: str) -> set[str]:
    """Return the stanzas that a command names, also in the scripts that it calls by their paths."""
    scripts = map(_read_script, set(_PATH.findall(command)))
    return {*_STANZA.findall(command), *(name for script in scripts for name in _STANZA.findall(script))}


def _read_script(path: str) -> str:
    try:
        is_script = is_regular_file(Path(path)) and 0 < Path(path).stat().st_size <= _MAX_SCRIPT_BYTES
        return Path(path).read_text(errors="replace") if is_script else ""
    except OSError:
        return ""
