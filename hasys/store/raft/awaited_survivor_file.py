"""Persist the competing survivors because of which this member starts no further group.

Without the file, a store that restarts out of their reach would start the groups a second time.
"""

from pathlib import Path
from typing import NamedTuple

from hasys.config.state import records
from hasys.linux import procfs
from hasys.portable import host

FILE_NAME = "history.awaited"


class Wait(NamedTuple):
    """The awaited survivors, and the groups that ran on this side before it met them."""

    survivors: frozenset[str] = frozenset()
    groups: frozenset[str] = frozenset()


def identify_boot() -> str:
    """Return a word that changes with every boot of this machine, or start of this container."""
    return f"{host.boot_id()}-{procfs.started_at(1) or 0}"


def read(data_dir: Path, generation_id: int) -> tuple[Wait, bool]:
    """Return the wait of this member in this cluster generation, and whether it was saved since the last boot.

    Raises ``records.Damaged`` or ``OSError``.
    """
    first, _, second = (records.read(data_dir / FILE_NAME, bytes.decode) or "").partition("\n")
    (generation, *survivors), (boot, *groups) = first.split() or [""], second.split() or [""]
    if generation != f"{generation_id:x}":
        return Wait(), False
    return Wait(frozenset(survivors), frozenset(groups)), boot == identify_boot()


def write(data_dir: Path, generation_id: int, wait: Wait) -> None:
    """Save the wait. Raises ``OSError``.

    An earlier version waits only if there is one line, and then runs no group at all.
    """
    lines = [(f"{generation_id:x}", *sorted(wait.survivors))]
    lines += [(identify_boot(), *sorted(wait.groups))] if wait.groups else []
    records.write(data_dir / FILE_NAME, "".join(" ".join(words) + "\n" for words in lines).encode())
