"""A client of the real API services, with the faults of a connection."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any

from hasys.api.client import Client
from hasys.model.errors import HasysError
from tests.support.cli.simulated_cluster import Process


class Connection(Process):
    """A client that calls the ``methods`` of a simulated cluster or of a store."""

    inventory = Client.inventory

    def __init__(self, server: Any) -> None:
        super().__init__(server, lambda _: None)
        self.error: HasysError | None = None
        """While this is set, it is raised in place of each request."""
        self.after_call: Callable[[Any], object] = lambda request: None
        """Receives each request that was served. It loses the response by raising an error."""

    async def call(self, path: str, request: Any, *arguments: Any, **options: Any) -> Any:
        if self.error is not None:
            raise self.error
        response = await super().call(path, request, *arguments, **options)
        self.after_call(request)
        return response

    async def follow(self, *arguments: Any, **options: Any) -> AsyncGenerator[Any, None]:
        if self.error is not None:
            raise self.error
        async with aclosing(super().follow(*arguments, **options)) as responses:
            async for response in responses:
                yield response
