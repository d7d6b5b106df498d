"""The settings that ``hasys config`` shows and changes, as text."""

from collections.abc import Collection
from dataclasses import dataclass
from difflib import get_close_matches

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


@dataclass(frozen=True, slots=True)
class Setting:
    """One value, in the form that ``hasys config set`` accepts. An absent value is ""."""

    key: str
    value: str
    is_default: bool = False


@dataclass(frozen=True, slots=True)
class SettingChange:
    key: str
    old: str
    new: str


def unknown_key(target: str, key: str, known: Collection[str]) -> Refused:
    """Return the error for a mistyped key. It also finds a key that was given without its section."""
    spellings = {name.rpartition(".")[2].lower(): name for name in known} | {name.lower(): name for name in known}
    matches = get_close_matches(key[:64].lower(), spellings, n=1, cutoff=0.7)
    return Refused(
        msg("config.unknown_key", "{target} has no setting {key!r}", target=target, key=key[:64])
        + (
            msg("manifest.suggestion", "; did you mean {name!r}?", name=spellings[matches[0]])
            if matches
            else msg("config.list_keys", t"; see 'hasys config show {target}'")
        )
    )
