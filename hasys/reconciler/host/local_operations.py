"""Answer root on this node in place of the leader, while there is none.

Nothing here changes a right or a replica record, so nothing needs a confirmation. A client sends one ``OperationSpec``
and closes its side of the socket. It receives the finished ``Operation``, or an ``Observation`` if it has sent nothing.
The clients are :mod:`hasys.node.recovery.local_client` and :mod:`hasys.observation.reader`.
"""

import logging
import os
import secrets
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

import anyio
from anyio.abc import SocketStream
from google.protobuf.message import DecodeError

from hasys.api.schema import kinds
from hasys.api.schema.operation_validation import LOCAL_TYPES
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.schema.restart_plan import plan_restart
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.farm_names import farm_of
from hasys.model.placement_records import Phase
from hasys.reconciler.groups.local_stops import LocalStops
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.reconciler import GroupReconciler
from hasys.resources.driver import ResourceCondition, State
from hasys.util.waiting import Attempts
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

log = logging.getLogger(__name__)

POLL_SECONDS = 0.1
MAX_WAIT_SECONDS = 3600.0
LISTEN_RETRY_SECONDS = 30.0
_Type = pb.OperationSpec


class LocalOperations:
    """Shows and operates the groups that this node holds.

    ``run_command`` carries out an operation of type Run. A Drain announces the shutdown of this node, and is answered
    at once with the state that ``shut_down`` returns.
    """

    def __init__(
        self,
        socket: Path,
        context: NodeContext,
        groups: Mapping[str, GroupReconciler],
        stops: LocalStops,
        run_command: Callable[[str, pb.OperationSpec], Awaitable[pb.RunResult]],
        shut_down: Callable[[], pb.OperationStatus],
        get_metrics: Callable[[], mpb.NodeFigures | None] = lambda: None,
    ) -> None:
        self._get_metrics = get_metrics
        self._socket, self._context, self._groups = socket, context, groups
        self._stops, self._run_command, self._shut_down = stops, run_command, shut_down

    async def run(self) -> None:
        """Serve until cancelled. The groups do not depend on the socket, so its failure does not end the agent."""
        while True:
            try:
                await anyio.Path(self._socket).unlink(missing_ok=True)
                async with await anyio.create_unix_listener(self._socket) as listener:
                    os.chmod(self._socket, 0o600)  # anyio's own mode needs glibc 2.32.
                    await listener.serve(self._answer)
            except* (OSError, anyio.BrokenResourceError) as errors:
                log.warning("cannot listen on %s: %r", self._socket, errors.exceptions[0])
            await anyio.sleep(LISTEN_RETRY_SECONDS)

    async def _answer(self, stream: SocketStream) -> None:
        try:
            async with stream:
                request = b"".join([chunk async for chunk in stream])
                reply = await self.execute(pb.OperationSpec.FromString(request)) if request else self.observe()
                await stream.send(reply.SerializeToString())
        except (anyio.BrokenResourceError, DecodeError) as e:
            log.info("%s: %r", self._socket, e)
        except Exception:  # Do not affect the groups on this node.
            log.exception("unexpected error in a local operation")

    def observe(self) -> store_pb2.Observation:
        """Return this node, the groups and their members. Only what this node holds has a phase or a state."""
        cache, node, reporter = self._context.cache, self._context.node, self._context.reporter
        listing = store_pb2.Observation(events=reporter.outbox.list_events(), figures=self._get_metrics())
        listing.objects.add().cluster.status.level = cache.level
        if node in cache.nodes:
            listing.objects.add(node=cache.nodes[node])
        for name, stored in cache.groups.items():
            held = self._groups.get(name)
            phase = held.local_phase if held is not None else None
            shown, seconds_left = listing.objects.add(group=stored).group.status, self._stops.get_seconds_left(name)
            shown.phase, shown.starts_at = phase or "", seconds_left and now().seconds + seconds_left
            if name in reporter.unsent_backups:
                shown.backup.CopyFrom(reporter.unsent_backups[name])
            for resource_name, resource in cache.resources(name).items():
                obj, status = kinds.wrap(resource), pb.ResourceStatus()
                if resource.status.unreserved_in_guest:  # It explains why this node does not take over.
                    status.unreserved_in_guest = True
                if resource.status.escaped:
                    status.escaped = True
                if held is not None and phase:
                    condition = held.conditions.get(resource_name, ResourceCondition())
                    status.node, status.state = node, condition.state.value
                    status.degraded = condition.degraded and condition.state is State.RUNNING
                    set_prose(status, message=condition.message)
                    unsent = reporter.get_unsent_replica_status(kinds.ref_of(obj))
                    if replica := unsent or resource.status.copies.get(node):
                        status.copies[node].CopyFrom(replica)
                copy = kinds.unwrap_resource(obj)
                assert copy is not None
                copy.status.CopyFrom(status)
                listing.objects.append(obj)
            for monitor_name, monitor in cache.monitors(name).items():
                result = reporter.get_last_result(kinds.Ref("Monitor", name, monitor_name))
                results = listing.objects.add(monitor=monitor).monitor.status.nodes
                results.clear()
                if result := result or monitor.status.nodes.get(node):
                    results[node].CopyFrom(result)
        return listing

    async def execute(self, spec: pb.OperationSpec) -> pb.Operation:
        """Carry out an operation and return it. Except for a Drain, its state is final."""
        if spec.type == _Type.Drain:
            return pb.Operation(spec=spec, status=self._shut_down())
        status = pb.OperationStatus(state="Failed")
        try:
            if self._context.has_leader():
                raise _quorum_returned()
            if spec.type == _Type.Run:
                status.run.CopyFrom(await self._run_command(f"local-{secrets.token_hex(4)}", spec))
                if not status.run.exited or status.run.exit_code:
                    raise Refused(get_prose(status.run, "outcome"))
            else:
                await self._operate_group(spec)
            status.state = "Succeeded"
            if spec.type == _Type.Stop:
                note = msg(
                    "local_operation.still_held",
                    "{node} still holds the group; power {node} off before you start it on another node",
                    node=self._context.node,
                )
                set_prose(status, message=note)
        except (HasysError, OSError) as e:
            set_prose(status, message=str(e))
        return pb.Operation(spec=spec, status=status)

    async def _operate_group(self, spec: pb.OperationSpec) -> None:
        held = self._find_held(spec.group)
        if spec.type not in LOCAL_TYPES:
            raise Refused(msg("local_operation.needs_majority", "this requires a majority; run 'hasys recover'"))
        if spec.type in (_Type.Retry, _Type.Restart) and spec.group in self._context.local_stops:
            raise _stopped(spec.group)
        if spec.step and not any(spec.step in group.conditions for group in held):
            raise Refused(
                msg("local_operation.no_resource", "{group} has no resource {name}", group=spec.group, name=spec.step)
            )
        log.warning("%s: %s by %s without a majority", spec.group, _Type.Type.Name(spec.type), spec.actor)
        if spec.type == _Type.Stop and spec.HasField("lasts"):
            self._stops.add_timed(spec.group, spec.lasts.seconds, is_renewal=spec.internal)
            if spec.internal:
                return
        elif spec.type == _Type.Stop:
            await self._stops.add(spec.group)
        elif spec.type == _Type.Restart and self._can_restart_in_place(spec, held):
            await held[0].restart_in_place(spec.step)
            return
        else:
            await self._stops.remove(spec.group)
            for group in held:
                group.request_attempt(spec.step, restart=spec.type == _Type.Restart)
        await self._wait_for(spec.group, Phase.STOPPED if spec.type == _Type.Stop else Phase.RUNNING)

    def _can_restart_in_place(self, spec: pb.OperationSpec, held: list[GroupReconciler]) -> bool:
        """Return whether to restart only programs. A farm, a failed group and one without programs restart whole."""
        cache = self._context.cache
        if cache.groups[spec.group].spec.mode == pb.GroupSpec.Farm or held[0].local_phase is Phase.FAILED:
            return False
        try:
            plan_restart(spec.group, cache.resources(spec.group).values(), spec.step)
        except Refused:
            if spec.step:
                raise
            return False
        return True

    async def _wait_for(self, name: str, desired: Phase) -> None:
        async for _ in Attempts(MAX_WAIT_SECONDS, POLL_SECONDS):
            if self._context.has_leader():
                raise _quorum_returned()
            held = self._find_held(name)
            phases = {group.local_phase for group in held}
            if phases == {desired}:
                return
            if Phase.FAILED in phases:
                conditions = (item for group in held for item in group.conditions.items())
                raise Refused(
                    join_texts("; ", (concat(n, ": ", c.message) for n, c in conditions if c.state is State.FAILED))
                )
            if (name in self._context.local_stops) != (desired is Phase.STOPPED):
                break  # A later command has reversed this one.
        raise Refused(
            msg(
                "local_operation.unfinished",
                "{group} is not {phase}; see 'hasys status'",
                group=name,
                phase=desired.value,
            )
        )

    def _find_held(self, name: str) -> list[GroupReconciler]:
        """Return the group, together with its instance if it is a farm. Raise ``Refused`` unless one is held here."""
        held = [group for group in self._groups.values() if farm_of(group.name) == name and group.local_phase]
        if not held:
            raise Refused(
                msg(
                    "local_operation.not_held",
                    "{node} does not hold {group}; run 'hasys recover {group}'",
                    node=self._context.node,
                    group=name,
                )
            )
        return held


def _quorum_returned() -> Refused:
    return Refused(msg("local_override.quorum_returned", "quorum has returned, so the leader decides again"))


def _stopped(group: str) -> Refused:
    return Refused(msg("local_operation.stopped", t"{group} is stopped; run 'hasys start {group}'"))
