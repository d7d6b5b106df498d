"""``hasys doctor``: does every server of etcd answer this member, and soon enough?"""

from __future__ import annotations

import asyncio
import re
import time

from hasys.cli.machine import BAD, GOOD, WARN, Finding
from hasys.config import Etcd
from hasys.model.errors import HasysError
from hasys.store.etcd.begin import client
from hasys.store.etcd.keys import get
from hasys.store.etcd.v3 import rpc_pb2 as pb

PATIENCE = 2.0
SLOW = 0.1
"""Seconds for a read: an etcd that is slower has a disk or a network that will cost it its leader."""


def asked(where: Etcd) -> Finding:
    """All of them, at once."""
    found = asyncio.run(_ask(where))
    silent = [said for said in found.values() if isinstance(said, str)]
    took = max((said for said in found.values() if isinstance(said, float)), default=0.0)
    if silent:
        state = WARN if 2 * len(silent) < len(found) else BAD
        return Finding(state, "etcd", "; ".join(silent), "look at that server, its certificate and the firewall")
    if took > SLOW:
        return Finding(WARN, "etcd", f"answers within {took * 1000:.0f} ms", "give it a faster disk or network")
    return Finding(GOOD, "etcd", f"{len(found)} servers answer within {took * 1000:.0f} ms")


def versions(where: Etcd) -> Finding | None:
    """Warn of servers that stop the groups when etcd is full. Returns None if no server tells its version."""
    found = asyncio.run(_versions(where))
    if old := [version for version in found if refuses_reads_when_full(version)]:
        advice = "upgrade to 3.4.20, 3.5.7 or later; older releases refuse reads when full, which stops all groups"
        return Finding(WARN, "etcd version", ", ".join(old), advice)
    return Finding(GOOD, "etcd version", ", ".join(found)) if found else None


def refuses_reads_when_full(version: str) -> bool:
    """Return whether this release charges read-only transactions against its quota (etcd's ``quota.go``)."""
    numbers = tuple(map(int, re.findall(r"\d+", version)[:3]))
    return numbers < (3, 4, 20) or (3, 5) <= numbers < (3, 5, 7)


async def _versions(where: Etcd) -> list[str]:
    etcd = client(where)
    try:
        asking = (etcd.version(place, timeout=PATIENCE) for place in etcd.places)
        answers = await asyncio.gather(*asking, return_exceptions=True)
    finally:
        await etcd.close()
    return sorted({answer for answer in answers if isinstance(answer, str)})


async def _ask(where: Etcd) -> dict[str, float | str]:
    """By server: seconds, or what is wrong."""
    etcd, key = client(where), where.space.encode()

    async def ask(place: str) -> float | str:
        begun = time.monotonic()
        try:
            await etcd.txn(pb.TxnRequest(success=[get(key)]), timeout=PATIENCE, place=place)
        except HasysError as e:
            return str(e)
        return time.monotonic() - begun

    try:
        await asyncio.gather(*map(ask, etcd.places))  # the first call connects
        return dict(zip(etcd.places, await asyncio.gather(*map(ask, etcd.places)), strict=True))
    finally:
        await etcd.close()
