"""Look up users, groups and hosts without calling the C library's name service in this process.

Such a call waits for LDAP or DNS without a limit, and ``os.getgrouplist`` even keeps the interpreter lock. An entry of
a local file that nsswitch.conf names first is therefore read from that file, and getent(1) is asked for everything
else. While the user database is silent, its previous answers remain in use.
"""

import asyncio
import errno
import grp
import ipaddress
import logging
import os
import pwd
import re
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import cache, lru_cache
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import async_commands, commands
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty, signature

log = logging.getLogger(__name__)

ETC = Path("/etc")
TIMEOUT_SECONDS = 5.0
"""How long a caller waits for an answer that the user database has never given."""
SHORT_TIMEOUT_SECONDS = 1.0
"""The wait if there is a previous answer, if the user database is already silent, or on an event loop."""
QUERY_SECONDS = 60.0
"""How long getent may run. A slow answer still serves the next caller."""
MAX_QUERIES = 8
"""The number of getent processes that may wait for a silent user database at a time."""
FRESH_SECONDS = 2.0
"""How long an entry is reused without a new query, unless a local file changes."""
_LOCAL_FRESH_SECONDS = 60.0
"""The same for a user's groups without remote sources, which spares each run of a monitor's script a process."""
_NOT_FOUND = 2

User = pwd.struct_passwd


class NoAnswer(Refused, OSError):
    """The user database has not answered in time. Like a failed system call, this is an ``OSError``."""

    def __init__(self, name: object) -> None:
        super().__init__(
            message := msg(
                "name_service.no_answer",
                t"the user database did not answer a query for {name}; check the services in /etc/nsswitch.conf",
            )
        )
        self.errno, self.strerror = errno.ETIMEDOUT, message
        self._name = name

    def __reduce__(self) -> tuple[type[NoAnswer], tuple[object]]:
        return NoAnswer, (self._name,)

    def __str__(self) -> str:
        return str(self.args[0])


class _UserDatabase:
    """Runs at most one getent for each question, and remembers the answers."""

    def __init__(self) -> None:
        self.is_silent = False
        """Whether a caller has waited in vain, and no answer has arrived since."""
        self._lock = threading.Lock()
        self._answers: dict[tuple[str, ...], str] = {}
        self._origins: dict[tuple[str, ...], tuple[object, float]] = {}
        """For each answer, the version of the local files and the time at which its query began."""
        self._queries: dict[tuple[str, ...], tuple[threading.Event, float]] = {}

    def ask(self, *question: str, is_local: bool = False) -> str | None:
        """Return the output of getent, which is empty if there is no entry, or None if there has been no answer."""
        version, asked_at = self._origins.get(question, (None, 0.0))
        is_recent = time.monotonic() - asked_at < (_LOCAL_FRESH_SECONDS if is_local else FRESH_SECONDS)
        if is_recent and version == _read_local_version() and (answer := self._answers.get(question)):
            return answer
        with self._lock:
            if question not in self._queries and not (self.is_silent and len(self._queries) >= MAX_QUERIES):
                self._queries[question] = threading.Event(), time.monotonic()
                threading.Thread(target=self._query, args=question, name="getent", daemon=True).start()
            query = self._queries.get(question)
            is_known = question in self._answers
        if _is_event_loop():
            patience = 0.0 if is_known else SHORT_TIMEOUT_SECONDS
        elif is_known:
            patience = 0.0 if self.is_silent else SHORT_TIMEOUT_SECONDS
        else:
            patience = SHORT_TIMEOUT_SECONDS if self.is_silent else TIMEOUT_SECONDS
        if query and patience and not query[0].wait(query[1] + patience - time.monotonic()) and not self.is_silent:
            self.is_silent = True
            log.warning("%s", NoAnswer(question[-1]))
        return self._answers.get(question)

    def _query(self, *question: str) -> None:
        try:
            origin = _read_local_version(), time.monotonic()
            result = commands.run(
                ("getent", "--", *question), timeout=QUERY_SECONDS, check=False, max_output_bytes=MAX_TEXT_BYTES
            )
            self._answers[question] = "" if result.status == _NOT_FOUND else result.check().exact_stdout
            self._origins[question], self.is_silent = origin, False
        except (OSError, ValueError) as error:
            log.warning("cannot query the user database: %s", error)
        finally:
            with self._lock:
                self._queries.pop(question)[0].set()


_database = _UserDatabase()


def find_user(key: str | int) -> User:
    """Return the user with this name or ID. Raise ``KeyError`` or :class:`NoAnswer`."""
    name, password, uid, gid, *rest = _find_entry("passwd", key)
    return User((name, password, int(uid), int(gid), *rest))


def find_group(key: str | int) -> grp.struct_group:
    """Return the group with this name or ID. Raise ``KeyError`` or :class:`NoAnswer`."""
    name, password, gid, members = _find_entry("group", key)
    return grp.struct_group((name, password, int(gid), members.split(",") if members else []))


def find_owner(path: Path) -> str:
    """Return the name of a file's owner. Raise ``KeyError`` or ``OSError``."""
    return find_user(path.stat().st_uid).pw_name


def set_owner(path: Path | str, user: str) -> None:
    """Give a file to a user, and keep its group. Raise ``KeyError`` or ``OSError``."""
    os.chown(path, find_user(user).pw_uid, -1)


def list_user_names() -> list[str]:
    """Return the names of all users, or of the local ones if the user database does not answer."""
    rows = _parse_entries("passwd", _database.ask("passwd") or "") or _read_entries("passwd")
    return sorted({row[0] for row in rows})


def list_groups(user: User) -> tuple[int, ...]:
    """Return the IDs of a user's groups, beginning with the primary one.

    If the user database has never answered, only /etc/group counts for a local user, as it does for the C library when
    a source fails. For any other user, whose access usually depends on remote groups, raise :class:`NoAnswer`.
    """
    local = [int(row[2]) for row in _read_entries("group") if user.pw_name in row[3].split(",")]
    is_local = set(_list_sources("group")) <= {"files", "systemd"}
    answer = _database.ask("initgroups", user.pw_name, is_local=is_local)
    if answer is None and not is_local and not _select(_read_entries("passwd"), user.pw_name):
        raise NoAnswer(user.pw_name)
    others = [int(word) for word in (answer or "").removeprefix(user.pw_name).split() if word.isdecimal()]
    return tuple(
        dict.fromkeys((user.pw_gid, *others, *(local if is_local or not answer or _database.is_silent else ())))
    )


def setpriv_arguments(uid: int, gid: int, groups: Sequence[int]) -> list[str]:
    """Return the options of setpriv(1) that switch to a user.

    setpriv first tries each number as a name, which only a remote source can deny. While that is silent, the local
    names are passed instead.
    """

    def spell(database: str, number: int) -> str:
        row = _find_local_entry(database, number) if _database.is_silent else None
        return row[0] if row and row == _find_local_entry(database, row[0]) else str(number)

    has_names = _database.is_silent and not _is_event_loop() and _setpriv_accepts_group_names()
    listed = ",".join(spell("group", number) if has_names else str(number) for number in groups)
    membership = f"--groups={listed}" if groups else "--clear-groups"
    return [f"--reuid={spell('passwd', uid)}", f"--regid={spell('group', gid)}", membership]


async def resolve_host(host: str, timeout: float) -> list[str]:
    """Return the addresses of a host, or none if the lookup has failed. Raise ``CommandError``, also for a timeout."""
    if addresses := _find_local_addresses(host):
        return addresses
    result = await async_commands.run(
        ("getent", "--", "ahosts", host), timeout=timeout, check=False, wait_after_kill=False
    )
    return _parse_addresses(result.stdout)


def find_addresses(host: str) -> list[str]:
    """Return the addresses of a host, or none if the lookup has failed or timed out. The call blocks."""
    return _find_local_addresses(host) or _parse_addresses(
        commands.output_or_empty(("getent", "--", "ahosts", host), timeout=QUERY_SECONDS)
    )


def _find_local_addresses(host: str) -> list[str]:
    with suppress(ValueError):
        return [str(ipaddress.ip_address(host))]
    return list(_parse_hosts(_read("hosts")).get(host.lower(), ())) if _is_local_first("hosts") else []


def _parse_addresses(output: str) -> list[str]:
    return list(dict.fromkeys(line.split()[0] for line in output.splitlines() if line.strip()))


def _find_entry(database: str, key: str | int) -> list[str]:
    if row := _find_local_entry(database, key):
        return row
    answer = _database.ask(database, str(key))
    # getent takes a name of digits for an ID, and truncates a large ID. A directory may correct the spelling of a name.
    rows = _read_entries(database) if answer is None else _parse_entries(database, answer)
    is_exact = answer is None or isinstance(key, int) or key.isdecimal()
    if row := _select(rows, key) if is_exact else next(iter(rows), None):
        return row
    raise NoAnswer(key) if answer is None else KeyError(f"{database}: {key!r} not found")


def _find_local_entry(database: str, key: str | int) -> list[str] | None:
    return _select(_read_entries(database), key) if _is_local_first(database) else None


def _select(rows: Sequence[list[str]], key: str | int) -> list[str] | None:
    return next((row for row in rows if (int(row[2]) if isinstance(key, int) else row[0]) == key), None)


def _is_local_first(database: str) -> bool:
    return _list_sources(database)[0] in ("files", "compat")


def _list_sources(database: str) -> list[str]:
    line = re.search(rf"(?m)^[ \t]*{database}[ \t]*:([^#\n]*)", _read("nsswitch.conf"))
    return [word for word in (line[1] if line else "").split() if not word.startswith("[")] or ["files"]


def _read_entries(database: str) -> list[list[str]]:
    return _parse_entries(database, _read(database))


def _read_local_version() -> object:
    return signature(ETC / "passwd"), signature(ETC / "group")


def _read(name: str) -> str:
    return _read_version(ETC / name, signature(ETC / name))


@lru_cache(maxsize=4)
def _read_version(path: Path, version: object) -> str:
    return os.fsdecode(read_or_empty(path, MAX_TEXT_BYTES))


@lru_cache(maxsize=8)
def _parse_entries(database: str, text: str) -> list[list[str]]:
    """Return the fields of each valid line. A line that begins with a sign refers to another source."""
    size, numbers = (7, slice(2, 4)) if database == "passwd" else (4, slice(2, 3))
    rows = (line.lstrip().split(":", size - 1) for line in text.split("\n"))
    return [
        row
        for row in rows
        if len(row) == size and not row[0].startswith(("#", "+", "-"))
        if all(field.isdecimal() and len(field) <= 10 for field in row[numbers])
    ]


@lru_cache(maxsize=1)
def _parse_hosts(text: str) -> dict[str, dict[str, None]]:
    hosts: dict[str, dict[str, None]] = {}
    for line in text.split("\n"):
        with suppress(ValueError):
            first, *names = line.partition("#")[0].lower().split()
            address = str(ipaddress.ip_address(first))
            for name in names:
                hosts.setdefault(name, {})[address] = None
    return hosts


@cache
def _setpriv_accepts_group_names() -> bool:
    """Old versions of util-linux accept only numbers there, and do not look them up."""
    return bool(commands.output_or_empty(("setpriv", "--groups=root", "echo"), timeout=TIMEOUT_SECONDS))


def _is_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
