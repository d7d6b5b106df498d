"""Compare the replication positions of Redis and MariaDB, so that a planned move loses no write.

An instance counts as current however far it lags, and ``post-demote`` ends its replication. A demoted primary therefore
publishes its last position, and each Standby waits for that position before it handles the notification.
"""

import re
from collections.abc import Mapping

from hasys.resources.ocf_promotable import mysql, redis
from hasys.resources.ocf_promotable.service import PromotableService
from hasys.resources.ocf_promotable.shared_state import Change
from hasys.v1 import objects_pb2 as pb

_PROPERTY = "hasys-last-position"
"""The cluster property with a term and the position at which it ended. Earlier versions neither set nor read it."""
_AUTOMATIC_PROPERTY = "hasys-automatic-position"
"""The same for a move that a fault, a shutdown or a rule has forced, which continues without the position."""


def publish(position: str, *, is_required: bool = True) -> Change:
    name = _PROPERTY if is_required else _AUTOMATIC_PROPERTY
    return lambda state: state.properties.update({name: f"{state.term} {position}"})


def find_published(state: pb.Promotion, term: int, *, is_required: bool = True) -> str:
    """Return the last position of the primary of ``term``, or "" if it has published none."""
    name = _PROPERTY if is_required else _AUTOMATIC_PROPERTY
    published_term, _, position = state.properties.get(name, "").partition(" ")
    return position if published_term == str(term) else ""


async def read_written(service: PromotableService) -> str:
    """Return the position of the last write, or "" for another product. Raise ``HasysError`` or ``OSError``."""
    if service.is_semisynchronous:
        return (await (await service.create_client()).read_primary()).position
    is_redis = redis.is_redis(service.resource.spec.agent)
    return await _query_redis(await service.load_parameters()) if is_redis else ""


async def has_received(service: PromotableService, position: str) -> bool:
    """Return whether this Standby has received the writes up to a position. Raise ``HasysError`` or ``OSError``."""
    if service.is_semisynchronous:
        return not mysql.count_missing((await (await service.create_client()).read_status()).received, position)
    own_stream, _, own_offset = (await read_written(service)).partition(":")
    stream, _, offset = position.partition(":")
    return own_stream == stream and int(own_offset) >= int(offset)


async def _query_redis(parameters: Mapping[str, str]) -> str:
    """Return the replication ID and offset, or "" if Redis refuses."""
    output = await redis.query(parameters, "info", "replication", timeout=mysql.QUERY_TIMEOUT_SECONDS)
    match = re.search(r"^master_replid:(\w+).*^master_repl_offset:(\d+)", output, re.MULTILINE | re.DOTALL)
    return f"{match[1]}:{match[2]}" if match else ""
