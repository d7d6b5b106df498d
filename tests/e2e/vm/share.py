"""A guest step (tests/e2e/vm/steps.py) that runs the Share driver: ``share start | stop PATH CLIENTS``.

The export remains after ``start``, as when an agent is killed. ``stop`` acts as a later agent.
"""

import anyio
from anyio.lowlevel import checkpoint

from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.resources.share import ShareDriver, create_share_driver
from hasys.v1 import objects_pb2 as pb


def create_driver(path: str, clients: str) -> ShareDriver:
    resource = pb.Share(metadata=pb.Metadata(name="files", group="files", uid="the same everywhere"))
    resource.spec.path = path
    resource.spec.clients.append(clients)
    resource.spec.options.append("no_root_squash")
    return create_share_driver(
        DriverContext(ResourceInstance("guest", "files", "files", 1), checkpoint, lambda: None, print), resource
    )


async def start(share: ShareDriver) -> None:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(share.run)
        # There is no event to wait for.
        while share.condition.state not in (State.RUNNING, State.FAILED):  # noqa: ASYNC110
            await anyio.sleep(0.1)
        tasks.cancel_scope.cancel()


async def stop(share: ShareDriver) -> None:
    assert await share.adopt()
    await share.stop(force=False)


def step(verb: str, *args: str) -> None:
    """Run the step. tests/e2e/vm/steps.py calls this function by name."""
    share = create_driver(*args)
    anyio.run({"start": start, "stop": stop}[verb], share)
    print(share.condition.message, end="")
