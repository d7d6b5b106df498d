"""Record logins in the audit log. Anyone can cause a failed login, so the number of those entries is limited."""

import logging
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from hasys.manager.auth.accounts import AccountStore, normalize_name
from hasys.manager.auth.second_factors import SecondFactorRequired
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.log_format import escape_to_one_line

log = logging.getLogger("hasys.manager")

UNKNOWN_USER = "?"
"""Stands for a name that no account has. Such a name is often a password that was typed into the wrong field."""
MAX_FAILURES_PER_SOURCE, MAX_FAILURES = 20, 500
"""The number of failures that are stored in one hour for each pair of user and address, and in total."""
_MAX_REASON_LENGTH = 300


class LoginAudit:
    """Writes each login to the process's log and to the audit log. A failed write does not keep anyone out."""

    def __init__(self, accounts: AccountStore) -> None:
        self._accounts = accounts
        self._hour = 0.0
        self._failures: Counter[tuple[str, str]] = Counter()

    async def record(self, name: str, action: str, address: str) -> None:
        log.info("%s from %s %s", name, address, action)
        await self._store(name, action, address)

    @asynccontextmanager
    async def recording_failure(self, name: str, address: str) -> AsyncIterator[None]:
        """Record an error that the block raises as a failed login. The request for a code is no failure."""
        try:
            yield
        except SecondFactorRequired:
            raise
        except HasysError as error:
            await self._record_failure(await self._known_name(name), str(error), address)
            raise

    async def _known_name(self, name: str) -> str:
        try:
            return (await self._accounts.find(normalize_name(name))).name if name.isprintable() else UNKNOWN_USER
        except HasysError:
            return UNKNOWN_USER

    async def _record_failure(self, name: str, reason: str, address: str) -> None:
        reason = escape_to_one_line(reason[:_MAX_REASON_LENGTH])
        action = msg("audit.login_failed", t"failed to log in: {reason}")
        log.warning("%s from %s %s", name, address, action)
        if (hour := self._accounts.now() // 3600) != self._hour:
            self._hour, self._failures = hour, Counter()
        if self._is_at_limit(name, address):
            return
        self._failures[name, address] += 1
        is_last = self._is_at_limit(name, address)
        await self._store(name, action, address)
        if is_last:
            note = msg(
                "audit.login_failures_omitted",
                "reached the limit of recorded failures; further ones in this hour are only in the web manager's log",
            )
            await self._store(name, note, address)

    def _is_at_limit(self, name: str, address: str) -> bool:
        return self._failures[name, address] >= MAX_FAILURES_PER_SOURCE or self._failures.total() >= MAX_FAILURES

    async def _store(self, name: str, action: str, address: str) -> None:
        try:
            await self._accounts.audit(name, action, address)
        except (HasysError, OSError) as error:
            log.error("cannot write the audit log: %s", error)
