"""An API server with in-memory state that the CLI tests run as a separate process.

The only argument is the configuration directory of a node.
"""

import asyncio
import sys
from collections.abc import Iterator

from hasys.api.server import ApiServer
from hasys.config import Member, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.store.state_machine import ClusterStateMachine
from hasys.store.watch import WatchHub
from hasys.v1 import api_pb2
from tests.support.api.cluster import seed
from tests.support.memory_engine import MemoryEngine


async def serve(config: NodeConfig) -> None:
    machine = ClusterStateMachine()
    engine = MemoryEngine(machine, name=config.name)
    engine.elect(config.name)
    seed(engine, machine, tuple(Member(name, "Voter", (f"10.77.0.{i}",)) for i, name in enumerate(("n1", "n2"), 1)))
    server = ApiServer(config, engine, machine, WatchHub(machine), _status)
    server_task = asyncio.ensure_future(server.run())
    while not server.bound and not server_task.done():  # noqa: ASYNC110  # The server has no event for this.
        await asyncio.sleep(0)
    print("serving", flush=True)
    await server_task


def _status(response: api_pb2.StatusResponse, group: str) -> Iterator[None]:
    response.cluster.name = "demo"
    yield


if __name__ == "__main__":
    asyncio.run(serve(load(sys.argv[1])))
