"""Upgrade a temporary copy of the local replica, to find failures and to measure the duration beforehand."""

from pathlib import Path

import anyio

from hasys.model.major_upgrade_steps import StepRequest
from hasys.resources.postgresql import remote_primary_queries
from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.upgrade import catalog_facts, checks, locations, new_instance, pg_upgrade, tools
from hasys.resources.postgresql.upgrade.tools import Workspace


async def rehearse(context: ReplicaContext, request: StepRequest, local_node: Peer) -> float:
    """Return the seconds that ``pg_upgrade`` took. Raise ``PermanentError`` if it fails. The copy is removed."""
    old, facts = context.cluster, await catalog_facts.query_facts(context)
    await old.threads.run(checks.check_space, old.data.parent, facts.size_bytes * (2 if request.copy else 1))
    async with tools.workspace(context) as work:
        copy, new = await _copy_replica(work, local_node), checks.scratch_locations(work, request.version)
        await new_instance.create(work, new, facts)
        await new_instance.sync(work, [work.directory])  # Writing the copy must not count towards the duration.
        started_at = anyio.current_time()
        await pg_upgrade.run(work, copy, new, facts.superuser, link=not request.copy)
        await new_instance.sync(work, [work.directory])
        return anyio.current_time() - started_at


async def _copy_replica(work: Workspace, local_node: Peer) -> Path:
    """Take a base backup of the local server, recover it, and return its cleanly stopped data directory."""
    old, copy = work.context.cluster, work.directory / "old"
    tablespaces = await old.threads.run(locations.tablespace_links, old.data)
    mappings = [
        "--tablespace-mapping=" + "=".join(str(path).replace("=", "\\=") for path in (source, work.directory / oid))
        for oid, source in tablespaces.items()
    ]
    args = ["--dbname", remote_primary_queries.conninfo(old, local_node), "--pgdata", str(copy), "--checkpoint=fast"]
    await work.run(old.program("pg_basebackup"), *args, "--no-sync", "--no-manifest", *mappings, network=True)
    await work.run("rm", "--force", copy / "standby.signal", copy / "recovery.signal")
    options = pg_upgrade.as_options(pg_upgrade.server_settings(work, old.version, copy, old.config) | {"fsync": "off"})
    await work.run(old.program("postgres"), "--single", "-D", copy, *options, "template1")
    return copy
