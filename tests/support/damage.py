"""The four kinds of damage to a stored file, and the rows of the table in ``tests/integration/damage``."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, Flag, auto
from pathlib import Path

MAX_POSITIONS = 64
"""The number of places at which a file is flipped or cut. They are spread evenly, and include both ends."""


class Damage(Enum):
    """What a disk, a file system check, a backup program or an administrator does to a file."""

    FLIP = "a flipped bit"
    CUT = "a lost end"
    REMOVE = "a removal"
    OLDER = "an older version"


class Outcome(Flag):
    """The acceptable reactions to damage. A reader that acts on wrong content fails its own assertion instead."""

    UNAFFECTED = auto()
    """The result is the same as without the damage."""
    REPAIRED = auto()
    """The damage is reported, and the content comes again from another node or from its source."""
    REFUSED = auto()
    """Nothing is done with the content, and an error names the file and the way out."""


@dataclass(frozen=True)
class Specimen:
    """A file that the product's own code has written twice."""

    path: Path
    older: bytes | None
    """The content before the last write, or None if the file is written only once."""
    read: Callable[[], Outcome]
    """Runs the product's reader, asserts that it has not guessed, and returns what it did."""


@dataclass(frozen=True)
class StoredFile:
    """One row of the table."""

    name: str
    """The path below the directory that holds it, such as ``data/tokens``."""
    writers: tuple[str, ...]
    """The functions that write it, as ``guard/state_file.py:save``."""
    prepare: Callable[[Path], Specimen]
    """Writes the file, and whatever lies beside it, into an empty directory."""
    expected: Mapping[Damage, Outcome]
    """The permitted outcomes of each kind of damage."""


def damaged_contents(damage: Damage, content: bytes, older: bytes | None) -> Iterator[tuple[str, bytes | None]]:
    """Yield a description and the new content for each instance of the damage. None stands for no file."""
    if damage is Damage.REMOVE:
        yield "removed", None
    elif damage is Damage.OLDER:
        assert older != content, "the older version must differ"
        yield "older version", older
    else:
        for position in _positions(len(content)):
            if damage is Damage.CUT:
                yield f"cut to {position} bytes", content[:position]
            else:
                yield f"bit {position % 8} of byte {position}", flip_bit(content, position, position % 8)


def flip_bit(content: bytes, position: int, bit: int = 0) -> bytes:
    return content[:position] + bytes([content[position] ^ 1 << bit]) + content[position + 1 :]


def put(path: Path, content: bytes | None) -> None:
    """Give a file this content in place, so that it keeps its owner and mode, or remove it."""
    if content is None:
        path.unlink()
    else:
        path.write_bytes(content)


def _positions(size: int) -> list[int]:
    return sorted({number * (size - 1) // (MAX_POSITIONS - 1) for number in range(MAX_POSITIONS)}) if size else []
