"""The event loop for test processes, in which many loops are created and closed in succession."""

import asyncio
from collections.abc import Callable
from contextvars import Context


class GrpcTolerantLoop(asyncio.SelectorEventLoop):
    """An event loop that drops gRPC callbacks after it has been closed.

    gRPC has one completion queue for all loops of a process. When a call completes after its test's loop has closed,
    gRPC schedules the callback on that loop from whichever loop is running. The resulting error would fail an unrelated
    test.

    The drawback is that a test does not learn about gRPC calls that it left in flight when its loop closed.
    """

    def call_soon_threadsafe[*Arguments](
        self, callback: Callable[[*Arguments], object], *args: *Arguments, context: Context | None = None
    ) -> asyncio.Handle:
        if self.is_closed() and getattr(callback, "__name__", "") == "_handle_callback_wrapper":
            handle = asyncio.Handle(callback, args, self, context)
            handle.cancel()
            return handle
        return super().call_soon_threadsafe(callback, *args, context=context)


def install() -> None:
    """Use :class:`GrpcTolerantLoop` for every new loop, including those of commands that a test runs in-process."""
    asyncio.new_event_loop = asyncio.events.new_event_loop = GrpcTolerantLoop
