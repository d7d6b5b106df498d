"""What stands on the disk of a copy: its control data, its history of lines, and a note of hasys beside it.

All of it may block: it is called in threads.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path

from hasys.files import sync_names
from hasys.postgresql.cluster import Cluster
from hasys.postgresql.ownfiles import write, write_copy
from hasys.resources.port import Permanent

UNUSED = "not used here"
"""The reason in a history file that only takes a number."""
FIRST_USER_OID = 16384
"""Every object that is created after ``initdb`` has at least this OID."""
_HISTORY = re.compile(r"([0-9A-F]{8})\.history")


def position(text: str) -> int:
    """``0/3000060`` in bytes."""
    high, _, low = text.partition("/")
    return int(high, 16) << 32 | int(low, 16)


def said(position: int) -> str:
    """As PostgreSQL writes it."""
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


@dataclass(frozen=True, slots=True)
class Control:
    """What ``pg_controldata`` says."""

    system: str
    state: str
    line: int
    checkpoint: int
    """Where the last one begins."""
    reached: int
    """A standby must replay so far before it can be read, so it has been there; 0: it is no standby."""
    reached_line: int

    @property
    def was_open(self) -> bool:
        """It was a primary when it ran last."""
        return self.state in ("in production", "shut down", "shutting down", "in crash recovery")

    @property
    def in_order(self) -> bool:
        """It was stopped as a primary and wrote everything."""
        return self.state == "shut down"


def facts(cluster: Cluster) -> dict[str, str]:
    """All that ``pg_controldata`` says; nothing if there are no data, or they cannot be read."""
    asked = subprocess.run(
        [cluster.program("pg_controldata"), "-D", cluster.data],
        capture_output=True,
        text=True,
        timeout=30,
        env={"LC_ALL": "C", "PATH": "/usr/bin:/bin"},
    )
    return {key: value.strip() for key, _, value in (line.partition(":") for line in asked.stdout.splitlines())}


def control(cluster: Cluster) -> Control | None:
    """None: there are no data, or they cannot be read."""
    found = facts(cluster)
    try:
        return Control(
            system=found["Database system identifier"],
            state=found["Database cluster state"],
            line=int(found["Latest checkpoint's TimeLineID"]),
            checkpoint=position(found["Latest checkpoint location"]),
            reached=position(found["Minimum recovery ending location"]),
            reached_line=int(found["Min recovery ending loc's timeline"]),
        )
    except (KeyError, ValueError):
        return None


class Note(StrEnum):
    """What a copy is when it is not simply a standby."""

    NONE = ""
    COPYING = "copying"
    REWINDING = "rewinding"
    """Half-made, both: it is never started, only copied anew."""
    PRIMARY = "primary"
    """It was opened by hasys, and may hold commits that nobody else has."""


@dataclass(frozen=True, slots=True)
class Remark:
    """The note beside the data; it survives a power cut, and goes when the copy streams."""

    note: Note = Note.NONE
    line: int = 0
    """Of a primary: that it was opened on."""
    spaces: tuple[str, ...] = ()
    """Of one that is being copied: directories of tablespaces that are its own, though nothing else may say so."""
    wal: str = ""
    """During a clone, the WAL directory if it lies outside the data directory. The link to it is removed meanwhile."""
    preserved: str = ""
    """Identifies the state of the data that is already in the quarantine."""


def remark(cluster: Cluster) -> Remark:
    """Raises ``Permanent`` for a note that cannot be read: what it forbids is not known."""
    file = _file(cluster)
    try:
        found = json.loads(file.read_bytes())
        spaces, wal, preserved = tuple(found.get("spaces", ())), found.get("wal", ""), found.get("preserved", "")
        return Remark(Note(found["note"]), int(found["line"]), spaces, str(wal), str(preserved))
    except FileNotFoundError:
        return Remark()
    except (OSError, ValueError, KeyError, TypeError) as e:
        raise Permanent(f"{file} cannot be read ({e}): remove it to have this copy made anew") from None


def mark(cluster: Cluster, note: Note, line: int = 0, spaces: Iterable[str] = ()) -> None:
    """On disk when it returns."""
    write_remark(cluster, Remark(note, line, tuple(spaces)))


def write_remark(cluster: Cluster, content: Remark) -> None:
    """Replace the note durably. An empty note has no file."""
    if content == Remark():
        _file(cluster).unlink(missing_ok=True)
        sync_names(_file(cluster).parent)
    else:
        write(_file(cluster), json.dumps(asdict(content)) + "\n", cluster.user)


def _file(cluster: Cluster) -> Path:
    return cluster.data.with_name(f"{cluster.data.name}.hasys")


def stay_standby(cluster: Cluster) -> None:
    """Whoever starts this directory next gets a standby."""
    write(cluster.data / "standby.signal", "", cluster.user)


def may_open(cluster: Cluster) -> None:
    """``pg_rewind`` recovers it alone, which a standby cannot."""
    for name in ("standby.signal", "recovery.signal"):
        (cluster.data / name).unlink(missing_ok=True)


def drop_slots(cluster: Cluster) -> None:
    """A former primary follows without them, as after a rewind: who uses them is with the new one."""
    for slot in (cluster.data / "pg_replslot").iterdir():
        shutil.rmtree(slot)


def lines(cluster: Cluster) -> dict[int, Path]:
    """The history files that are here."""
    found = (_HISTORY.fullmatch(name) for name in os.listdir(cluster.data / "pg_wal"))
    return {int(match[1], 16): cluster.data / "pg_wal" / match[0] for match in found if match}


def forks(history: str) -> dict[int, int]:
    """A history file: each earlier line and where it was left."""
    rows = (line.split("\t") for line in history.splitlines() if line.strip() and not line.startswith("#"))
    return {int(row[0]): position(row[1]) for row in rows if len(row) > 1}


def take_numbers(cluster: Cluster, after: int, below: int) -> None:
    """PostgreSQL gives a new line the first number that has no history: see that this is ``below``."""
    known = lines(cluster)
    for number in range(after + 1, below):
        if number not in known:
            write(cluster.data / "pg_wal" / f"{number:08X}.history", f"1\t0/0\t{UNUSED}\n", cluster.user)


def forget_unused(cluster: Cluster) -> None:
    """A standby takes the newest history that it has: that must not be one which only takes a number."""
    for _, file in sorted(lines(cluster).items(), reverse=True):
        if UNUSED not in file.read_text("utf-8", "replace"):
            break
        file.unlink()


def keep_left(cluster: Cluster) -> None:
    """PostgreSQL with an archive renames the file in which a line was left. A standby that was away for two changes of
    lines in one file still asks for it: let it have a copy. The archive, which takes the renamed one, does not get it.
    """
    for partial in (cluster.data / "pg_wal").glob("*.partial"):
        whole = partial.with_suffix("")
        if not whole.exists():
            write(partial.with_name("archive_status") / f"{whole.name}.done", "", cluster.user)
            write_copy(partial, whole, cluster.user)
