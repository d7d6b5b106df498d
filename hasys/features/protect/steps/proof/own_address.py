"""Find the lines of an application's configuration that name an address of this node."""

import os
import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from hasys.util.files import read_or_empty

MAX_ENTRIES = 5000
"""The number of names that are read below one path. The search is breadth-first, because settings lie near the top."""
MAX_FILE_BYTES = 256 * 1024
_CONFIG_NAME = re.compile(
    r"\.(cnf|conf|cfg|ini|properties|ya?ml|toml|env)$|"
    r"(config|settings|local|context)[^/]{0,255}\.(php|py|rb|xml|json|js)$",
    re.IGNORECASE,
)
_OTHER_DIRECTORY = re.compile(r"\..*|node_modules|vendor|site-packages|logs?|cache")
_HARMLESS_LINE = re.compile(
    r"\s*(#|;|//|--|<!--|/?\*|(allow|deny|require|mynetworks|host(no)?(ssl)?\s+\S+\s+\S+\s+\S+/\d+)\b)", re.IGNORECASE
)
"""A comment or an access rule."""


def find_address_mentions(paths: Iterable[str], addresses: Collection[str]) -> dict[str, list[str]]:
    """Return the locations, as ``FILE:LINE``, of each address that the files in or below the paths mention."""
    found: dict[str, list[str]] = {}
    pattern = re.compile(rf"(?<![\w.])({'|'.join(map(re.escape, addresses))})(?!\.?\w)")
    for path in paths if addresses else ():
        for file in list_config_files(Path(path)):
            content = read_or_empty(file, MAX_FILE_BYTES)
            lines = [] if b"\0" in content else content.decode(errors="replace").split("\n")
            for number, line in enumerate(lines, 1):
                if (match := pattern.search(line)) and not _HARMLESS_LINE.match(line):
                    found.setdefault(match[1], []).append(f"{file}:{number}")
    return found


def list_config_files(top: Path) -> Iterator[Path]:
    if os.path.isfile(top):
        yield top
    directories, remaining = [top], MAX_ENTRIES
    for directory in directories:
        with suppress(OSError), os.scandir(directory) as listing:
            for entry in sorted(islice(listing, min(remaining, MAX_ENTRIES // 10)), key=lambda item: item.name):
                remaining -= 1
                if entry.is_dir(follow_symlinks=False) and not _OTHER_DIRECTORY.fullmatch(entry.name):
                    directories.append(Path(entry))
                elif entry.is_file(follow_symlinks=False) and (
                    top.is_relative_to("/etc") or _CONFIG_NAME.search(entry.name)
                ):
                    yield Path(entry)
        if not remaining:
            return
