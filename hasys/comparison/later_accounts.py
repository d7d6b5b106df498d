"""Find the users who own a group's replicated files or log in to its services, and notice changed passwords."""

import contextlib
import math
from collections.abc import Collection, Iterator
from hashlib import sha256

from hasys.comparison.group_records import GroupRecord, KnownAccount
from hasys.comparison.machine import Machine, is_below
from hasys.util import commands

MAX_USERS = 150
"""The number of users that are compared for one group. Those that changed last come first."""
FIRST_SCAN_SECONDS, MAX_SCAN_SECONDS = 30.0, 3600.0
"""After a user was added, the interval between scans for owners doubles from the first value to the second."""
_SCAN_TIMEOUT_SECONDS, _SCAN_DEPTH = 2, 4


def read_password_hashes(machine: Machine) -> dict[str, str]:
    """Return the hash of each local user except root. It is "" if the user cannot log in with a password."""

    def read() -> dict[str, str]:
        hashes = {row[0]: row[1] for row in _read_rows(machine, "/etc/shadow") if not row[1].startswith(("!", "*"))}
        return {row[0]: hashes.get(row[0], "") for row in _read_rows(machine, "/etc/passwd") if row[2] != "0"}

    return machine.memoize("password hashes", read)


def _read_rows(machine: Machine, path: str) -> Iterator[list[str]]:
    return (row for line in machine.read_text(path).splitlines() if len(row := line.split(":")) >= 7)


class AccountTracker:
    """Maintains ``accounts`` and ``owners`` in the record of one group."""

    def __init__(self, machine: Machine, record: GroupRecord) -> None:
        self._machine, self._record = machine, record
        self._scanned_at, self._scan_interval = -math.inf, FIRST_SCAN_SECONDS

    def update(self, now: float) -> None:
        """Record the users and the passwords that are new."""
        known, accounts = self._record.accounts, {}
        for name, password in read_password_hashes(self._machine).items():
            digest = sha256(password.encode()).hexdigest()[:16] if password else ""
            if known is None:
                accounts[name] = KnownAccount(digest)
            elif name not in known:
                accounts[name] = KnownAccount(digest, int(now), is_new=True)
                self._scanned_at, self._scan_interval = -math.inf, FIRST_SCAN_SECONDS
            else:
                changed = known[name].changed if known[name].digest == digest else int(now)
                accounts[name] = KnownAccount(digest, changed, known[name].is_new)
        if accounts:  # After a failed read, every user would seem to be new.
            self._record.accounts = accounts

    def find_owners(self, managed: Collection[str], uids: Collection[int], now: float, *, has_logins: bool) -> None:
        """Record who owns something in the managed paths, or has a process with one of the ``uids``."""
        accounts, rows = self._record.accounts or {}, list(_read_rows(self._machine, "/etc/passwd"))
        owners, ids = {*self._record.owners}, {str(uid) for uid in uids}
        owners.update(row[0] for row in rows if is_below(row[5], *managed))
        has_candidates = any(
            account.is_new or (has_logins and account.digest)
            for name, account in accounts.items()
            if name not in owners
        )
        if managed and has_candidates and abs(now - self._scanned_at) >= self._scan_interval:
            if self._scanned_at > -math.inf:
                self._scan_interval = min(2 * self._scan_interval, MAX_SCAN_SECONDS)
            self._scanned_at = now
            ids |= self._scan(managed)
        owners.update(row[0] for row in rows if row[2] in ids)
        self._record.owners = tuple(sorted(owners & accounts.keys()))

    def _scan(self, managed: Collection[str]) -> set[str]:
        """Return the IDs of the owners. A child process reads them, because it can hang when the group stops."""
        ids = set[str]()
        for depth in (1, _SCAN_DEPTH):  # A large tree must not use up the time before the others are seen at all.
            command = [
                *("timeout", "--signal=KILL", str(_SCAN_TIMEOUT_SECONDS), "stdbuf", "--output=L", "find", "-H"),
                *(self._machine.root + path for path in sorted(managed)),
                *("-maxdepth", str(depth), "-xdev", "-name", ".hasys", "-prune", "-o", "-printf", r"%U\n"),
            ]
            with contextlib.suppress(OSError):
                result = commands.run(
                    command, timeout=2 * _SCAN_TIMEOUT_SECONDS, check=False, environment=commands.MINIMAL_ENVIRONMENT
                )
                ids.update(result.stdout.split())
        return ids

    def list_users(self, *, has_logins: bool) -> list[str]:
        """Return the users that every node needs. ``has_logins`` says whether a service checks their passwords."""
        accounts, owners = self._record.accounts or {}, set(self._record.owners)

        def is_needed(name: str) -> bool:
            account = accounts[name]
            if name in owners:
                return account.is_new or (has_logins and bool(account.digest or account.changed))
            return account.is_new and has_logins and bool(account.digest)

        return sorted(filter(is_needed, accounts), key=lambda name: (-accounts[name].changed, name))[:MAX_USERS]
