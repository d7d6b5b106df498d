"""Look for signs that a running service acknowledges changes before it writes them. No check knows a product's name."""

import json
import os
import re
import stat
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path

from hasys.features.protect.steps.proof.own_address import MAX_ENTRIES, MAX_FILE_BYTES, list_config_files
from hasys.features.protect.steps.services.path_selection import is_within
from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.util import commands
from hasys.util.files import open_without_blocking, read_or_empty

MAX_PROGRAM_BYTES = 128 << 20
_MIN_CACHE_BYTES = 16 << 20
"""Workers that only coordinate with each other share far less."""
_ANONYMOUS_SHARED = re.compile(r"^(\w+)-(\w+) rw-s \S+ \S+ \d+ +/(?:dev/zero|SYSV\w+) \(deleted\)$", re.MULTILINE)
_JOURNAL_TIMEOUT_SECONDS = 10.0
_CLOCK_TICK_SECONDS = 0.02
"""The kernel stamps files with a clock that lags by up to one tick."""
_INTERVAL_SETTING = re.compile(rb"[a-z_]{0,20}(?:save|flush|snapshot|persist)[a-z_]{0,12}")
_NOT_DATA = (".pid", ".lock", ".jar", ".war", ".so")
_DISK_LOG_MAGIC = b"\1\2\3\4"
"""The start of a log of Erlang's disk_log, which buffers writes for two seconds. See disk_log_1.erl in Erlang/OTP."""


@dataclass(slots=True)
class OpenData:
    """The files in the data directories that a service holds open."""

    written: set[str] = field(default_factory=set)
    """The files that could be its journal."""
    read: set[str] = field(default_factory=set)
    has_lock: bool = False


def read_open_data(pids: Collection[int], mapped: Collection[str], directories: Collection[str]) -> OpenData:
    """``mapped`` are further files that the processes write, such as those in shared memory."""
    found, locks = OpenData(), set[str]()
    for pid in pids:
        for link in Path(f"/proc/{pid}/fd").glob("*"):
            with suppress(OSError):
                if is_within(path := os.readlink(link), directories) and stat.S_ISREG((info := link.stat()).st_mode):
                    is_locked = "\nlock:" in procfs.read_value(f"/proc/{pid}/fdinfo/{link.name}")
                    if is_locked and not info.st_size:
                        locks.add(path)
                    elif not path.endswith(_NOT_DATA):
                        (found.written if link.lstat().st_mode & stat.S_IWUSR else found.read).add(path)
    found.written.update(path for path in mapped if is_within(path, directories) and not path.endswith(_NOT_DATA))
    found.written -= locks
    found.has_lock = bool(locks)
    return found


def find_late_saving(
    unit: str, data: OpenData, programs: Collection[str], directories: Sequence[str], settings: Sequence[str]
) -> str:
    """Return what shows that the unit saves late, or "". ``settings`` are the paths of its configuration."""
    if log := next(filter(_is_buffered_log, sorted(data.written)), ""):
        return msg("risk.buffered_log", "it writes its transaction log {path} up to 2 s late", path=log)
    if data.written or not directories:
        return ""
    if names := sorted({name for program in programs for name in _list_interval_settings(program)}):
        if _saves_at_once(names, settings):
            return ""
        return msg(
            "risk.saves_periodically", "it has no journal open, and its program has the setting {names}",
            names=", ".join(names),
        )  # fmt: skip
    if data.has_lock and data.read:
        return msg(
            "risk.no_journal", "it has its data files open only for reading, such as {path}, and no journal",
            path=min(data.read),
        )  # fmt: skip
    if (stop := read_last_stop(unit)) and (path := find_saved_at_stop(directories, *stop)):
        return msg("risk.saves_at_stop", t"it saved {path} when it last stopped, and has saved nothing since")
    return ""


def find_shared_cache(pids: Collection[int]) -> str:
    """Return the sign that workers keep their state in shared memory, from which one of them writes it later, or ""."""
    maps = (procfs.read_value(f"/proc/{pid}/maps") for pid in pids)
    sizes = (sum(int(end, 16) - int(start, 16) for start, end in _ANONYMOUS_SHARED.findall(text)) for text in maps)
    if (size := max(sizes, default=0)) < _MIN_CACHE_BYTES:
        return ""
    return msg(
        "risk.shared_cache", "it has {size} MiB of shared memory in front of its database, and no journal",
        size=size >> 20,
    )  # fmt: skip


def _is_buffered_log(path: str) -> bool:
    if os.path.basename(path) == "LATEST.LOG":  # The transaction log of Mnesia.
        with suppress(OSError), open(path, "rb", opener=open_without_blocking) as file:
            return file.read(len(_DISK_LOG_MAGIC)) == _DISK_LOG_MAGIC
    return False


def _list_interval_settings(program: str) -> list[str]:
    """Return the names of the settings for periodic saving, which are C strings in the program."""
    *parts, _ = read_or_empty(Path(program), MAX_PROGRAM_BYTES).split(b"_interval\0")
    stems = (part[-64:].rpartition(b"\0")[2] for part in parts)
    return [f"{stem.decode()}_interval" for stem in stems if _INTERVAL_SETTING.fullmatch(stem)]


def _saves_at_once(names: Collection[str], paths: Sequence[str]) -> bool:
    """Return whether the administrator has chosen the shortest interval. The value 0 usually turns saving off."""
    files = (file for path in paths for file in list_config_files(Path(path)))
    lines = (line for file in files for line in read_or_empty(file, MAX_FILE_BYTES).decode("latin-1").splitlines())
    rows = (line.replace("=", " ").replace(":", " ").split() for line in lines)
    pairs = {(row[0], row[1]) for row in rows if len(row) > 1}
    return {value for name, value in pairs if name in names} == {"1"} and ("persistence", "false") not in pairs


def read_last_stop(unit: str) -> tuple[float, float] | None:
    """Return when the last stop of a unit began and ended, if the journal has both."""
    output = commands.output_or_empty(
        ["journalctl", "--lines=2", "--output=json", "_PID=1", f"UNIT={unit}", "JOB_TYPE=stop"],
        timeout=_JOURNAL_TIMEOUT_SECONDS,
    )
    with suppress(ValueError, KeyError):
        first, last = map(json.loads, output.splitlines())
        if "JOB_RESULT" not in first and "JOB_RESULT" in last:
            return int(first["_SOURCE_REALTIME_TIMESTAMP"]) / 1e6, int(last["_SOURCE_REALTIME_TIMESTAMP"]) / 1e6
    return None


def find_saved_at_stop(directories: Sequence[str], began: float, ended: float) -> str:
    """Return the newest data file if it was written during the stop. A tree that is too large shows nothing."""
    files = list(islice(_list_data_files(directories), MAX_ENTRIES))
    modified, path = max(files, default=(0.0, ""))
    return path if len(files) < MAX_ENTRIES and began - _CLOCK_TICK_SECONDS <= modified <= ended else ""


def _list_data_files(directories: Sequence[str]) -> Iterator[tuple[float, str]]:
    for parent, children, names in (entry for directory in directories for entry in os.walk(directory)):
        children[:] = [name for name in children if name != ".hasys"]
        for path in (os.path.join(parent, name) for name in names if not name.endswith((*_NOT_DATA, ".log"))):
            with suppress(OSError):
                if stat.S_ISREG((info := os.lstat(path)).st_mode) and info.st_size:
                    yield info.st_mtime, path
