"""The API client, used by the CLI, the agents and the tests.

Any server of the cluster can handle a request. The client finds one that responds, retries where that is safe until the
deadline (:mod:`hasys.api.client.rpc_caller`), and raises the errors of ``hasys.model.errors``.
"""

import secrets
import time
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import aclosing
from typing import Self

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.client.certificate_renewal import renew_if_due
from hasys.api.client.context import TIMEOUT, Context, from_node_config, load_context
from hasys.api.client.impersonation import ON_BEHALF_KEY, validated_user
from hasys.api.client.manager_enrollment import join_manager, keep_servers
from hasys.api.client.resumable_watch import WatchMerger
from hasys.api.client.rpc_caller import ServerPool
from hasys.api.client.status_delta_merger import StatusMerger
from hasys.api.schema.errors import UnknownKind
from hasys.api.schema.event_filter import compile_filter
from hasys.api.schema.kinds import MEMBER_KINDS, Ref
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.v1 import api_pb2
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

__all__ = ["TIMEOUT", "Client", "Context", "from_node_config", "join_manager", "keep_servers", "load_context"]

MEMBERS_TIMEOUT = 20.0
"""The timeout of a membership change, in seconds. The leader may have to transfer leadership first."""

INVENTORY_TIMEOUT = 20.0
"""The timeout in seconds for a busy machine to return its inventory or the result of a monitor."""

STATUS_IDLE_SECONDS = 10.0
"""The time without a response after which a status watch is restarted. The server sends one every second."""
_SESSION_ID = secrets.token_hex(8)
"""Identifies this process, because the send times in its reports come from its own monotonic clock."""


class Client(ServerPool):
    """An asynchronous client of the cluster API. Every unary call takes a ``timeout`` in seconds.

    Example::

        async with Client(context) as client:
            await client.list("Group")
    """

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()
        if not any(error):  # At the end, the renewal delays no urgent request.
            await renew_if_due(self.context)

    def on_behalf(self, name: str, groups: Iterable[str] = (), *, elevated: bool = False) -> Client:
        """Return a client that shares these connections and acts on behalf of a user.

        ``groups`` are the user's groups in a directory service, and ``elevated`` states that the user has just
        confirmed their identity. This requires a manager's certificate. The call is cheap, so create one client per
        request. Raise ``Invalid`` for a name that spans several lines.
        """
        return self.with_metadata(((ON_BEHALF_KEY, validated_user(name, groups, elevated=elevated).encode()),))

    # ------------------------------------------------------------ Resources
    async def apply(
        self,
        objects: Sequence[pb.Object],
        *,
        dry_run: bool = False,
        prune: bool = False,
        in_steps: bool = False,
        create_only: bool = False,
        timeout: float = TIMEOUT,
    ) -> api_pb2.ApplyResponse:
        """Create or update the objects atomically.

        Raise ``hasys.api.schema.errors.Invalid`` with the faults if any object is invalid. With ``in_steps``, objects
        that need something that another group must release first are skipped and reported as ``waiting``. Send the same
        request again in that case. With ``create_only``, a name that exists is a fault.
        """
        request = api_pb2.ApplyRequest(objects=objects, dry_run=dry_run, prune=prune, in_steps=in_steps)
        request.create_only = create_only
        return await self.call(
            "/hasys.v1.Resources/Apply", request, api_pb2.ApplyResponse, timeout, changes=not dry_run
        )

    async def get(
        self, kind: str, name: str, group: str = "", *, stale: bool = False, timeout: float = TIMEOUT
    ) -> pb.Object:
        """Return one object, or raise ``NotFound``.

        With ``stale``, return the server's local copy, however old it is.
        """
        request = api_pb2.GetRequest(
            key=pb.Key(kind=kind, group=group, name=name), consistency=_read_consistency_level(stale)
        )
        return await self.call("/hasys.v1.Resources/Get", request, pb.Object, timeout)

    async def list(
        self,
        kind: str = "",
        group: str = "",
        *,
        limit: int = 0,
        stale: bool = False,
        observed: bool = False,
        events: api_pb2.EventFilter | None = None,
        labels: Mapping[str, str] | None = None,
        timeout: float = TIMEOUT,
    ) -> api_pb2.ListResponse:
        """List the objects of a kind that belong to a group and have all of the ``labels``.

        An empty ``kind`` or ``group`` matches everything, and ``events`` filters the events. With ``stale``, the server
        responds from its local state, which needs neither a leader nor quorum. With ``observed``, it does so only if
        no server has a leader, and adds its node's uncommitted events. A server that is too old for a kind of resource
        has none.
        """
        request = api_pb2.ListRequest(
            kind=kind,
            group=group,
            limit=limit,
            consistency=api_pb2.Observed if observed else _read_consistency_level(stale),
            events=events,
            labels=labels,
        )
        try:
            path = "/hasys.v1.Resources/List"
            return await self.call(path, request, api_pb2.ListResponse, timeout, best=lambda found: not found.member)
        except UnknownKind:
            if kind not in MEMBER_KINDS:
                raise
            return api_pb2.ListResponse()

    async def delete(self, ref: Ref, *, version: int = 0, timeout: float = TIMEOUT) -> api_pb2.DeleteResponse:
        """Request the deletion of an object, only at ``version`` if that is given.

        Raise ``NotFound`` if it is missing.
        """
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
        """Send a node's observations. The response lists the items that were refused."""
        request = api_pb2.ReportRequest(
            node=node, statuses=statuses, events=events, monitors=results, figures=figures, runs=runs, copies=copies,
            patience=duration(timeout), sent=duration(time.monotonic()), session=_SESSION_ID,
            certificate_ends=certificate_ends, drills=drills,
        )  # fmt: skip
        return await self.call("/hasys.v1.Resources/Report", request, api_pb2.ReportResponse, timeout, changes=True)

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest, *, timeout: float = TIMEOUT) -> pb.Copies:
        """Change the record of which database replicas may take over, for the node that runs the group.

        Raise ``Refused`` if not allowed.
        """
        return await self.call(
            "/hasys.v1.Resources/ChangeCopies", request, pb.Copies, timeout, changes=True
        )  # fmt: skip

    async def change_copy_set(
        self, request: api_pb2.ChangeCopySetRequest, *, timeout: float = TIMEOUT
    ) -> api_pb2.ChangeCopySetResponse:
        """Change the in-sync set of a group's directories for the primary.

        A refusal is returned in the response. After any exception, the outcome of the request is unknown.
        """
        return await self.call(
            "/hasys.v1.Resources/ChangeCopySet", request, api_pb2.ChangeCopySetResponse, timeout, changes=True
        )

    async def save_file(
        self, request: api_pb2.SaveFileRequest, *, timeout: float = TIMEOUT
    ) -> api_pb2.SaveFileResponse:
        """Store the text of a ConfigFile that was edited on the node that runs its group. May raise ``Refused``."""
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
        """Yield the existing objects as ADDED, then SYNCED, then every change, indefinitely.

        The watch resumes after a lost connection. If the server no longer has the history, the client lists again and
        yields only the differences, including DELETED for objects that disappeared in the meantime.

        With ``events.after``, the watch starts with the events after that one. ``missed_events`` in a response counts
        the events that are no longer retained, also after a lost connection. With ``labels``, only objects that have
        all of them are reported, and an object that loses one is DELETED. ``node`` names the node whose agent is
        watching; a large cluster sends an agent only what concerns its node.

        Raise errors that a retry cannot fix (``Denied``, ``Invalid``). Raise ``Unavailable`` if the first response does
        not arrive within ``Context.patience``.
        """
        event_filter = api_pb2.EventFilter()
        if events is not None:
            event_filter.CopyFrom(events)
        merger = WatchMerger(compile_filter(event_filter), labels)  # an older leader ignores the filter
        omitted: set[str] = set()  # The kinds of resources for which the present server is too old.
        is_retry = False

        def request() -> api_pb2.WatchRequest:
            nonlocal is_retry
            if not is_retry:  # The stream has broken, perhaps for the upgrade of that server.
                omitted.clear()
            is_retry = False
            if merger.version == 0:
                merger.relist()
                event_filter.after = merger.cursor or event_filter.after  # skip events that were already delivered
            request_filter = event_filter if event_filter.ListFields() else None
            wanted = [kind for kind in kinds if kind not in omitted]
            return api_pb2.WatchRequest(
                kinds=wanted, group=group, events=request_filter, labels=labels, node=node, **{"from": merger.version}
            )

        while True:
            responses = self.follow(
                "/hasys.v1.Resources/Watch", request, api_pb2.WatchResponse, merger.relist, on_open=merger.on_open
            )
            try:
                async with aclosing(responses):
                    async for response in responses:
                        merged = merger.merge(response)
                        if merged.changes or merged.missed_events:
                            yield merged
                return
            except UnknownKind as error:
                remaining = set(kinds) - omitted
                if error.kind not in MEMBER_KINDS or not remaining > {error.kind}:  # No kinds would mean all.
                    raise
                omitted.add(error.kind)
                is_retry = True

    # ------------------------------------------------------------ Operations and Status
    async def create_operation(self, spec: pb.OperationSpec, *, timeout: float = TIMEOUT) -> pb.Operation:
        """Request an operation. It is created at most once, however often the connection breaks."""
        request = api_pb2.CreateOperationRequest(spec=spec, request_id=secrets.token_hex(12))
        return await self.call("/hasys.v1.Operations/Create", request, pb.Operation, timeout, changes=True)

    async def list_operations(
        self, group: str = "", *, limit: int = 0, timeout: float = TIMEOUT
    ) -> api_pb2.ListOperationsResponse:
        """Return the operations of a group (empty: of all groups), newest first."""
        request = api_pb2.ListOperationsRequest(group=group, limit=limit)
        return await self.call("/hasys.v1.Operations/List", request, api_pb2.ListOperationsResponse, timeout)

    async def what_if(self, request: api_pb2.WhatIfRequest, *, timeout: float = TIMEOUT) -> api_pb2.WhatIfResponse:
        """Predict the effect of an operation, or of the loss of a node, without changing anything."""
        return await self.call("/hasys.v1.WhatIf/Ask", request, api_pb2.WhatIfResponse, timeout)

    async def status(self, group: str = "", *, timeout: float = TIMEOUT) -> api_pb2.StatusResponse:
        """Return what ``hasys status`` shows. Without quorum (``cluster.quorum``), return one server's stored state."""
        request = api_pb2.StatusRequest(group=group)
        return await self.call(
            "/hasys.v1.Status/Get", request, api_pb2.StatusResponse, timeout,
            best=lambda response: bool(response.cluster.quorum),
        )  # fmt: skip

    # ------------------------------------------------------------ Differences
    async def differences(self, group: str, *, timeout: float = TIMEOUT) -> api_pb2.DifferencesResponse:
        """Return how the other nodes of a group differ from its Active."""
        request = api_pb2.GetDifferencesRequest(group=group)
        return await self.call("/hasys.v1.Differences/Get", request, api_pb2.DifferencesResponse, timeout)

    async def accept_differences(
        self, request: api_pb2.AcceptDifferencesRequest, *, timeout: float = TIMEOUT
    ) -> api_pb2.DifferencesResponse:
        """Accept differences or revoke their acceptance. Raise ``NotFound`` for a key that does not differ."""
        path = "/hasys.v1.Differences/Accept"
        return await self.call(path, request, api_pb2.DifferencesResponse, timeout, changes=True)

    async def exchange_facts(
        self, request: api_pb2.ExchangeFactsRequest, *, timeout: float = TIMEOUT
    ) -> api_pb2.ExchangeFactsResponse:
        """Send a node's facts for the comparison, and return what else the node must examine. Repeating is safe."""
        return await self.call("/hasys.v1.Differences/Exchange", request, api_pb2.ExchangeFactsResponse, timeout)

    # ------------------------------------------------------------ Nodes
    async def inventory(
        self, node: str, paths: Sequence[str] = (), *, timeout: float = INVENTORY_TIMEOUT
    ) -> api_pb2.InventoryResponse:
        """Return current facts about a node's machine, such as its interfaces, and what exists at ``paths``.

        Raise ``Refused`` if it does not respond.
        """
        request = api_pb2.InventoryRequest(node=node, paths=paths)
        return await self.call("/hasys.v1.Nodes/Inventory", request, api_pb2.InventoryResponse, timeout)

    async def task(self, node: str, task_id: str, *, timeout: float = TIMEOUT) -> api_pb2.Task:
        """Return a task of a node with its output. Raise ``NotFound``, or ``Refused`` if the node does not respond."""
        return await self.call("/hasys.v1.Tasks/Get", api_pb2.TaskRequest(node=node, id=task_id), api_pb2.Task, timeout)

    async def tasks(self, node: str, *, timeout: float = TIMEOUT) -> Sequence[api_pb2.Task]:
        """Return the tasks of a node without their input and output, newest first."""
        request = api_pb2.ListTasksRequest(node=node)
        return list((await self.call("/hasys.v1.Tasks/List", request, api_pb2.ListTasksResponse, timeout)).tasks)

    async def approve_task(self, task: api_pb2.Task, *, timeout: float = TIMEOUT) -> api_pb2.Task:
        """Start a task that waits for approval. Raise ``Refused`` if it was withdrawn or has expired."""
        request = api_pb2.ApproveTaskRequest(node=task.node, id=task.id, created=task.created)
        return await self.call("/hasys.v1.Tasks/Approve", request, api_pb2.Task, timeout)

    async def cancel_task(self, task: api_pb2.Task, *, timeout: float = TIMEOUT) -> api_pb2.Task:
        """Withdraw a task that waits for approval, or interrupt a running one."""
        request = api_pb2.TaskRequest(node=task.node, id=task.id)
        return await self.call("/hasys.v1.Tasks/Cancel", request, api_pb2.Task, timeout)

    def logs(self, node: str, *, lines: int = 0, follow: bool = False) -> AsyncIterator[api_pb2.LogsResponse]:
        """Stream the latest log lines of the hasys processes on a node and, with ``follow``, every new line.

        The stream is not resumed if the connection breaks.
        """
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
        """Run a monitor's check once on a node, using ``spec`` if it is given. The result triggers no action."""
        request = api_pb2.TryMonitorRequest(node=node, group=group, name=name, spec=spec)
        return await self.call("/hasys.v1.Nodes/TryMonitor", request, api_pb2.TryMonitorResponse, timeout)

    async def list_ocf_agents(self, node: str, *, timeout: float = INVENTORY_TIMEOUT) -> api_pb2.ListOcfAgentsResponse:
        """List the OCF resource agents that are installed on a node."""
        request = api_pb2.ListOcfAgentsRequest(node=node)
        return await self.call("/hasys.v1.Nodes/ListOcfAgents", request, api_pb2.ListOcfAgentsResponse, timeout)

    async def describe_ocf_agent(
        self, node: str, agent: str, check: Sequence[pb.OcfResource] = (), *, timeout: float = INVENTORY_TIMEOUT
    ) -> api_pb2.DescribeOcfAgentResponse:
        """Return the metadata of an agent on a node, and the errors that it reveals in the resources of ``check``.

        Raise ``NotFound`` if the node does not have the agent.
        """
        request = api_pb2.DescribeOcfAgentRequest(node=node, agent=agent, check=check)
        return await self.call("/hasys.v1.Nodes/DescribeOcfAgent", request, api_pb2.DescribeOcfAgentResponse, timeout)

    async def get_ca(self, node: str, *, include_key: bool = False, timeout: float = TIMEOUT) -> api_pb2.GetCaResponse:
        """Return whether a node's machine has the CA key.

        ``include_key`` needs an administrator's certificate, and a context whose only server is that node.
        """
        request = api_pb2.GetCaRequest(node=node, include_key=include_key)
        return await self.call("/hasys.v1.Nodes/GetCa", request, api_pb2.GetCaResponse, timeout)

    # ------------------------------------------------------------ Maintenance
    async def members(self, *, timeout: float = TIMEOUT) -> api_pb2.ListMembersResponse:
        """List the members of the cluster."""
        request = api_pb2.ListMembersRequest()
        return await self.call("/hasys.v1.Maintenance/ListMembers", request, api_pb2.ListMembersResponse, timeout)

    async def confirm_site(self, *, timeout: float = TIMEOUT) -> api_pb2.ConfirmSiteResponse:
        """Confirm that no other site has taken over. Raise ``Refused`` if one has and is serving."""
        request = api_pb2.ConfirmSiteRequest()
        path = "/hasys.v1.Maintenance/ConfirmSite"
        return await self.call(path, request, api_pb2.ConfirmSiteResponse, timeout, changes=True)

    async def resolve_divergence(self, group: str, ids: Sequence[str], *, put_back: bool = False) -> None:
        """Record that a user has chosen a side for these ``diverged_writes`` of the group. This changes no data."""
        request = api_pb2.ResolveDivergenceRequest(group=group, ids=ids, put_back=put_back)
        path = "/hasys.v1.Maintenance/ResolveDivergence"
        await self.call(path, request, api_pb2.ResolveDivergenceResponse, TIMEOUT, changes=True)

    async def yield_site(self, *, timeout: float = TIMEOUT) -> api_pb2.YieldSiteResponse:
        """Make this site yield to another site that has taken over. Raise ``Refused`` if no other site is serving."""
        request = api_pb2.YieldSiteRequest()
        path = "/hasys.v1.Maintenance/YieldSite"
        return await self.call(path, request, api_pb2.YieldSiteResponse, timeout, changes=True)

    async def move_site(
        self, to: str, *, check: bool = False, plan: bool = False, prepare: bool = False, timeout: float = TIMEOUT
    ) -> api_pb2.MoveSiteResponse:
        """Switch over to the site of the member ``to``. Raise ``Refused`` if that member cannot lead there.

        ``check`` only reports the obstacles. ``plan`` reports those that would remain after ``prepare``. ``prepare``
        brings the replicas at that site in sync while the groups keep running; repeat it until nothing is pending, then
        stop the groups.
        """
        check = check or plan or prepare
        request = api_pb2.MoveSiteRequest(to=to, check=check, plan=plan, prepare=prepare)
        path = "/hasys.v1.Maintenance/MoveSite"
        return await self.call(path, request, api_pb2.MoveSiteResponse, timeout, changes=not check)

    async def add_member(
        self, name: str, spec: pb.NodeSpec, *, new_machine: bool = False, timeout: float = MEMBERS_TIMEOUT
    ) -> api_pb2.ChangeMemberResponse:
        """Add a member or change its addresses. Raise ``Refused`` with the reason if that is not possible."""
        request = api_pb2.AddMemberRequest(name=name, spec=spec, new_machine=new_machine)
        return await self.call(
            "/hasys.v1.Maintenance/AddMember", request, api_pb2.ChangeMemberResponse, timeout, changes=True
        )

    async def set_policy(
        self, policy: pb.PolicyMode | None, *, timeout: float = TIMEOUT, accept_loss: bool = False
    ) -> None:
        """Begin to change the policy of a two-node cluster, or with None to undo the change in progress.

        The change is complete when the status has no ``policy_change``. Raise ``Refused`` with the reason.
        ``accept_loss`` allows the policy ``gateway`` on virtual machines.
        """
        request = api_pb2.SetPolicyRequest(policy=policy, undo=policy is None, accept_loss=accept_loss)
        await self.call("/hasys.v1.Maintenance/SetPolicy", request, api_pb2.SetPolicyResponse, timeout, changes=True)

    async def remove_member(
        self, name: str, *, timeout: float = MEMBERS_TIMEOUT, policy: pb.PolicyMode | None = None
    ) -> api_pb2.ChangeMemberResponse:
        """Remove a member. Raise ``NotFound`` if it does not exist, or ``Refused`` with the reason.

        If two servers remain, they get ``policy``, or else the policy ``safe``.
        """
        request = api_pb2.RemoveMemberRequest(name=name, policy=policy)
        return await self.call(
            "/hasys.v1.Maintenance/RemoveMember", request, api_pb2.ChangeMemberResponse, timeout, changes=True,
            absent=lambda: api_pb2.ChangeMemberResponse(),
        )  # fmt: skip

    def backup(self) -> AsyncIterator[api_pb2.BackupResponse]:
        """Stream the entire state as a header, data and a checksum.

        The stream is not resumed if the connection breaks.
        """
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
        """Yield the status now, after each change and once a second. Resume and raise errors like :meth:`watch`.

        ``groups`` limits the status to those of the named groups that exist.

        With ``changes_only``, which is meant for large clusters, the server sends only what changed and the client
        reassembles the full status. That status lacks ``lease.remaining`` and ``guard.lag``, and includes node metrics
        only with ``figures``.

        ``differences`` does the same but yields the responses as the server sends them. A response without ``changes``
        is a full status, which comes first and after a lost connection.
        """
        request = api_pb2.StatusRequest(
            group=group, groups=groups, changes_only=changes_only or differences, figures=figures
        )  # fmt: skip
        merger = StatusMerger() if changes_only and not differences else None
        responses = self.follow(
            "/hasys.v1.Status/Watch", lambda: request, api_pb2.StatusResponse, relist=lambda: None,
            best=lambda response: response.cluster.quorum or not response.HasField("cluster"),
            quiet=STATUS_IDLE_SECONDS,
        )  # fmt: skip
        async with aclosing(responses):
            async for response in responses:
                yield response if merger is None else merger.merge(response)


def _read_consistency_level(stale: bool) -> api_pb2.Consistency.ValueType:
    return api_pb2.Stale if stale else api_pb2.Linearizable
