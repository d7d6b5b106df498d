"""The client that everything of hasys uses: CLI, agents, tests. Several servers, any of them serves.

It finds a server that answers, repeats what may be repeated until the deadline (:mod:`hasys.api.client.calling`), and
raises ``hasys.model.errors``.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import aclosing
from typing import Self

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.client.behalf import ON_BEHALF_KEY, validated_user
from hasys.api.client.calling import ServerPool
from hasys.api.client.context import TIMEOUT, Context, from_node_config, load_context
from hasys.api.client.managers import join_manager, keep_servers
from hasys.api.client.statuses import StatusMerger
from hasys.api.client.watching import WatchMerger
from hasys.api.schema.convert import duration
from hasys.api.schema.eventfilter import compile_filter
from hasys.api.schema.kinds import Ref
from hasys.v1 import api_pb2
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

__all__ = ["TIMEOUT", "Client", "Context", "from_node_config", "join_manager", "keep_servers", "load_context"]

MEMBERS_TIMEOUT = 20.0
"""Seconds for a change of the members: the leader may have to hand over first."""

INVENTORY_TIMEOUT = 20.0
"""Seconds until a busy machine has said what it has, or what a monitor sees there."""

STATUS_IDLE_SECONDS = 10.0
"""Seconds without a status after which its watch is begun anew: one is due each second."""
_SESSION_ID = secrets.token_hex(8)
"""Of this process, whose monotonic clock dates its reports."""


class Client(ServerPool):
    """``async with Client(context) as client: await client.list("Group")``. Every call takes ``timeout`` in seconds."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()

    def on_behalf(self, name: str, groups: Iterable[str] = ()) -> Client:
        """A client over the same connections that asks for a person, who is in these groups of a directory: with a
        manager's certificate. Costs nothing: make one per request. Raises ``Invalid`` for a name of several lines."""
        return self.with_metadata(((ON_BEHALF_KEY, validated_user(name, groups).encode()),))

    # ------------------------------------------------------------ Resources
    async def apply(
        self,
        objects: Sequence[pb.Object],
        *,
        dry_run: bool = False,
        prune: bool = False,
        in_steps: bool = False,
        timeout: float = TIMEOUT,
    ) -> api_pb2.ApplyResponse:
        """All objects or none. Raises ``hasys.api.schema.errors.Invalid`` with the faults. ``in_steps``: what another
        group must let go of first is left out and said to be ``waiting``: send the same again then."""
        request = api_pb2.ApplyRequest(objects=objects, dry_run=dry_run, prune=prune, in_steps=in_steps)
        return await self.call(
            "/hasys.v1.Resources/Apply", request, api_pb2.ApplyResponse, timeout, changes=not dry_run
        )

    async def get(
        self, kind: str, name: str, group: str = "", *, stale: bool = False, timeout: float = TIMEOUT
    ) -> pb.Object:
        """One object. Raises ``NotFound``. With ``stale``: as the asked server has it, however old."""
        request = api_pb2.GetRequest(key=pb.Key(kind=kind, group=group, name=name), consistency=_consistency(stale))
        return await self.call("/hasys.v1.Resources/Get", request, pb.Object, timeout)

    async def list(
        self,
        kind: str = "",
        group: str = "",
        *,
        limit: int = 0,
        stale: bool = False,
        events: api_pb2.EventFilter | None = None,
        labels: Mapping[str, str] | None = None,
        timeout: float = TIMEOUT,
    ) -> api_pb2.ListResponse:
        """Objects of a kind (empty: all) about a group (empty: all) that have all of these ``labels``; of ``events``
        those that the filter lets through. With ``stale``: as the asked server has them, without a leader or majority.
        """
        request = api_pb2.ListRequest(
            kind=kind, group=group, limit=limit, consistency=_consistency(stale), events=events, labels=labels
        )  # fmt: skip
        return await self.call("/hasys.v1.Resources/List", request, api_pb2.ListResponse, timeout)

    async def delete(self, ref: Ref, *, version: int = 0, timeout: float = TIMEOUT) -> api_pb2.DeleteResponse:
        """Ask for deletion; with a version only if that is the object's. Raises ``NotFound``."""
        request = api_pb2.DeleteRequest(key=ref.key(), resource_version=version)
        return await self.call(
            "/hasys.v1.Resources/Delete", request, api_pb2.DeleteResponse, timeout, changes=True,
            absent=lambda: api_pb2.DeleteResponse(),
        )  # fmt: skip

    async def report(
        self,
        node: str,
        statuses: Sequence[api_pb2.StatusReport] = (),
        events: Sequence[pb.Event] = (),
        *,
        runs: Sequence[api_pb2.RunReport] = (),
        results: Sequence[api_pb2.MonitorReport] = (),
        copies: Sequence[api_pb2.CopyReport] = (),
        drills: Sequence[pb.DrillReport] = (),
        figures: mpb.NodeFigures | None = None,
        certificate_ends: Timestamp | None = None,
        timeout: float = TIMEOUT,
    ) -> api_pb2.ReportResponse:
        """What a node sees; the answer names the refused items."""
        request = api_pb2.ReportRequest(
            node=node, statuses=statuses, events=events, monitors=results, figures=figures, runs=runs, copies=copies,
            patience=duration(timeout), sent=duration(time.monotonic()), session=_SESSION_ID,
            certificate_ends=certificate_ends, drills=drills,
        )  # fmt: skip
        return await self.call("/hasys.v1.Resources/Report", request, api_pb2.ReportResponse, timeout, changes=True)

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest, *, timeout: float = TIMEOUT) -> pb.Copies:
        """Which copies of a database may take over, as the node that runs its group asks. Raises ``Refused``."""
        return await self.call(
            "/hasys.v1.Resources/ChangeCopies", request, pb.Copies, timeout, changes=True
        )  # fmt: skip

    async def change_copy_set(
        self, request: api_pb2.ChangeCopySetRequest, *, timeout: float = TIMEOUT
    ) -> api_pb2.ChangeCopySetResponse:
        """Which copies of a group's directories have everything, as the node asks that writes. An answer says why it
        was refused; whatever is raised leaves open what became of it."""
        return await self.call(
            "/hasys.v1.Resources/ChangeCopySet", request, api_pb2.ChangeCopySetResponse, timeout, changes=True
        )

    async def save_file(
        self, request: api_pb2.SaveFileRequest, *, timeout: float = TIMEOUT
    ) -> api_pb2.SaveFileResponse:
        """The text of a ConfigFile, as the node that runs its group found it edited. Raises ``Refused``."""
        return await self.call(
            "/hasys.v1.Resources/SaveFile", request, api_pb2.SaveFileResponse, timeout, changes=True
        )  # fmt: skip

    async def watch(
        self,
        kinds: Sequence[str] = (),
        group: str = "",
        *,
        events: api_pb2.EventFilter | None = None,
        labels: Mapping[str, str] | None = None,
        node: str = "",
    ) -> AsyncIterator[api_pb2.WatchResponse]:
        """Changes for ever: what there is as ADDED, SYNCED, then each change. A lost connection is resumed. When the
        history is gone it lists again by itself and gives only the differences (DELETED for what went meanwhile).
        Raises what repeating cannot mend (``Denied``, ``Invalid``), and ``Unavailable`` when even the first answer does
        not come within the context's patience.

        With ``events.after`` it begins with the events after that one; ``missed_events`` of an answer says how many of
        them are not kept any more, also after a lost connection. With ``labels`` only objects that have all of them;
        one that loses any is DELETED. ``node``: whose agent asks; a large cluster tells it only what concerns it."""
        event_filter = api_pb2.EventFilter()
        if events is not None:
            event_filter.CopyFrom(events)
        merger = WatchMerger(
            compile_filter(event_filter), labels
        )  # once more here: a leader of an older version knows no filter

        def request() -> api_pb2.WatchRequest:
            if merger.version == 0:
                merger.relist()
                event_filter.after = merger.cursor or event_filter.after  # what is known already need not come again
            request_filter = event_filter if event_filter.ListFields() else None
            return api_pb2.WatchRequest(
                kinds=kinds, group=group, events=request_filter, labels=labels, node=node, **{"from": merger.version}
            )

        responses = self.follow("/hasys.v1.Resources/Watch", request, api_pb2.WatchResponse, relist=merger.relist)
        async with aclosing(responses):
            async for response in responses:
                merged = merger.merge(response)
                if merged.changes or merged.missed_events:
                    yield merged

    # ------------------------------------------------------------ Operations and Status
    async def create_operation(self, spec: pb.OperationSpec, *, timeout: float = TIMEOUT) -> pb.Operation:
        """Ask for an operation; done at most once however often the connection breaks."""
        request = api_pb2.CreateOperationRequest(spec=spec, request_id=secrets.token_hex(12))
        return await self.call("/hasys.v1.Operations/Create", request, pb.Operation, timeout, changes=True)

    async def list_operations(
        self, group: str = "", *, limit: int = 0, timeout: float = TIMEOUT
    ) -> api_pb2.ListOperationsResponse:
        """Return the operations of a group (empty: of all groups), newest first."""
        request = api_pb2.ListOperationsRequest(group=group, limit=limit)
        return await self.call("/hasys.v1.Operations/List", request, api_pb2.ListOperationsResponse, timeout)

    async def what_if(self, request: api_pb2.WhatIfRequest, *, timeout: float = TIMEOUT) -> api_pb2.WhatIfResponse:
        """What an operation, or the loss of a node, would do now. Changes nothing."""
        return await self.call("/hasys.v1.WhatIf/Ask", request, api_pb2.WhatIfResponse, timeout)

    async def status(self, group: str = "", *, timeout: float = TIMEOUT) -> api_pb2.StatusResponse:
        """What ``hasys status`` shows; without a majority (``cluster.quorum``) what one server has stored."""
        request = api_pb2.StatusRequest(group=group)
        return await self.call(
            "/hasys.v1.Status/Get", request, api_pb2.StatusResponse, timeout,
            best=lambda response: bool(response.cluster.quorum),
        )  # fmt: skip

    # ------------------------------------------------------------ Nodes
    async def inventory(
        self, node: str, paths: Sequence[str] = (), *, timeout: float = INVENTORY_TIMEOUT
    ) -> api_pb2.InventoryResponse:
        """What this machine has now, and what is at these paths. Raises ``Refused`` when it does not answer."""
        request = api_pb2.InventoryRequest(node=node, paths=paths)
        return await self.call("/hasys.v1.Nodes/Inventory", request, api_pb2.InventoryResponse, timeout)

    def logs(self, node: str, *, lines: int = 0, follow: bool = False) -> AsyncIterator[api_pb2.LogsResponse]:
        """What hasys's processes write there: the newest lines, then with ``follow`` every new one. Not resumed when
        the connection breaks."""
        request = api_pb2.LogsRequest(node=node, lines=lines, follow=follow)
        return self.stream("/hasys.v1.Nodes/Logs", request, api_pb2.LogsResponse)

    async def try_monitor(
        self,
        node: str,
        group: str,
        name: str,
        spec: mpb.MonitorSpec | None = None,
        *,
        timeout: float = INVENTORY_TIMEOUT,
    ) -> api_pb2.TryMonitorResponse:
        """What a monitor sees on this node now; with ``spec``: what it would see. Nothing follows from it."""
        request = api_pb2.TryMonitorRequest(node=node, group=group, name=name, spec=spec)
        return await self.call("/hasys.v1.Nodes/TryMonitor", request, api_pb2.TryMonitorResponse, timeout)

    # ------------------------------------------------------------ Maintenance
    async def members(self, *, timeout: float = TIMEOUT) -> api_pb2.ListMembersResponse:
        request = api_pb2.ListMembersRequest()
        return await self.call("/hasys.v1.Maintenance/ListMembers", request, api_pb2.ListMembersResponse, timeout)

    async def confirm_site(self, *, timeout: float = TIMEOUT) -> api_pb2.ConfirmSiteResponse:
        """Swear that no other site has taken over. Raises ``Refused`` when one has, and serves."""
        request = api_pb2.ConfirmSiteRequest()
        path = "/hasys.v1.Maintenance/ConfirmSite"
        return await self.call(path, request, api_pb2.ConfirmSiteResponse, timeout, changes=True)

    async def yield_site(self, *, timeout: float = TIMEOUT) -> api_pb2.YieldSiteResponse:
        """Let this site end: another one has taken over. Raises ``Refused`` when none serves."""
        request = api_pb2.YieldSiteRequest()
        path = "/hasys.v1.Maintenance/YieldSite"
        return await self.call(path, request, api_pb2.YieldSiteResponse, timeout, changes=True)

    async def move_site(
        self, to: str, *, check: bool = False, plan: bool = False, prepare: bool = False, timeout: float = TIMEOUT
    ) -> api_pb2.MoveSiteResponse:
        """Move everything to the site of this member. Raises ``Refused`` when the member cannot lead there.

        ``check`` only reports the obstacles. ``plan`` reports those that would remain after ``prepare``. ``prepare``
        brings the replicas at that site in sync while the groups run; repeat it until nothing waits, then stop them.
        """
        check = check or plan or prepare
        request = api_pb2.MoveSiteRequest(to=to, check=check, plan=plan, prepare=prepare)
        path = "/hasys.v1.Maintenance/MoveSite"
        return await self.call(path, request, api_pb2.MoveSiteResponse, timeout, changes=not check)

    async def add_member(
        self, name: str, spec: pb.NodeSpec, *, timeout: float = MEMBERS_TIMEOUT
    ) -> api_pb2.ChangeMemberResponse:
        """Take a member in, or change its addresses. Raises ``Refused`` with the reason."""
        request = api_pb2.AddMemberRequest(name=name, spec=spec)
        return await self.call(
            "/hasys.v1.Maintenance/AddMember", request, api_pb2.ChangeMemberResponse, timeout, changes=True
        )

    async def remove_member(self, name: str, *, timeout: float = MEMBERS_TIMEOUT) -> api_pb2.ChangeMemberResponse:
        """Let a member go. Raises ``Refused`` with the reason, ``NotFound``."""
        request = api_pb2.RemoveMemberRequest(name=name)
        return await self.call(
            "/hasys.v1.Maintenance/RemoveMember", request, api_pb2.ChangeMemberResponse, timeout, changes=True,
            absent=lambda: api_pb2.ChangeMemberResponse(),
        )  # fmt: skip

    def backup(self) -> AsyncIterator[api_pb2.BackupResponse]:
        """The whole state: header, data, checksum. Not resumed when the connection breaks."""
        return self.stream("/hasys.v1.Maintenance/Backup", api_pb2.BackupRequest(), api_pb2.BackupResponse)

    async def watch_status(
        self,
        group: str = "",
        *,
        groups: Sequence[str] = (),
        changes_only: bool = False,
        differences: bool = False,
        figures: bool = False,
    ) -> AsyncIterator[api_pb2.StatusResponse]:
        """The status now, after each change, and each second; resumed for ever. Raises as ``watch`` does.

        ``groups``: these alone, as far as they exist. ``changes_only``: the server sends only what changed, and each
        answer is made whole again here; for large clusters. It has no ``lease.remaining`` and ``guard.lag``, and the
        nodes' figures only with ``figures``. ``differences``: the same, given as the server sends it; an answer without
        ``changes`` is everything, at the beginning and after a lost connection.
        """
        request = api_pb2.StatusRequest(
            group=group, groups=groups, changes_only=changes_only or differences, figures=figures
        )  # fmt: skip
        merger = StatusMerger() if changes_only and not differences else None
        responses = self.follow(
            "/hasys.v1.Status/Watch", lambda: request, api_pb2.StatusResponse, relist=lambda: None,
            best=lambda response: response.cluster.quorum or not response.HasField("cluster"), quiet=STATUS_IDLE_SECONDS,
        )  # fmt: skip
        async with aclosing(responses):
            async for response in responses:
                yield response if merger is None else merger.merge(response)


def _consistency(stale: bool) -> api_pb2.Consistency.ValueType:
    return api_pb2.Stale if stale else api_pb2.Linearizable
