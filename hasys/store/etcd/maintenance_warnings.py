"""Warn about two problems that take months to appear: an expiring client certificate and an uncompacted etcd.

etcd keeps every past value of a key until its history is compacted. The leader writes 2.5 times per second, so without
compaction even a large quota is eventually exhausted.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, HasysError
from hasys.store.etcd.client import EtcdClient, RevisionCompacted
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.util.certificate_validity import read_validity

CHECK_INTERVAL_SECONDS = 600.0
"""Interval between two checks."""
COMPACTION_CHECKS = 156
"""Number of checks after which a revision should be compacted.

That is 26 hours, because the longest usual retention is one day.
"""
CERT_WARNING_DAYS = 30
"""Number of days before a certificate expires at which the warning starts."""


class MaintenanceMonitor:
    """Periodically checks the client certificate and etcd's compaction.

    ``get_revision`` returns the newest known revision. ``key`` is any key that always exists.
    """

    def __init__(self, etcd: EtcdClient, key: bytes, certificate: Path, get_revision: Callable[[], int]) -> None:
        self._etcd, self._key, self._certificate, self._get_revision = etcd, key, certificate, get_revision
        self._revisions: deque[int] = deque(maxlen=COMPACTION_CHECKS)
        self.message = ""
        """A one-line warning that says what to do, or "" if there is no problem."""

    async def run(self) -> None:
        """Run the checks periodically until cancelled."""
        while True:
            with suppress(HasysError):  # an unresponsive etcd is reported elsewhere
                self.message = self._check_certificate() or await self._check_compaction()
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    def _check_certificate(self) -> str:
        """Return a warning if the client certificate is unreadable or expires soon, or "" otherwise."""
        try:
            expires_at = read_validity(self._certificate).not_after
        except ConfigRefused as e:
            return str(e)
        if expires_at - time.time() > CERT_WARNING_DAYS * 86_400:
            return ""
        day = datetime.fromtimestamp(expires_at, UTC).strftime("%Y-%m-%d")
        return msg(
            "etcd_engine.certificate_expiring",
            t"the etcd client certificate expires on {day}; replace it and its key, which needs no restart",
        )

    async def _check_compaction(self) -> str:
        """Return a warning if etcd still serves a revision that should have been compacted, or "" otherwise."""
        self._revisions.append(self._get_revision())
        if len(self._revisions) < COMPACTION_CHECKS:
            return ""
        old = pb.RangeRequest(key=self._key, revision=self._revisions[0], keys_only=True)
        try:
            await self._etcd.txn(
                pb.TxnRequest(success=[pb.RequestOp(request_range=old)]), timeout=CHECK_INTERVAL_SECONDS / 2
            )
        except RevisionCompacted:
            return ""
        return msg(
            "etcd_engine.not_compacted",
            "etcd never compacts its history and keeps growing; start its servers with --auto-compaction-retention=1h",
        )
