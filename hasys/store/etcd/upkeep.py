"""What goes on for months and then ends, unless somebody cares: the client's certificate, and room in etcd.

etcd keeps every value that a key ever had until it is told to compact its history. A leader writes 2.5 times a second:
without compaction even a large quota is full one day.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from hasys.model.errors import ConfigRefused, HasysError
from hasys.store.etcd.client import EtcdClient, RevisionCompacted
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.validity import read_validity

CHECK_INTERVAL_SECONDS = 600.0
"""Seconds between two looks."""
COMPACTION_CHECKS = 156
"""So many looks ago history should be forgotten by now: after 26 hours, for a day is the longest that people keep."""
CERT_WARNING_DAYS = 30
"""Before its end a certificate is spoken of."""


class MaintenanceMonitor:
    """``get_revision``: the newest that is known; ``key``: one that is always there."""

    def __init__(self, etcd: EtcdClient, key: bytes, certificate: Path, get_revision: Callable[[], int]) -> None:
        self._etcd, self._key, self._certificate, self._get_revision = etcd, key, certificate, get_revision
        self._revisions: deque[int] = deque(maxlen=COMPACTION_CHECKS)
        self.message = ""
        """What to do, in one line; empty: nothing."""

    async def run(self) -> None:
        """Look now and then, until cancelled."""
        while True:
            with suppress(HasysError):  # it does not answer: others say so
                self.message = self._check_certificate() or await self._check_compaction()
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    def _check_certificate(self) -> str:
        try:
            expires_at = read_validity(self._certificate).not_after
        except ConfigRefused as e:
            return str(e)
        if expires_at - time.time() > CERT_WARNING_DAYS * 86_400:
            return ""
        day = datetime.fromtimestamp(expires_at, UTC).strftime("%Y-%m-%d")
        return f"the certificate for etcd ends on {day}: put a new one and its key in place, nothing restarts"

    async def _check_compaction(self) -> str:
        """Is there still what was written long ago?"""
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
        return "etcd keeps all of its history and grows: start its servers with --auto-compaction-retention=1h"
