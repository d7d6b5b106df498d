"""The Resources service: apply, get, list, watch, delete and report."""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace

from hasys.api.schema import group_backups
from hasys.api.schema.cluster_timing import check_watchdogs, complete_timing
from hasys.api.schema.deletion_checks import check_deletion, check_no_restore
from hasys.api.schema.errors import Fault, Invalid, Relist, TooLarge, UnknownKind
from hasys.api.schema.event_filter import compile_filter, parse_cursor
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.hidden_environment import keep_stored_values
from hasys.api.schema.kinds import KINDS, Ref, group_of, has_labels, ref_of, resource_kind, unwrap, unwrap_resource
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.api.schema.quorum_mode_restrictions import check_ttl_for_etcd, check_two_node_replication
from hasys.api.schema.resource_claims import exclude_blocked_objects, find_blocking_resources, find_replaced
from hasys.api.schema.resource_versions import is_in_lower_range
from hasys.api.schema.validation import check_objects
from hasys.api.server.address_conflicts import (
    AddressProbes,
    NewAddressCheck,
    check_address_conflicts,
    infer_interfaces,
    nodes_missing_interface_report,
)
from hasys.api.server.adoption_locks import require_changeable
from hasys.api.server.agent_reports import MAX_AGE_SECONDS, ReportContext, plan_report_mutations
from hasys.api.server.call_context import CallContext, CommandWriter, committed_version_or_raise
from hasys.api.server.config_audit_events import audit_event_mutations, has_same_spec
from hasys.api.server.config_file_edits import keep_stored_content, with_edited_content
from hasys.api.server.event_list import count_expired_after_cursor, select_events
from hasys.api.server.in_sync_set_updates import PeerReports, needs_permission, plan_in_sync_set_change
from hasys.api.server.local_observer import LocalObserver
from hasys.api.server.major_version_updates import is_version_change, plan_version_change
from hasys.api.server.promotion_updates import plan_promotion_change
from hasys.api.server.replica_record_updates import plan_record_change, plan_record_replacement
from hasys.api.server.report_transit_time import DelayEstimator
from hasys.api.server.stream_limits import MAX_AGENT_STREAMS, MAX_STREAMS_PER_AGENT, StreamLimiter
from hasys.api.server.ttl_changes import add_ttl_change
from hasys.config.policy_mode import Mode
from hasys.lease.policy_change import PolicyRecord
from hasys.model import cluster_level
from hasys.model.cluster_view import ClusterView
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, HasysError, NotFound, Unavailable
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.model.timing import Timing
from hasys.store import cluster_policy, last_node
from hasys.store.commit_and_node_metrics_cache import MAX_REPORTS_PER_SECOND, StoreMetrics
from hasys.store.node_watches import NodeWatches
from hasys.store.policy_record_conversion import policy_record_of
from hasys.store.state_machine import ClusterStateMachine
from hasys.store.watch import WatchHub
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

MAX_APPLY_OBJECTS = 5_000
"""The maximum number of objects in one apply request."""
REPORT_WAIT_SECONDS = 3.5
"""The time within which every healthy node has reported its interfaces to a new leader."""
PROBE_WAIT_SECONDS = 3.5
"""The time for which the nodes' address probes are waited for. It leaves room within a client's default timeout."""
MAX_CONFLICT_ATTEMPTS = 5
"""How often a write is attempted if the state keeps changing between the read and the commit."""


class ResourcesService:
    """The handlers of the Resources service. They run only on the leader and are independent of gRPC."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        hub: WatchHub,
        node_watches: NodeWatches,
        writer: CommandWriter,
        streams: StreamLimiter,
        metrics: StoreMetrics,
        policy: str = "",
        *,
        in_etcd: bool = False,
        initial_timing: Timing | None = None,
        get_view: Callable[[], ClusterView | None] = lambda: None,
    ) -> None:
        """Create the service. ``policy`` says how a two-node cluster without a witness continues without quorum."""
        self._machine = machine
        self._hub = hub
        self._initial_timing, self._get_view = initial_timing, get_view
        self._node_watches = node_watches
        self._agent_streams = StreamLimiter(MAX_AGENT_STREAMS, MAX_STREAMS_PER_AGENT)
        self._writer = writer
        self._streams = streams
        self._metrics = metrics
        self._newest_statuses: dict[str, tuple[str, float]] = {}
        """The session and the send time of each node's newest report that had statuses."""
        self._peer_reports = PeerReports()
        self._initial_mode, self._in_etcd = Mode(policy), in_etcd
        self._delays = DelayEstimator(time.monotonic)
        self.find_observer: Callable[[], LocalObserver | None] = lambda: None
        """Returns the source of this node's uncommitted events, or None on the leader."""
        self.address_probes: AddressProbes | None = None
        """Asks the nodes' networks for new addresses. None if the cluster is on no network."""

    @property
    def _policy(self) -> PolicyRecord:
        return policy_record_of(self._machine.cluster()) or PolicyRecord(self._initial_mode)

    # ------------------------------------------------------------ reads
    async def get(self, request: api_pb2.GetRequest, call: CallContext) -> pb.Object:
        return self._require_object(Ref.of_key(request.key))

    async def list(self, request: api_pb2.ListRequest, call: CallContext) -> api_pb2.ListResponse:
        """Return the objects of a kind and group, and the version from which to watch."""
        if request.kind and request.kind not in KINDS:
            raise _unknown_kind(request.kind)
        version = self._machine.revision
        observer = self.find_observer() if request.consistency == api_pb2.Observed else None
        member = observer.node if observer else ""
        if request.labels:  # events have no labels
            candidates = self._machine.list(request.kind, request.group)
            objects = [obj for obj in candidates if has_labels(obj, request.labels)][: request.limit or None]
            return api_pb2.ListResponse(objects=objects, resource_version=version, member=member)
        if not request.HasField("events") and observer is None:
            objects = self._machine.list(request.kind, request.group, request.limit)
            return api_pb2.ListResponse(objects=objects, resource_version=version)
        matches, objects = compile_filter(request.events), self._machine.list(request.kind, request.group)
        # A member without a leader may lag behind the cursor.
        missed_count = 0 if observer else count_expired_after_cursor(self._machine.list("Event"), request.events)
        events = [obj for obj in objects if obj.HasField("event")]
        others = objects[: len(objects) - len(events)][: request.limit or None]
        if observer is not None and request.kind in ("", "Event"):
            committed = {obj.event.id for obj in events}
            uncommitted = (obj for obj in await observer.list_uncommitted_events() if obj.event.id not in committed)
            events += (obj for obj in uncommitted if request.group in ("", group_of(obj)))
        events = await select_events(events, matches, request.limit, oldest=bool(request.events.after))
        return api_pb2.ListResponse(
            objects=[*others, *events], resource_version=version, missed_events=missed_count, member=member
        )

    async def watch(self, request: api_pb2.WatchRequest, call: CallContext) -> AsyncIterator[api_pb2.WatchResponse]:
        """Stream changes as they are committed. Raise ``Relist`` if the requested version is no longer available."""
        for kind in request.kinds:
            if kind not in KINDS:
                raise _unknown_kind(kind)
        start = getattr(request, "from")  # "from" is a Python keyword
        filtered = any(field.name != "after" for field, _ in request.events.ListFields())  # "after" only resumes
        if request.node and (request.group or request.labels or filtered):
            raise Invalid((), msg("api.agent_watch_filter", "a watch for a node's agent can filter only by kind"))
        if request.node and self._node_watches.is_required_by_cluster_size:
            call.caller.require_node(request.node, msg("permission.watch", "watch objects"))
            if start:
                raise Relist(
                    msg(
                        "api.agent_watch_not_resumable",
                        "in a cluster of this size, a node receives only the changes that concern it: list again",
                    )
                )
            with self._agent_streams.hold_stream_slot(call.caller):
                async with aclosing(self._node_watches.watch(request.node, request.kinds)) as responses:
                    async for response in responses:
                        yield response
            return
        matches, missed_count = None, 0
        if request.HasField("events"):
            if is_in_lower_range(self._machine.revision, parse_cursor(request.events.after).version):
                request.events.after = ""  # Another survivor's cursor would hide every future event.
            matches = compile_filter(request.events)
            missed_count = 0 if start else count_expired_after_cursor(self._machine.list("Event"), request.events)
        with self._streams.hold_stream_slot(call.caller):
            async for response in self._hub.watch(request.kinds, request.group, start, matches, request.labels):
                response.missed_events, missed_count = missed_count, 0
                yield response

    def _require_object(self, ref: Ref) -> pb.Object:
        if ref.kind not in KINDS:
            raise _unknown_kind(ref.kind)
        obj = self._machine.get(ref)
        if obj is None:
            if ref.group:
                raise NotFound(
                    msg("api.member_object_not_found", t"{ref.kind} {ref.name!r} does not exist in group {ref.group!r}")
                )
            raise NotFound(msg("api.object_not_found", t"{ref.kind} {ref.name!r} does not exist"))
        return obj

    # ------------------------------------------------------------ apply and delete
    async def apply(
        self, request: api_pb2.ApplyRequest, call: CallContext, adoption: pb.Adoption | None = None
    ) -> api_pb2.ApplyResponse:
        """Store all objects or none. With ``adoption``, the groups are new and get that record.

        Raise ``Invalid`` with all faults, or ``Conflict`` if an object names a resource version that has changed.
        """
        call.caller.require_admin(msg("permission.apply", "apply objects"))
        if len(request.objects) > MAX_APPLY_OBJECTS:
            raise TooLarge(
                msg(
                    "api.too_many_objects",
                    "the request has {count} objects: at most {maximum} are allowed",
                    count=len(request.objects),
                    maximum=MAX_APPLY_OBJECTS,
                )
            )
        if (version := self._already_applied_version(call)) is not None:
            return self._rebuild_apply_response(request, version)
        for obj in request.objects:
            if obj.WhichOneof("kind"):  # Validation reports an empty object.
                require_changeable(ref_of(obj), self._machine)
                keep_stored_values(obj, self._machine.get(ref_of(obj)))
            if obj.HasField("group") and adoption is not None:
                obj.group.status.adoption.CopyFrom(adoption)
            elif obj.group.status.HasField("adoption"):
                obj.group.status.ClearField("adoption")
            keep_stored_content(obj, self._machine)
            if obj.HasField("group"):
                group_backups.keep_stored_settings(obj.group.spec, self._machine.group(obj.group.metadata.name))
            fill_defaults(obj)
            if (resource := unwrap_resource(obj)) is not None:
                before = self._machine.get(ref_of(obj))
                resource_kind(resource).complete_spec(resource, None if before is None else unwrap_resource(before))
            if obj.HasField("cluster"):
                complete_timing(obj.cluster, self._machine.cluster(), self._policy.lasting_mode.policy)
                last_node.keep_stored_setting(obj.cluster, self._machine.cluster())
        if unreported := nodes_missing_interface_report(request.objects, self._machine, self._metrics):
            await self._metrics.wait_for_reports(unreported, REPORT_WAIT_SECONDS)
        if faults := list(infer_interfaces(request.objects, self._machine, self._metrics)):
            raise Invalid(faults)
        response, mutations = await self._plan_apply_with_free_addresses(request)
        writes = add_ttl_change(mutations, request.objects, self._machine, self._policy, self._initial_timing)
        if request.dry_run or not writes:
            response.resource_version = self._machine.revision
        else:
            audit_events = await audit_event_mutations(mutations, self._machine, call.caller.actor, self._writer.name)
            response.resource_version = await self._writer.write(call, [*writes, *audit_events])
        return response

    def _already_applied_version(self, call: CallContext) -> int | None:
        """Return the resource version at which an earlier attempt of this request was applied, or None.

        The response to that attempt was lost, and later changes by others must not be overwritten. If the attempt was
        refused, raise the same error.
        """
        outcome = self._machine.cached_outcome(call.command_id)
        if outcome is None:
            return None
        call.committed = True
        return committed_version_or_raise(outcome)

    def _rebuild_apply_response(self, request: api_pb2.ApplyRequest, version: int) -> api_pb2.ApplyResponse:
        response = api_pb2.ApplyResponse(resource_version=version)
        for obj in request.objects:
            ref = ref_of(obj)
            current = self._machine.get(ref)
            created = current is not None and unwrap(current).metadata.uid.startswith(f"{version:x}-")
            response.results.add(key=ref.key(), action="created" if created else "configured")
        return response

    async def _plan_apply_with_free_addresses(
        self, request: api_pb2.ApplyRequest
    ) -> tuple[api_pb2.ApplyResponse, Sequence[store_pb2.Mutation]]:
        """Plan the request, and raise ``Invalid`` if another machine has one of its new addresses."""
        plan, probes = self._plan_apply(request), self.address_probes
        check = probes and NewAddressCheck(request.objects, self._machine, self._metrics, probes)
        if not check or not check.is_needed:
            return plan
        absent = [ref for ref in map(ref_of, request.objects) if self._machine.get(ref) is None]
        if faults := await check.run(PROBE_WAIT_SECONDS):
            raise Invalid(faults)
        if any(self._machine.get(ref) is not None for ref in absent):  # The permissions were checked for a creation.
            raise Unavailable(msg("api.created_meanwhile", "another request has just created an object: try again"))
        return self._plan_apply(request)

    def _plan_apply(self, request: api_pb2.ApplyRequest) -> tuple[api_pb2.ApplyResponse, Sequence[store_pb2.Mutation]]:
        pruned = self._refs_to_prune(request) if request.prune else []
        faults = self._check_creates_only(request.objects) if request.create_only else []
        faults = faults or check_objects(request.objects, self._machine, removed=frozenset(pruned))
        faults = faults or [fault for ref in pruned for fault in check_no_restore(ref, self._machine)]
        faults = faults or list(last_node.check_objects(request.objects, self._machine, self._policy))
        faults = faults or [
            Fault(ref_of(obj), *problem)
            for obj in request.objects
            for problem in group_backups.check_completed(obj.group)
        ]
        for policy in cluster_policy.applicable_policies(self._policy):
            faults = faults or list(check_two_node_replication(request.objects, self._machine, policy))
        faults = faults or list(check_ttl_for_etcd(request.objects if self._in_etcd else ()))
        faults = faults or list(check_watchdogs(request.objects, self._machine.cluster(), self._machine.list("Node")))
        faults = faults or list(check_address_conflicts(request.objects, self._machine, self._metrics))
        faults = faults or _check_level(request.objects, self._machine.cluster_level)
        waiting = {} if faults or request.dry_run else find_blocking_resources(request.objects, self._machine, pruned)
        if waiting and not request.in_steps:
            faults = [
                Fault(
                    ref,
                    "",
                    msg(
                        "validation.waits_for_deletion",
                        t"{other} of group {other.group!r} must be deleted first: apply this again when it is gone",
                    ),
                )
                for ref, other in waiting.items()
            ]
        if faults:
            raise Invalid(faults)
        objects = exclude_blocked_objects(request.objects, waiting, self._machine) if waiting else request.objects
        response, mutations, conditions = api_pb2.ApplyResponse(), [], []
        for obj in objects:
            ref = ref_of(obj)
            action, mutation = self._plan_put(ref, obj)
            mutation.expect_absent = request.create_only and action == "created"
            response.results.add(key=ref.key(), action=action)
            if action != "unchanged":
                mutations.append(mutation)
            elif mutation.expect_version:  # a no-op, but its version must still hold at the commit
                conditions.append(mutation)
        if mutations:
            mutations += conditions
        # The node that has the group replaces the old object with the new one, so the deletion needs no confirmation.
        superseded = find_replaced(objects, self._machine, pruned)
        mutations[:0] = [store_pb2.Mutation(delete=ref.key(), purge=True) for ref in superseded]
        # Groups come first, because a member needs its group, and any change of a member raises the group's version.
        mutations.sort(key=lambda entry: not entry.put_spec.HasField("group"))
        mutations += [store_pb2.Mutation(delete=ref.key()) for ref in pruned if ref not in superseded]
        for ref in pruned:
            response.results.add(key=ref.key(), action="pruned")
        stored = {ref_of(obj) for obj in objects}
        for ref in (ref_of(obj) for obj in request.objects):
            if ref not in stored:
                other = waiting.get(ref)
                response.results.add(key=ref.key(), action="waiting", waits_for=other.key() if other else None)
        return response, mutations

    def _check_creates_only(self, objects: Sequence[pb.Object]) -> Sequence[Fault]:
        """An equal object may exist, such as the Fencing of an import. An equal group is someone else's service."""
        taken = [
            ref_of(obj)
            for obj in objects
            if obj.WhichOneof("kind") and (old := self._machine.get(ref_of(obj))) is not None
            if obj.HasField("group") or not has_same_spec(old, obj)
        ]
        message = msg("validation.name_exists", "this name exists: choose another name, or edit the existing object")
        return [Fault(ref, "metadata.name", message) for ref in taken if Ref("Group", "", ref.group) not in taken]

    def _plan_put(self, ref: Ref, obj: pb.Object) -> tuple[str, store_pb2.Mutation]:
        """Return the action to report, such as ``created``, and the store mutation for one applied object.

        The write is conditional only if the client names a version. The state machine itself checks the invariants that
        racing writes could violate.
        """
        old = self._machine.get(ref)
        expected_version = unwrap(obj).metadata.resource_version
        if old is None:
            if expected_version:
                raise Conflict(
                    msg(
                        "api.deleted_since_version",
                        "{ref}: was deleted after version {version}: remove resourceVersion to create it",
                        ref=ref,
                        version=expected_version,
                    )
                )
            return "created", store_pb2.Mutation(put_spec=obj)
        before = unwrap(old)
        if expected_version and expected_version != before.metadata.resource_version:
            raise Conflict(
                msg(
                    "api.changed_since_version",
                    "{ref}: has changed since version {version} (now {current}): read it again, or remove "
                    "resourceVersion",
                    ref=ref,
                    version=expected_version,
                    current=before.metadata.resource_version,
                )
            )
        if before.metadata.HasField("deleting"):
            raise Conflict(msg("api.object_deleting", t"{ref}: is being deleted: wait until it is gone"))
        action = "unchanged" if has_same_spec(old, obj) else "configured"
        return action, store_pb2.Mutation(put_spec=obj, expect_version=expected_version)

    def _refs_to_prune(self, request: api_pb2.ApplyRequest) -> Sequence[Ref]:
        """Return the stored resources and monitors of the applied groups that the apply request omits."""
        named = {ref_of(obj) for obj in request.objects if obj.WhichOneof("kind")}
        return sorted(
            member
            for ref in named
            if ref.kind == "Group"
            for member, obj in self._machine.members_of(ref.name).items()
            if member not in named and not unwrap(obj).metadata.HasField("deleting")
        )

    async def delete(self, request: api_pb2.DeleteRequest, call: CallContext) -> api_pb2.DeleteResponse:
        """Request a deletion. The object is removed once no node can still hold it."""
        call.caller.require_admin(msg("permission.delete", "delete objects"))
        if (version := self._already_applied_version(call)) is not None:
            return api_pb2.DeleteResponse(resource_version=version)
        ref = Ref.of_key(request.key)
        old = self._require_object(ref)
        if not KINDS[ref.kind].user_writable or ref.kind == "Cluster":
            raise Invalid(
                (),
                msg(
                    "api.kind_not_deletable", "{ref}: {kinds} cannot be deleted", ref=ref, kinds=KINDS[ref.kind].plural
                ),
            )
        if unwrap(old).metadata.HasField("deleting"):
            return api_pb2.DeleteResponse(resource_version=self._machine.revision)
        require_changeable(ref, self._machine, is_deletion=True)
        faults = check_deletion(ref, self._machine)
        if faults:
            raise Invalid(faults)
        mutation = store_pb2.Mutation(delete=ref.key(), expect_version=request.resource_version)
        audit_events = await audit_event_mutations([mutation], self._machine, call.caller.actor, self._writer.name)
        return api_pb2.DeleteResponse(resource_version=await self._writer.write(call, [mutation, *audit_events]))

    # ------------------------------------------------------------ report
    async def report(self, request: api_pb2.ReportRequest, call: CallContext) -> api_pb2.ReportResponse:
        """Record a node's observations. Stale items are refused individually, and the rest are stored."""
        call.caller.require_node(request.node, msg("permission.report", "report status"))
        if request.HasField("figures") and self._machine.node(request.node) is not None:
            self._metrics.put(request.node, request.figures)
        receipt = self._build_report_context(request, call)
        self._discard_outdated_statuses(request)
        view = self._get_view() if request.copies and self._policy.mode.policy else None

        async def write(part: int) -> api_pb2.ReportResponse:
            refused, mutations = plan_report_mutations(request, call.caller, self._machine, receipt)
            if not mutations:
                return api_pb2.ReportResponse(resource_version=self._machine.revision, refused=refused)
            version = await self._writer.write(call, mutations, part=part)
            return api_pb2.ReportResponse(resource_version=version, refused=refused)

        response = await retry_write_on_errors(write, Conflict, NotFound)
        self._peer_reports.record(request, view)
        response.pause = self._machine.count("Node") // MAX_REPORTS_PER_SECOND
        return response

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest, call: CallContext) -> pb.Copies:
        """Change the replica record of a database, unless the group has been reassigned in the meantime."""
        call.caller.require_node(request.node, msg("permission.change_replicas", "change replica records"))
        if (
            self._already_applied_version(call) is not None
            and (group := self._machine.group(request.group)) is not None
        ):
            return group.status.copies[request.name]

        async def write(part: int) -> pb.Copies:
            if is_version_change(request):
                mutations, record = plan_version_change(request, self._machine)
            elif request.HasField("put"):
                mutation, record = plan_record_replacement(request, self._machine, self._policy)
                mutations = [mutation]
            else:
                mutation, record = plan_record_change(request, self._machine)
                mutations = [mutation]
            await self._writer.write(call, mutations, part=part)
            return record

        return await retry_write_on_errors(write, Conflict)

    async def change_copy_set(
        self, request: api_pb2.ChangeCopySetRequest, call: CallContext
    ) -> api_pb2.ChangeCopySetResponse:
        """Change the in-sync set of a group's directories, unless it has changed in the meantime."""
        call.caller.require_node(request.node, msg("permission.change_replicas", "change replica records"))
        if (
            self._already_applied_version(call) is not None
            and (group := self._machine.group(request.group)) is not None
        ):
            return api_pb2.ChangeCopySetResponse(copies=group.status.directories)

        async def write(part: int) -> api_pb2.ChangeCopySetResponse:
            if request.HasField("begin") and (self._policy.mode.policy or needs_permission(request, self._machine)):
                self._peer_reports.check(request, self._get_view())
            mutation, response = plan_in_sync_set_change(request, self._machine, self._policy)
            if mutation is not None:
                await self._writer.write(call, [mutation], part=part)
            return response

        return await retry_write_on_errors(write, Conflict)

    async def change_promotion(
        self, request: api_pb2.ChangePromotionRequest, call: CallContext
    ) -> api_pb2.ChangePromotionResponse:
        """Replace the shared state of a promotable resource, unless it has changed in the meantime."""
        call.caller.require_node(request.node, msg("permission.change_replicas", "change replica records"))

        async def write(part: int) -> api_pb2.ChangePromotionResponse:
            mutation, response = plan_promotion_change(request, self._machine)
            if mutation is not None:
                response.resource_version = await self._writer.write(call, [mutation], part=part)
            return response

        return await retry_write_on_errors(write, Conflict)

    async def confirm_policy_step(
        self, request: api_pb2.ConfirmPolicyStepRequest, call: CallContext
    ) -> api_pb2.ConfirmPolicyStepResponse:
        """Record a node's progress in a policy change. A report on an earlier step is ignored.

        Only a survivor that has yielded reports a later step. The present step takes that number, so that it follows.
        """
        call.caller.require_node(request.node, msg("permission.report", "report status"))

        async def write(part: int) -> api_pb2.ConfirmPolicyStepResponse:
            record, cluster = self._policy, self._machine.cluster()
            updated = record.with_report(request.node, request.step, get_prose(request, "obstacle"))
            is_current = cluster is not None and cluster.status.history == request.generation
            if is_current and updated != record and self._machine.node(request.node) is not None:
                await self._writer.write(call, [cluster_policy.write_record(self._machine, updated)], part=part)
            if self._has_taken_other_steps(request):
                mutation = cluster_policy.write_record(self._machine, replace(record, step=request.step))
                mutation.put_status.cluster.status.history = request.generation
                await self._writer.write(call, [mutation], part=part)
            return api_pb2.ConfirmPolicyStepResponse()

        return await retry_write_on_errors(write, Conflict)

    def _has_taken_other_steps(self, request: api_pb2.ConfirmPolicyStepRequest) -> bool:
        """Return whether a voting server is ahead of this recovered cluster. A site catches up by a switchover."""
        machine = self._machine
        cluster, node = machine.cluster(), machine.node(request.node)
        if cluster is None or node is None or node.spec.role != pb.NodeSpec.Voter:
            return False
        is_later = (request.generation, request.step) > (cluster.status.history, self._policy.step)
        return is_later and machine.revision >= RECOVERY_JUMP and not machine.generations_behind

    async def save_file(self, request: api_pb2.SaveFileRequest, call: CallContext) -> api_pb2.SaveFileResponse:
        """Store the content of a ConfigFile that was edited on the node that runs its group."""
        call.caller.require_node(request.node, msg("permission.save_files", "save files"))
        if (version := self._already_applied_version(call)) is not None:
            return api_pb2.SaveFileResponse(resource_version=version)

        async def write(part: int) -> api_pb2.SaveFileResponse:
            new = with_edited_content(request, self._machine)
            if faults := check_objects([new], self._machine):
                raise Invalid(faults)
            mutations = [store_pb2.Mutation(put_spec=new, expect_version=unwrap(new).metadata.resource_version)]
            audit_events = await audit_event_mutations(mutations, self._machine, call.caller.actor, self._writer.name)
            written = await self._writer.write(call, [*mutations, *audit_events], part=part)
            return api_pb2.SaveFileResponse(resource_version=written)

        return await retry_write_on_errors(write, Conflict)

    def _discard_outdated_statuses(self, request: api_pb2.ReportRequest) -> None:
        """Remove the statuses from a report that a newer one has overtaken, as can happen when a partition ends.

        The agent sends only changes, so it would never correct them.
        """
        has_statuses = request.statuses or request.copies or request.monitors
        if not has_statuses or not request.session or self._machine.node(request.node) is None:
            return
        session, sent = request.session[:64], seconds(request.sent)
        newest_session, newest_sent = self._newest_statuses.get(request.node, ("", 0.0))
        if session == newest_session and sent < newest_sent:
            del request.statuses[:], request.copies[:], request.monitors[:]
        else:
            self._newest_statuses[request.node] = session, sent

    def _build_report_context(self, request: api_pb2.ReportRequest, call: CallContext) -> ReportContext:
        delay = 0.0
        is_member = self._machine.node(request.node) is not None
        if is_member and request.session and call.time_left is not None:
            spent = min(seconds(request.patience), MAX_AGE_SECONDS) - call.time_left
            delay = self._delays.estimate_transit_seconds(
                request.node, request.session[:64], seconds(request.sent), spent
            )
        return ReportContext(self._writer.name, delay)


async def retry_write_on_errors[ResponseT](
    write: Callable[[int], Awaitable[ResponseT]], *retryable: type[HasysError]
) -> ResponseT:
    """Call ``write`` with the attempt number, and retry on the given errors.

    ``write`` must reread the state each time.
    """
    for attempt in range(MAX_CONFLICT_ATTEMPTS - 1):
        with suppress(*retryable):
            return await write(attempt)
    return await write(MAX_CONFLICT_ATTEMPTS - 1)


def _check_level(objects: Sequence[pb.Object], level: int) -> list[Fault]:
    return [
        Fault(ref_of(obj), "kind", cluster_level.upgrade_required_message(feature, required_level))
        for obj in objects
        for feature, required_level in (_required_cluster_level(obj),)
        if required_level > level
    ]


def _required_cluster_level(obj: pb.Object) -> tuple[str, int]:
    """Return a description of the object's newest feature, and the cluster level that it requires."""
    kind, resource = ref_of(obj).kind, unwrap_resource(obj)
    if resource is not None and (feature := resource_kind(resource).feature_level(resource)):
        return feature
    return msg("feature.kind", t"kind {kind}"), KINDS[kind].level


def _unknown_kind(kind: str) -> UnknownKind:
    return UnknownKind(
        kind[:40],
        msg(
            "api.unknown_kind",
            "{cause}: use one of {names}",
            cause=f"kind {kind[:40]!r} is unknown",
            names=", ".join(KINDS),
        ),
    )
