"""The work that an interrupted preparation has begun, and that the state of the machine does not reveal."""

from dataclasses import dataclass
from pathlib import Path

from hasys.config.state import records
from hasys.util import dataclass_json


@dataclass(frozen=True, slots=True)
class Move:
    """The change of an account's ID to one that is free."""

    kind: str
    name: str
    old: int
    new: int


@dataclass(frozen=True, slots=True)
class Unfinished:
    """The content of the journal."""

    moves: tuple[Move, ...] = ()
    """The moves whose files may still have the old ID."""
    stopped_units: tuple[str, ...] = ()
    new_packages: tuple[str, ...] = ()
    """The packages whose units may still be enabled, and whose configuration is still the default."""
    new_users: tuple[str, ...] = ()
    """The users who may still lack their password."""
    is_begun: bool = False


class Journal:
    """A file that is written before the work that it describes."""

    def __init__(self, file: Path) -> None:
        self._file = file
        try:
            self.state = records.read(file, dataclass_json.parser(Unfinished)) or Unfinished()
        except records.Damaged as error:
            raise records.refusal(file, error) from None

    def save(self, state: Unfinished) -> None:
        records.write(self._file, dataclass_json.encode(state))
        self.state = state
