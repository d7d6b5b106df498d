"""Check that each Firebird database has ``ForcedWrites`` on. Its header shows that, without a login."""

import os
import shlex
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from hasys.features.protect.steps.proof.setting_changes import Risk, risk_of_setting
from hasys.model.coded_messages import msg
from hasys.util.files import open_regular

PROGRAMS = frozenset(("firebird", "fbserver", "fb_smp_server"))
DEFAULT_DIRECTORY = "/var/lib/firebird"
MAX_SCANNED_FILES = 20_000
_HEADER = struct.Struct("=B17xH22xH")
"""The page type, the version of the on-disk structure, and the flags."""
_HEADER_PAGE, _FORCED_WRITES = 1, 0x2
_VERSIONS = range(0x8000 + 11, 0x8000 + 14)
"""Those of Firebird 2 to 5."""


def check_firebird(unit: str, open_files: Iterable[str], directories: Iterable[str]) -> Iterator[Risk]:
    """The server opens a database only while it has a client, so the directories are searched too."""
    files = set(open_files)
    for top in directories:
        found = (os.path.join(parent, name) for parent, _, names in os.walk(top) for name in names)
        files.update(path for path in islice(found, MAX_SCANNED_FILES) if path.lower().endswith((".fdb", ".gdb")))
    for path in filter(_lacks_forced_writes, sorted(files)):
        command = shlex.join(["gfix", "-user", "SYSDBA", "-write", "sync", path])
        yield risk_of_setting(unit, "ForcedWrites", msg("risk.run", t"run:\n  {command}"), None)


def _lacks_forced_writes(path: str) -> bool:
    with suppress(OSError, struct.error), open_regular(Path(path)) as file:
        page_type, version, flags = _HEADER.unpack(file.read(_HEADER.size))
        return page_type == _HEADER_PAGE and version in _VERSIONS and not flags & _FORCED_WRITES
    return False
