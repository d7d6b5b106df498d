"""Tests for the agent's store client when its node has been removed from the cluster."""

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from typing import Any

import anyio
import pytest

from hasys.api.client.caller_certificate_identity import Authenticator
from hasys.api.schema.errors import Denied
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.store_client import StoreClient
from hasys.v1 import api_pb2

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


class FakeApiClient:
    """An API client whose watches raise the given errors in turn. Later watches yield one object and then block."""

    def __init__(self, *errors: HasysError) -> None:
        self.errors = list(errors)
        self.watch_count = 0

    async def watch(self, kinds: Sequence[str] = (), *, node: str) -> AsyncIterator[api_pb2.WatchResponse]:
        self.watch_count += 1
        if self.errors:
            raise self.errors.pop(0)
        response = api_pb2.WatchResponse()
        response.changes.add(type=api_pb2.WatchResponse.SYNCED).object.operation.metadata.name = "x"
        yield response
        await anyio.sleep_forever()


def not_a_member_error() -> HasysError:
    """Return the error that a server sends to a removed node."""
    try:
        Authenticator("c", {"n1": True}).authenticate(b"CN=n3,OU=node,O=hasys:c")
    except Denied as e:
        return e
    raise AssertionError("n3 is not a member")


async def read_first(stream: Any) -> None:
    """Read the first item and close the stream, which would otherwise be left for asyncio to close."""
    async with aclosing(stream):
        await anext(stream)


def store_client(client: FakeApiClient) -> StoreClient:
    untyped: Any = client
    return StoreClient(untyped, "n3")


async def test_removed_node_logs_once_retries_and_resumes_when_added_again(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.reconciler.cluster.store_client.REMOVED_RETRY_SECONDS", 0.001)
    client = FakeApiClient(*(not_a_member_error() for _ in range(6)))
    store = store_client(client)
    with caplog.at_level(logging.INFO):
        async with anyio.create_task_group() as tasks:
            for stream in (store.watch(), store.watch_operations()):
                tasks.start_soon(read_first, stream)
    assert client.watch_count == 8
    assert [r.getMessage() for r in caplog.records] == [
        "n3 is no longer a member of the cluster; stop hasys on this node and remove its directory, or add it again",
        "n3 is a member of the cluster again",
    ]


async def test_other_denial_is_raised() -> None:
    with pytest.raises(Denied, match="another cluster"):
        await read_first(store_client(FakeApiClient(Denied("the client certificate is of another cluster"))).watch())
