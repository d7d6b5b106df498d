"""The program with which an agent gets the secrets of a group from the group's other nodes.

The arguments are node.yaml and the name of the group.
"""

import asyncio
import json
import sys
from collections.abc import Iterable
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.features.backups.database_location import uses_group_repository
from hasys.features.backups.steps.setup.databases import prepare_database
from hasys.features.protect.steps.preparation.channel import connect, open_channel
from hasys.model.errors import HasysError, Unavailable
from hasys.util import backup_secrets, grpc_event_loop
from hasys.util.offers import DESCRIPTION

_PEER_TIMEOUT_SECONDS = 10.0


async def fetch(config: NodeConfig, group: str) -> None:
    async with connect(config) as cluster:
        spec = (await cluster.get("Group", group)).group.spec
        databases = [obj.postgresql.spec for obj in (await cluster.list("PostgreSQL", group)).objects]
    name = spec.backup.secrets
    if not backup_secrets.read_set(config.path, name):
        peers = (node.name for node in spec.nodes if node.name != config.name)
        backup_secrets.write_set(config.path, name, await _read_from_any(config, peers, name))
    for database in databases:
        if database.backup.config and uses_group_repository(database.backup, spec.backup.repository, group):
            prepare_database(config, name, database.cluster, database.backup.config)


async def _read_from_any(config: NodeConfig, peers: Iterable[str], name: str) -> dict[str, str]:
    errors = []
    for peer in peers:
        try:
            async with asyncio.timeout(_PEER_TIMEOUT_SECONDS), open_channel(config, peer, name) as channel:
                return dict(json.loads(b"".join([part async for part in channel.stream(DESCRIPTION)])))
        except (HasysError, TimeoutError) as error:
            errors.append(f"{peer}: {type(error).__name__}")
    raise Unavailable(", ".join(errors))


if __name__ == "__main__":
    try:
        grpc_event_loop.run(fetch(load(Path(sys.argv[1])), sys.argv[2]))
    except HasysError as failure:
        sys.exit(str(failure))
