"""Find and read the files that the ``include`` lines of a ``keepalived.conf`` name."""

import glob
import os
import re
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from hasys.features.migration.importing.result import MAX_INPUT_CHARS
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode

MAX_FILES = 500
"""The limit on the number of included files."""
MAX_TOTAL_BYTES = 4 * MAX_INPUT_CHARS
_LINES_PER_FILE = MAX_TOTAL_BYTES + 1
_BRACES = re.compile(r"\{([^{}]*)\}")


class IncludedLine(int):
    """The number of a line in an included file. It is unique among all files, and prints with the name of its file."""

    _label: str

    def __new__(cls, file: ConfigFile, line: int) -> IncludedLine:
        number = super().__new__(cls, file.index * _LINES_PER_FILE + line)
        number._label = f"{line} ({file.path})"
        return number

    def __str__(self) -> str:
        return self._label

    def __format__(self, format_spec: str) -> str:
        return self._label


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """An included file. ``index`` counts from 1."""

    path: Path
    index: int
    text: str


class IncludeReader:
    """Reads each included file once, so that all hosts number its lines alike."""

    def __init__(self, main_file: Path) -> None:
        self.main_file = main_file.absolute()
        self.files: dict[Path, ConfigFile] = {}
        self._remaining_bytes = MAX_TOTAL_BYTES

    def find(self, pattern: str, including_file: Path) -> list[Path]:
        """Return the regular files that match, in the order of glob(3). Raise ``Refused`` if there are too many."""
        directory = glob.escape(str(including_file.parent))
        paths: list[Path] = []
        for alternative in _expand_braces(pattern) if "\0" not in pattern else ():
            matches = sorted(islice(glob.iglob(os.path.join(directory, alternative)), MAX_FILES + 1))
            paths += [Path(os.path.normpath(match)) for match in matches if os.path.isfile(match)]
            if len(matches) > MAX_FILES or len(paths) > MAX_FILES:
                raise too_many_includes()
        return paths

    def read(self, path: Path) -> ConfigFile:
        """Return a file. Raise ``Refused`` if it cannot be read, because its instances would then be missing."""
        if path not in self.files:
            try:
                with path.open("rb") as file:
                    data = file.read(self._remaining_bytes + 1)
            except OSError as error:
                raise Refused(f"{path}: {error.strerror}") from None
            self._remaining_bytes -= len(data)
            if self._remaining_bytes < 0 or len(self.files) >= MAX_FILES:
                raise too_many_includes()
            self.files[path] = ConfigFile(path, len(self.files) + 1, decode(str(path), data))
        return self.files[path]


def too_many_includes() -> Refused:
    return Refused(
        msg(
            "keepalived.too_many_includes",
            "the configuration includes more than {count} files or {size} KiB; import its parts separately",
            count=MAX_FILES,
            size=MAX_TOTAL_BYTES >> 10,
        )
    )


def _expand_braces(pattern: str) -> list[str]:
    """Return the alternatives of a pattern such as ``{a,b}.conf``, each once."""
    pending = [pattern]
    expanded: list[str] = []
    for _ in range(MAX_FILES):
        if not pending:
            return list(dict.fromkeys(expanded))
        text = pending.pop()
        if match := _BRACES.search(text):
            pending += [text[: match.start()] + part + text[match.end() :] for part in reversed(match[1].split(","))]
        else:
            expanded.append(text)
    raise too_many_includes()
