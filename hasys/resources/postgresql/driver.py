"""Driver for PostgreSQL resources, which make the local replica the primary while this node holds the group.

Two safeguards apply. The grant decides which node may serve at all, and a fence kills the server. The store records
which replicas have every acknowledged commit (hasys/model/database_replica_record.py), and the group moves only to one
of those.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import msg
from hasys.resources import spec_defaults
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.deferred_restart import explain_deferral, wait_while_deferred
from hasys.resources.application.service_interface import ServiceExit, ServicePaths
from hasys.resources.application.service_restart_supervisor import RestartPolicy
from hasys.resources.deadline import Deadline, DiskProbe
from hasys.resources.driver import CgroupTarget, Driver, DriverContext, FenceTarget, PermanentError, State, Supervision
from hasys.resources.postgresql.configuration import actions
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState
from hasys.resources.postgresql.replica import STOP_TIMEOUT_SECONDS, PostgresReplica
from hasys.resources.postgresql.server import RECOVERY_STALL_SECONDS
from hasys.resources.postgresql.unlogged_table_transfer import TURN_BACK_SECONDS
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

FULL_DISK_RETRY_SECONDS = 3.0


class ReplicaHandle(Protocol):
    """The agent's handle for the local replica, which follows the primary until the driver takes control."""

    on_change: Callable[[], None]

    @property
    def cgroup(self) -> Path: ...

    def record_store(self, epoch: int) -> ReplicaRecordStore: ...

    def adopt_primary(self, epoch: int) -> None: ...

    async def acquire_record(self, epoch: int, on_wait: Callable[[str], None]) -> None: ...

    def peers(self) -> Sequence[Peer]: ...

    def successors(self) -> Sequence[Peer]: ...

    def is_status_stored(self) -> bool: ...

    async def get_replica(self) -> PostgresReplica: ...

    async def stop_following(self) -> None: ...

    async def stop(self, *, force: bool) -> None: ...

    async def detach(self) -> None: ...


class PostgreSQLDriver(Driver):
    """The driver of a PostgreSQL resource."""

    kind = "PostgreSQL"
    reports_commit_waits = True
    restarts_itself = True
    supports_flush = True
    flush_timeout = 30.0  # The rest of the checkpoint is written during the outage.

    def __init__(
        self, context: DriverContext, spec: pb.PostgreSQLSpec, paths: ServicePaths, handle: ReplicaHandle
    ) -> None:
        """Create the driver. ``paths`` holds the resource's state for this epoch. The replica has separate paths."""
        super().__init__(context)
        self._paths = paths
        self._handle = handle
        self._first_replica = spec.first_copy
        self._replica: PostgresReplica | None = None
        self._has_run = False
        self._allow_alone = spec.alone == pb.PostgreSQLSpec.GoOn
        self._policy = RestartPolicy(
            retries=spec_defaults.retries(spec.restart),
            start_time=duration_field_seconds(spec.restart, "start_time"),
            backoff=duration_field_seconds(spec.restart, "backoff"),
        )

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return (CgroupTarget(str(self._handle.cgroup)),)

    async def adopt(self) -> bool:
        if (epoch := self._find_primary_epoch()) is not None:
            self._handle.adopt_primary(epoch)
        return self.context.is_adopting() or epoch is not None

    def _find_primary_epoch(self) -> int | None:
        """Return the epoch under which a driver last ran the primary, if it is this one or this one continues it."""
        record = self._paths.load_record()
        epoch = record.get("continues", self.context.instance.epoch)
        return epoch if isinstance(epoch, int) and self._paths.is_record_current(record) else None

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, PostgreSQLDriver) and previous._handle is self._handle

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        assert isinstance(previous, PostgreSQLDriver)
        if (epoch := previous._find_primary_epoch()) not in (None, self.context.instance.epoch):
            self._paths.save_record(continues=epoch)  # The leader has adopted a quorum override.

    async def run(self) -> None:
        """Run the primary, and restart it in place before giving up: it has all commits, as does its synchronous
        standby.
        """
        instance = self.context.instance
        # The store refuses this too, but only after the server of this node has been stopped and changed.
        if not self._handle.record_store(instance.epoch).record.primary and self._first_replica not in (
            "",
            instance.node,
        ):
            raise PermanentError(
                msg(
                    "postgresql.not_first_replica",
                    "the initial primary must be {first_node}, not {node} (spec.initialPrimary)",
                    first_node=self._first_replica,
                    node=instance.node,
                )
            )
        await self._handle.stop_following()
        replica = self._replica = await self._handle.get_replica()
        self._handle.on_change = lambda: self._report_replica_status(replica)
        self._policy.used = 0
        not_running = ServiceExit(msg("application.not_running", "the service is not running"))
        is_restart = not self._has_run and await self.adopt()  # An earlier agent started the server in this epoch.
        self._has_run = True
        if is_restart and explain_deferral(self, not_running) and not Cgroup(self._handle.cgroup).is_populated():
            await self._wait_for_end_of_maintenance(replica, not_running)
        while True:
            if self.condition.state is State.RUNNING:  # The spec changed in place, and the server keeps serving.
                self._report_replica_status(replica)
            else:
                self.set_state(State.STARTING, self.condition.message)
            await self.context.wait_for_permit()
            await self._handle.acquire_record(instance.epoch, lambda reason: self.set_state(State.STARTING, reason))
            self._paths.save_record()
            started_at = anyio.current_time()
            async with self._watch_recovery():
                result = await replica.run_primary(
                    self._handle.record_store(self.context.instance.epoch),
                    self.context.wait_for_permit,
                    self._handle.peers,
                    self._allow_alone,
                    lambda: self.context.get_supervision() is not Supervision.MAINTENANCE,
                    self.context.is_adopting,
                )
            if explain_deferral(self, result):
                await self._wait_for_end_of_maintenance(replica, result)
                continue
            delay = self._policy.record_failure(anyio.current_time() - started_at)
            if delay is None:
                self.set_state(State.FAILED, self._policy.describe_giving_up(result.cause), exit_code=result.code)
                return
            message = self._policy.describe_restart(result.cause)
            count = self.condition.restarts + 1
            self.set_state(State.STARTING, message, restarts=count, exit_code=result.code)
            self.context.record_event("ResourceRestarted", message)
            await anyio.sleep(delay)

    async def wait_for_repair(self) -> bool:
        """Wait until a full disk has space again, because the archive has returned or the disk was enlarged."""
        record = self._handle.record_store(self.context.instance.epoch).record
        # Before the first start, the server's files are not those of hasys to remove.
        while record.primary and self._replica is not None and self._replica.has_failed_on_full_disk:
            await anyio.sleep(FULL_DISK_RETRY_SECONDS)
            if self.context.get_supervision() is not Supervision.MAINTENANCE and await self._replica.try_to_free_disk():
                return True
        return False

    async def _wait_for_end_of_maintenance(self, replica: PostgresReplica, result: ServiceExit) -> None:
        self._handle.on_change = lambda: None  # The replica's status would show the stopped server as starting.
        await wait_while_deferred(self, result)
        self._handle.on_change = lambda: self._report_replica_status(replica)

    async def check_restart(self) -> None:
        await actions.reload((await self._handle.get_replica()).context, None)

    async def restart(self) -> None:
        await actions.restart((await self._handle.get_replica()).context, None, wait_for_limits=False)

    async def flush(self) -> None:
        """Run a checkpoint before the virtual IP is removed, so that the shutdown checkpoint has little to write."""
        if self._replica is not None:
            await self._replica.checkpoint()

    async def detach(self) -> None:
        await self._handle.detach()
        self._handle.on_change = lambda: None

    async def stop(self, *, force: bool) -> None:
        disk = DiskProbe(Cgroup(self._handle.cgroup))
        async with Deadline(STOP_TIMEOUT_SECONDS, disk, self._report_stop_progress, self.report_overrun):
            await self._handle.stop(force=force)
        self._handle.on_change = lambda: None
        if not force and (successors := self._handle.successors()):
            with suppress(PermanentError):  # The instance cannot be opened, so it has not been running either.
                replica = await self._handle.get_replica()
                failures = await replica.send_unlogged_tables(successors, self._report_stop_progress)
                for failure in failures:
                    self.context.record_event("StopFailed", failure)
                async for _ in Attempts(TURN_BACK_SECONDS):  # The leader must know before the successor starts.
                    if not failures or self._handle.is_status_stored():
                        break
        self._paths.delete_record()

    def _report_stop_progress(self, message: str) -> None:
        self._handle.on_change = lambda: None  # The replica's status would show the server as running or starting.
        self.set_state(State.STOPPING, message)
        self.report_progress(message)

    def _watch_recovery(self) -> Deadline:
        """Report the progress of a start. The server itself decides when its recovery has stalled."""
        disk = DiskProbe(Cgroup(self._handle.cgroup))

        async def probe() -> str:
            if self.condition.state is State.STARTING:
                return await disk()
            deadline.began = anyio.current_time()  # A later recovery counts from its own start.
            return ""

        deadline = Deadline(
            RECOVERY_STALL_SECONDS, probe, lambda _: self.report_progress(self.condition.message), self.report_overrun
        )
        return deadline

    def _report_replica_status(self, replica: PostgresReplica) -> None:
        status = replica.status
        state = State.RUNNING if status.state is ReplicaState.PRIMARY else State.STARTING
        self.set_state(
            State.FAILED if replica.is_disk_hung else state,
            status.message,
            commits_waiting_since=status.commits_waiting_since,
        )
