"""The checks of ``hasys doctor`` for the reachability, latency and version of the etcd servers."""

import asyncio
import re
import time

from hasys.config import EtcdConfig
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding
from hasys.store.etcd.keys import get
from hasys.store.etcd.state_import import create_client
from hasys.store.etcd.v3 import rpc_pb2 as pb

TIMEOUT_SECONDS = 2.0
SLOW_READ_SECONDS = 0.1
"""A slower read indicates a disk or a network that will make etcd lose its leader."""


def check_etcd_latency(settings: EtcdConfig) -> Finding:
    """Query all etcd servers concurrently, and report those that fail or are slow."""
    results = asyncio.run(_measure_latencies(settings))
    errors = [result for result in results.values() if isinstance(result, str)]
    slowest = max((result for result in results.values() if isinstance(result, float)), default=0.0)
    if errors:
        state = WARN if 2 * len(errors) < len(results) else BAD
        return Finding(
            state,
            "etcd",
            join_texts("; ", errors),
            msg("doctor.check_etcd_server", "check that server, its certificate and the firewall"),
        )
    if slowest > SLOW_READ_SECONDS:
        return Finding(
            WARN,
            "etcd",
            msg("doctor.etcd_slow", "responds within {milliseconds:.0f} ms", milliseconds=slowest * 1000),
            msg("doctor.speed_up_etcd", "use a faster disk or network for etcd"),
        )
    return Finding(
        GOOD,
        "etcd",
        msg(
            "doctor.etcd_responds",
            "{count} servers respond within {milliseconds:.0f} ms",
            count=len(results),
            milliseconds=slowest * 1000,
        ),
    )


def check_etcd_versions(settings: EtcdConfig) -> Finding | None:
    """Warn about servers whose version stops the groups when etcd is full. Return None if none reports its version."""
    versions = asyncio.run(_fetch_versions(settings))
    if affected := [version for version in versions if refuses_reads_when_full(version)]:
        advice = msg(
            "doctor.upgrade_etcd",
            "upgrade to 3.4.20, 3.5.7 or later; older releases refuse reads when full, which stops all groups",
        )
        return Finding(WARN, "etcd version", ", ".join(affected), advice)
    return Finding(GOOD, "etcd version", ", ".join(versions)) if versions else None


def refuses_reads_when_full(version: str) -> bool:
    """Return whether this release charges read-only transactions against its quota (etcd's ``quota.go``)."""
    numbers = tuple(map(int, re.findall(r"\d+", version)[:3]))
    return numbers < (3, 4, 20) or (3, 5) <= numbers < (3, 5, 7)


async def _fetch_versions(settings: EtcdConfig) -> list[str]:
    etcd = create_client(settings)
    try:
        requests = (etcd.get_server_version(server, timeout=TIMEOUT_SECONDS) for server in etcd.endpoints)
        responses = await asyncio.gather(*requests, return_exceptions=True)
    finally:
        await etcd.close()
    return sorted({response for response in responses if isinstance(response, str)})


async def _measure_latencies(settings: EtcdConfig) -> dict[str, float | str]:
    """Return the read latency in seconds, or an error message, for each server."""
    etcd, key = create_client(settings), settings.space.encode()

    async def measure(server: str) -> float | str:
        started = time.monotonic()
        try:
            await etcd.txn(pb.TxnRequest(success=[get(key)]), timeout=TIMEOUT_SECONDS, endpoint=server)
        except HasysError as e:
            return str(e)
        return time.monotonic() - started

    try:
        await asyncio.gather(*map(measure, etcd.endpoints))  # The first round only opens the connections.
        return dict(zip(etcd.endpoints, await asyncio.gather(*map(measure, etcd.endpoints)), strict=True))
    finally:
        await etcd.close()
