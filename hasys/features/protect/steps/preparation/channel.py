"""Read an offer from the store of its node, with this node's certificate."""

import os
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace

from hasys.api.client import Client
from hasys.api.client.context import from_node_config
from hasys.config import NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.features.protect.steps.preparation.blueprint import Blueprint
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound
from hasys.util.offers import DESCRIPTION, MAX_READ_BYTES
from hasys.v1 import api_pb2 as api

TIMEOUT_SECONDS = 120.0


class Reader(ABC):
    """A source of the content of files."""

    @abstractmethod
    async def read(self, ranges: Sequence[tuple[str, int, int]]) -> list[bytes | None]:
        """Return the bytes at each path, offset and length, or None for a deleted file."""

    async def stream(self, path: str, offset: int = 0) -> AsyncIterator[bytes]:
        """Yield the content of an offered file from an offset to its end."""
        length = MAX_READ_BYTES
        while length == MAX_READ_BYTES:
            (part,) = await self.read([(path, offset, MAX_READ_BYTES)])
            if part is None:
                raise NotFound(msg("preparation.file_vanished", t"{path!r} was deleted during the copy"))
            yield part
            length = len(part)
            offset += length


class Channel(Reader):
    """A connection to one offer."""

    def __init__(self, client: Client, offer: str, root: str = "") -> None:
        self._client, self._offer, self._root = client, offer, root

    def below(self, root: str) -> Channel:
        """Return a channel that looks up every path below a directory of the source."""
        return Channel(self._client, self._offer, root)

    async def read(self, ranges: Sequence[tuple[str, int, int]]) -> list[bytes | None]:
        request = api.ReadOfferRequest(offer=self._offer)
        for path, offset, length in ranges:
            request.ranges.add(path=os.fsencode(self._root + path), offset=offset, length=length)
        response = await self._client.call("/hasys.v1.Nodes/ReadOffer", request, api.ReadOfferResponse, TIMEOUT_SECONDS)
        return [None if index in response.missing else part for index, part in enumerate(response.parts)]

    async def read_whole(self, path: str) -> bytes:
        return b"".join([part async for part in self.stream(path)])

    async def read_blueprint(self) -> Blueprint:
        return Blueprint.decode(await self.read_whole(DESCRIPTION))


def connect(config: NodeConfig) -> Client:
    return Client(replace(from_node_config(config), patience=TIMEOUT_SECONDS))


@asynccontextmanager
async def open_channel(config: NodeConfig, source: str, offer: str) -> AsyncIterator[Channel]:
    async with connect(config) as cluster:
        view = next((view for view in (await cluster.members()).members if view.name == source), None)
    if view is None:
        raise NotFound(msg("placement.node_not_found", "node {node} does not exist", node=source))
    servers = member_from_proto(source, view).api_endpoints
    context = replace(from_node_config(config), servers=servers, follow_leader=False, patience=TIMEOUT_SECONDS)
    async with Client(context) as client:
        yield Channel(client, offer)
