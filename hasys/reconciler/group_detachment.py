"""Release a group on this node without stopping it, so that another cluster manager can continue with it."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.api.schema.virtual_ip_interfaces import interface_on
from hasys.guard.fence_plan_entries import Address
from hasys.reconciler.node_context import NodeContext
from hasys.reconciler.resource_runner import ResourceRunner
from hasys.resources.spec_defaults import address_of
from hasys.v1 import objects_pb2 as pb


async def detach_group(context: NodeContext, group: str, epoch: int, runners: Iterable[ResourceRunner]) -> None:
    """Stop supervising the resources, take them out of the fence plan, and undo what ties them to hasys.

    ``epoch`` is the last one that was assigned to this node, or 0. After a ``HasysError``, call this again.
    """
    runners = list(runners)
    for runner in runners:
        await runner.cancel_and_wait()
    await context.replicas.suspend(group)
    addresses = [
        Address(interface, address_of(resource.spec))
        for resource in context.cache.resources(group).values()
        if isinstance(resource, pb.VirtualIP) and (interface := interface_on(resource.spec, context.node))
    ]
    await context.guard.detach(group, epoch, addresses)
    for runner in runners:
        await runner.driver.detach()
    await context.cleaner.abandon_group(group)
