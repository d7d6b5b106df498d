"""Clusters, consumers and waits for the tests of replication slots."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import anyio

from hasys.resources.postgresql.sql_session import QueryFailed
from tests.integration.postgresql.kernel.environment import PORT, Environment, Node, create_environment
from tests.support.databases.postgresql_versions import DEFAULT_VERSION

WAIT_SECONDS = 60.0


def configure(node: Node, settings: str) -> None:
    (node.cluster.config.parent / "conf.d/10-own.conf").write_text(settings)


@asynccontextmanager
async def start_cluster(
    count: int = 2, settings: str = "", version: int = DEFAULT_VERSION
) -> AsyncIterator[Environment]:
    """Start a primary and its standbys with logical decoding and these settings."""
    async with create_environment(count, version=version) as env:
        for node in env.nodes:
            configure(node, f"wal_level = logical\n{settings}")
        await env.settle()
        yield env


async def move(env: Environment, *, crash: bool = False) -> None:
    """Promote the synchronous standby, and wait until the former primary has rejoined."""
    old, new = env.primary, env.sync_standby
    await (old.power_off() if crash else old.stop())
    await env.promote(new)
    await old.start_standby()
    await env.wait_for_sync_standby(new)


async def wait_for_query(node: Node, condition: str, *values: object) -> None:
    """Wait until a query returns true on a node, which may be restarting."""
    with anyio.move_on_after(WAIT_SECONDS):
        while True:
            with suppress(QueryFailed):
                if any(row[0] for row in await node.query(condition, *values)):
                    return
            await anyio.sleep(0.05)
    raise TimeoutError(f"{node.name}: {condition} {values}\n{node.replica.status} {node.events}\n{node.log_tail()}")


async def wait_for_copies(node: Node, *names: str) -> None:
    """Wait until a standby reports that exactly these slots would survive its promotion."""
    await node.env.wait_until(
        lambda: [slot.name for slot in node.replica.details.merged().slots if not slot.problem] == sorted(names),
        description=f"{node.name} has copies of {names}",
    )


async def slot_names(node: Node) -> list[str]:
    return [row[0] for row in await node.query("select slot_name::text from pg_replication_slots order by 1")]


async def consume(node: Node, slot: str = "changes") -> list[int]:
    """Read a ``test_decoding`` slot to its end, and return the rows that were inserted into the table ``r``."""
    changes = await node.query("select data from pg_logical_slot_get_changes($1, null, null)", slot, timeout=60)
    matches = (re.match(r"table public\.r: INSERT: n\[integer\]:(\d+)", row[0]) for row in changes)
    return [int(match[1]) for match in matches if match]


def slot_events(node: Node) -> list[tuple[str, str]]:
    """Return the warnings about slots that a node has recorded."""
    return [event for event in node.events if event[0].startswith("Slot") and event[0] != "SlotsCopied"]


@asynccontextmanager
async def start_subscriber(publisher: Environment, options: str = "copy_data = false") -> AsyncIterator[Node]:
    """Start a server that subscribes to the table ``r`` of whichever node is the primary, through slot ``changes``."""
    async with create_environment(1, version=publisher.version) as env:
        (node,) = env.nodes
        configure(node, "wal_retrieve_retry_interval = 100ms")
        await env.promote(node)
        await node.query("create table r (n int primary key)")
        await publisher.primary.query("create publication everything for table r")
        hosts = ",".join(member.host for member in publisher.nodes)
        source = f"host={hosts} port={PORT} user=postgres dbname=postgres target_session_attrs=read-write"
        await node.query(f"create subscription changes connection '{source}' publication everything with ({options})")
        yield node
