"""Hand over the replica records of a node of a pair whose agent cannot run (docs/development/architecture/pairs.md).

The node's store starts this process. It takes the agent's role lock, so nothing else starts a group or changes a record
on this node meanwhile.
"""

import argparse
from collections.abc import Sequence
from contextlib import suppress

from hasys.api.client import Client, from_node_config
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.guard.state_file import StateFile
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.reconciler.replicas.directory.stand_in import give_back
from hasys.reconciler.replicas.postgresql.stand_in import answer_requests
from hasys.util import grpc_event_loop
from hasys.util.role_lock import AlreadyRunning, RoleLock
from hasys.util.waiting import Attempts

LOCK_WAIT_SECONDS, LOCK_POLL_SECONDS = 10.0, 0.05
"""An agent that fails at each start frees its lock only briefly."""


async def hand_over(config: NodeConfig, client: Client, groups: Sequence[str]) -> None:
    """Hand over those of the groups that are assigned elsewhere, and of which nothing can run here any more."""
    guard = StateFile(config.run_dir)
    if not guard.exists():
        return
    (cluster,) = (await client.list("Cluster")).objects
    store = StoreClient(client, config.name)
    for name in sorted(set(groups) - guard.load().held):
        group, objects = await store.get_group(name), (await client.list(group=name)).objects
        if group.status.assignment.node not in ("", config.name):
            await give_back(config, client, group, objects, cluster.cluster.status.history)
            await answer_requests(config, store, group, objects)


async def _run(config: NodeConfig, groups: Sequence[str]) -> None:
    async for _ in Attempts(LOCK_WAIT_SECONDS, LOCK_POLL_SECONDS):
        with suppress(AlreadyRunning):
            RoleLock(config.run_dir, "agent").acquire()
            async with Client(from_node_config(config)) as client:
                await hand_over(config, client, groups)
            return


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("config")
    parser.add_argument("groups", nargs="+")
    arguments = parser.parse_args()
    try:
        grpc_event_loop.run(_run(load(arguments.config), arguments.groups))
    except (HasysError, OSError) as error:
        raise SystemExit(str(error)) from None
