"""An in-memory cluster with the API client's methods, which records requests and returns prepared responses."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

import anyio

from hasys.api.schema.kinds import KINDS, Ref, copy_object, group_of, metadata, ref_of, wrap
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.samples import contract_view, web_group, web_ip


@dataclass
class FakeCluster:
    """A fake API client that responds from ``objects`` and ``view``.

    A watch first yields the existing objects, then ``changes``, and then blocks.
    """

    objects: dict[Ref, pb.Object] = field(default_factory=dict)
    view: api.StatusResponse = field(default_factory=api.StatusResponse)
    later_views: list[api.StatusResponse] = field(default_factory=list)
    """The views that ``watch_status`` yields after ``view``."""
    uncommitted: list[pb.Event] = field(default_factory=list)
    """The events that a listing adds if ``view`` is the observation of a member without a leader."""
    changes: list[Callable[[FakeCluster], Sequence[api.Change]]] = field(default_factory=list)
    operations: list[pb.OperationSpec] = field(default_factory=list)
    what_if_requests: list[api.WhatIfRequest] = field(default_factory=list)
    forecasts: dict[str, api.WhatIfResponse] = field(default_factory=dict)
    """The what-if responses by the name of the lost node. The empty key holds the response for an operation."""
    comparison: api.DifferencesResponse = field(default_factory=api.DifferencesResponse)
    acceptances: list[api.AcceptDifferencesRequest] = field(default_factory=list)
    applied: list[tuple[list[str], bool, bool]] = field(default_factory=list)
    deleted: list[Ref] = field(default_factory=list)
    tried_monitors: list[tuple[str, str, str, mpb.MonitorSpec | None]] = field(default_factory=list)
    monitor_errors: dict[str, str] = field(default_factory=dict)
    """The error that a monitor reports when it is tried, by node."""
    deferred: list[Ref] = field(default_factory=list)
    """An object that the first ``apply`` defers, followed by the object that it waits for."""
    connect_error: Exception | None = None
    watch_error: Exception | None = None
    """The error that a watch raises after ``changes``, as if all servers were lost after the change was made."""
    ends_watch: bool = False
    status_watch_hangs: bool = False
    """Whether ``watch_status`` blocks after its last view, as it does when the server is lost."""

    async def __aenter__(self) -> Self:
        if self.connect_error:
            raise self.connect_error
        return self

    async def __aexit__(self, *_: object) -> None: ...

    def put(
        self, *messages: pb.Group | pb.VirtualIP | pb.Application | pb.Event | pb.Operation | pb.Node | pb.Monitor
    ) -> None:
        for message in messages:
            obj = wrap(message)
            self.objects[ref_of(obj)] = obj

    async def apply(
        self, objects: Sequence[pb.Object], *, dry_run: bool = False, prune: bool = False, in_steps: bool = False
    ) -> api.ApplyResponse:
        self.applied.append(([str(ref_of(obj)) for obj in objects], dry_run, prune))
        response = api.ApplyResponse()
        for obj in objects:
            ref = ref_of(obj)
            if in_steps and self.deferred[:1] == [ref]:
                response.results.add(key=ref.key(), action="waiting", waits_for=self.deferred.pop().key())
                self.deferred.clear()
                continue
            action = "configured" if ref in self.objects else "created"
            response.results.add(key=ref.key(), action=action)
            if not dry_run:
                self.objects[ref] = copy_object(obj)
        return response

    async def list(
        self, kind: str = "", group: str = "", *, limit: int = 0, stale: bool = False, observed: bool = False,
        events: api.EventFilter | None = None, labels: Mapping[str, str] | None = None,
    ) -> api.ListResponse:  # fmt: skip
        """List objects like an older server, which ignores the event filter and the labels."""
        matching = [
            obj
            for ref, obj in sorted(self.objects.items())
            if kind in ("", ref.kind) and (not group or group_of(obj) == group)
        ]
        newest = sorted(matching, key=lambda obj: -metadata(obj).resource_version)
        response = api.ListResponse(objects=newest[:limit] if limit else matching, resource_version=7)
        if observed and self.view.cluster.observed:
            response.member = self.view.cluster.member
            response.objects.extend(map(wrap, self.uncommitted if kind == "Event" else ()))
        return response

    async def get(self, kind: str, name: str, group: str = "") -> pb.Object:
        obj = self.objects.get(Ref(kind, group, name))
        if obj is None:
            raise NotFound(f"{kind} {name!r} does not exist")
        return obj

    async def watch(
        self, kinds: Sequence[str] = (), group: str = "", *, events: api.EventFilter | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> AsyncIterator[api.WatchResponse]:  # fmt: skip
        if self.watch_error and not self.changes:
            raise self.watch_error
        initial = [
            api.Change(type=api.WatchResponse.ADDED, object=obj)
            for ref, obj in sorted(self.objects.items())
            if ref.kind in (kinds or KINDS) and (not group or group_of(obj) == group)
        ]
        yield api.WatchResponse(changes=[*initial, api.Change(type=api.WatchResponse.SYNCED)])
        for change in self.changes:
            yield api.WatchResponse(changes=change(self))
        if self.watch_error:
            raise self.watch_error
        if not self.ends_watch:
            await anyio.sleep_forever()

    async def differences(self, group: str) -> api.DifferencesResponse:
        return self.comparison

    async def accept_differences(self, request: api.AcceptDifferencesRequest) -> api.DifferencesResponse:
        self.acceptances.append(request)
        return self.comparison

    async def try_monitor(
        self, node: str, group: str, name: str, spec: mpb.MonitorSpec | None = None
    ) -> api.TryMonitorResponse:
        self.tried_monitors.append((node, group, name, spec))
        error = self.monitor_errors.get(node, "")
        response = api.TryMonitorResponse(node=node, trouble=error, detail="" if error else "12 ms")
        response.took.FromMilliseconds(20)
        return response

    async def delete(self, ref: Ref) -> api.DeleteResponse:
        if ref not in self.objects:
            raise NotFound(f"{ref}: does not exist")
        self.deleted.append(ref)
        return api.DeleteResponse()

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        self.operations.append(spec)
        operation = pb.Operation(spec=spec)
        operation.metadata.name = "op-1"
        operation.metadata.resource_version = 5
        operation.status.state = "Pending"
        return operation

    async def what_if(self, request: api.WhatIfRequest) -> api.WhatIfResponse:
        self.what_if_requests.append(request)
        return self.forecasts.get(request.lost or request.unplugged.node, api.WhatIfResponse())

    async def status(self, group: str = "", *, timeout: float = 0) -> api.StatusResponse:
        return self.view

    async def watch_status(self, group: str = "") -> AsyncIterator[api.StatusResponse]:
        yield self.view
        for view in self.later_views:
            yield view
        if self.status_watch_hangs:
            await anyio.sleep_forever()


def operation_ends(
    state: str, message: str = "", milliseconds: int = 0
) -> Callable[[FakeCluster], Sequence[api.Change]]:
    """Return a change that moves the most recently requested operation to ``state``."""

    def change(cluster: FakeCluster) -> Sequence[api.Change]:
        operation = pb.Operation(spec=cluster.operations[-1])
        operation.metadata.name = "op-1"
        operation.status.state, operation.status.message = state, message
        if milliseconds:
            operation.status.duration.FromMilliseconds(milliseconds)
        return [api.Change(type=api.WatchResponse.MODIFIED, object=wrap(operation))]

    return change


def modified(message: pb.Group | pb.VirtualIP) -> Callable[[FakeCluster], Sequence[api.Change]]:
    """Return a change that reports ``message`` as the object's new state."""
    return lambda _: [api.Change(type=api.WatchResponse.MODIFIED, object=wrap(message))]


def deleted(message: pb.Group | pb.VirtualIP) -> Callable[[FakeCluster], Sequence[api.Change]]:
    """Return a change that reports the deletion of the object."""
    return lambda _: [api.Change(type=api.WatchResponse.DELETED, object=wrap(message))]


__all__ = ["FakeCluster", "contract_view", "deleted", "modified", "operation_ends", "web_group", "web_ip"]
