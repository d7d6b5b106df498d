"""A client of the real API services, with the faults of a connection."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any

from hasys.api.client import Client
from hasys.model.errors import HasysError
from tests.support.cli.simulated_cluster import Process, SimulatedCluster


class Connection(Process):
    """A client that calls the services of a simulated cluster."""

    inventory = Client.inventory

    def __init__(self, cluster: SimulatedCluster) -> None:
        super().__init__(cluster, lambda _: None)
        self.error: HasysError | None = None
        """While this is set, it is raised in place of each request."""
        self.after_call: Callable[[Any], object] = lambda request: None
        """Receives each request when its first response arrives, and loses that response by raising an error."""

    async def call(self, path: str, request: Any, *arguments: Any, **options: Any) -> Any:
        if self.error is not None:
            raise self.error
        response = await super().call(path, request, *arguments, **options)
        self.after_call(request)
        return response

    async def follow(self, path: str, request: Any, *arguments: Any, **options: Any) -> AsyncGenerator[Any, None]:
        if self.error is not None:
            raise self.error
        sent, is_first = request(), True
        async with aclosing(super().follow(path, lambda: sent, *arguments, **options)) as responses:
            async for response in responses:
                if is_first:
                    self.after_call(sent)
                is_first = False
                yield response
