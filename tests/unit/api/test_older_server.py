"""Test the client against a server that does not know the newest kind of a group's members, as during an upgrade."""

from collections.abc import AsyncGenerator, Callable
from typing import Any

import pytest

from hasys.api.client import Client
from hasys.api.schema.errors import UnknownKind
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio
NEW_KIND = "ScheduledJobs"


class Upgrading(Client):
    """A client whose server is upgraded after the first response of a watch."""

    def __init__(self, unknown: str = NEW_KIND) -> None:
        self.unknown = unknown

    async def call(self, path: str, request: api.ListRequest, *_: Any, **__: Any) -> Any:
        raise UnknownKind(request.kind, "xyzzy")

    async def follow(
        self, path: str, request: Callable[[], api.WatchRequest], *_: Any, **__: Any
    ) -> AsyncGenerator[api.WatchResponse]:
        for name in ("before", "after"):
            if self.unknown in (kinds := request().kinds):
                raise UnknownKind(self.unknown, "xyzzy")
            self.unknown = ""
            group = pb.Group(metadata=pb.Metadata(name=name, labels={"kinds": ",".join(kinds)}))
            yield api.WatchResponse(changes=[{"type": "ADDED", "object": {"group": group}}])


async def watched_kinds(client: Client, *kinds: str) -> list[str]:
    return [response.changes[0].object.group.metadata.labels["kinds"] async for response in client.watch(kinds)]


async def test_server_has_no_members_of_a_kind_that_it_does_not_know() -> None:
    assert not (await Upgrading().list(NEW_KIND, "web")).objects
    with pytest.raises(UnknownKind):
        await Upgrading().list("Typo")


async def test_watch_omits_the_kind_only_until_it_reconnects() -> None:
    assert await watched_kinds(Upgrading(), "Group", NEW_KIND) == ["Group", f"Group,{NEW_KIND}"]


@pytest.mark.parametrize("kinds", [(NEW_KIND,), ("Group", "Typo")])
async def test_watch_never_widens_to_all_kinds_or_hides_a_mistake(kinds: tuple[str, ...]) -> None:
    with pytest.raises(UnknownKind):
        await watched_kinds(Upgrading(kinds[-1]), *kinds)
