"""The four kinds of damage to a stored file, and the rows of the table in ``tests/integration/damage``."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, Flag, auto
from functools import partial
from pathlib import Path

from hasys.config.state import damage_notices, records
from hasys.model.errors import HasysError

MAX_POSITIONS = 16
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
    DROPPED = auto()
    """The removal is reported, and the reader continues without the file, which an administrator may remove."""
    REFUSED = auto()
    """Nothing is done with the content, and an error names the file and the way out."""
    REJECTED = auto()
    """The file still parses, but the other party verifies it at each use, and reports that it is wrong."""
    REDONE = auto()
    """The file only saved work. It is discarded, and the work is done again."""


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


def record_files(
    name: str,
    writers: tuple[str, ...],
    write: Callable[[Path, int], object],
    load: Callable[[Path], object],
    removal: Outcome = Outcome.REPAIRED,
) -> list[StoredFile]:
    """Return the rows of a record (:mod:`hasys.config.state.records`) and of its copy.

    ``name`` is a pattern for its path. ``write`` stores version 1 or 2 below a directory, and ``load`` reads it there.
    """

    def prepare(root: Path, *, is_copy: bool) -> Specimen:
        (root / name).parent.mkdir(mode=0o700, parents=True)
        absent = load(root)
        write(root, 1)
        (path,) = root.glob(name)
        older = path.read_bytes()
        write(root, 2)
        written = load(root)
        assert written != absent

        def read() -> Outcome:
            try:
                value = load(root)
            except HasysError as error:
                value = error
            notices = damage_notices.find([path.parent])
            if isinstance(value, HasysError):
                assert all(part in str(value) for part in (str(path), "remove")), "it names the file and the way out"
                assert notices
                return Outcome.REFUSED
            if [notice.consequence for notice in notices] == [damage_notices.Consequence.REMOVED]:
                assert value == absent
                return Outcome.DROPPED
            assert value == written
            if notices:
                assert path.read_bytes() == records.copy_path(path).read_bytes()
            return Outcome.REPAIRED if notices else Outcome.UNAFFECTED

        return Specimen(records.copy_path(path) if is_copy else path, older, read)

    # A file that has lost exactly its seal is complete. A crash can leave the copy missing or behind.
    of_file = {Damage.CUT: Outcome.REPAIRED | Outcome.UNAFFECTED, Damage.REMOVE: removal}
    of_copy = dict.fromkeys((Damage.REMOVE, Damage.OLDER), Outcome.UNAFFECTED)
    repaired = dict.fromkeys(Damage, Outcome.REPAIRED)
    return [
        StoredFile(name, writers, partial(prepare, is_copy=False), repaired | of_file),
        StoredFile(f"{name} (copy)", writers, partial(prepare, is_copy=True), repaired | of_copy),
    ]


def outcomes(default: Outcome, **others: Outcome) -> dict[Damage, Outcome]:
    """Return the outcomes of a row. Each keyword is the name of a kind of damage in lower case."""
    return {damage: others.get(damage.name.lower(), default) for damage in Damage}


def is_refused(read: Callable[[], object], path: Path) -> bool:
    """Return whether the reader raises an error, which must then name the file."""
    try:
        read()
    except HasysError as error:
        text = str(error)
    else:
        return False
    assert path.name in text
    return True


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
