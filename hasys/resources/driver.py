"""The interface between the reconciler and the resource drivers."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import field, replace
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.placement_records import ResourceState
from hasys.model.value_class import ordered_value_class, value_class

if TYPE_CHECKING:
    from hasys.api.schema.kinds import Resource

State = ResourceState
"""The resource states of the public API."""


class PermanentError(HasysError):
    """A failure that persists until someone changes the resource or the machine. The message says what to change."""


class StartRefused(PermanentError):
    """Nothing was started, because the software of this node does not suit the data."""


class TemporaryError(HasysError):
    """A failure that may resolve by itself, so the caller should retry."""


class Supervision(Enum):
    """The extent to which hasys currently restarts the services of a group on this node."""

    NORMAL = auto()
    PACKAGE_UPGRADE = auto()
    """dpkg or pg_upgrade is running.

    A service that was stopped on purpose stays stopped, but one that crashed is restarted.
    """
    MAINTENANCE = auto()
    """The group or the node is in maintenance mode. No service is restarted."""
    RESTART = auto()
    """An operator is restarting the group. This suspends only its monitors, so drivers never see this value."""


@value_class
class AddressTarget:
    """An address, without a prefix length, that the resource may add to an interface."""

    interface: str
    address: str
    mac: str = ""
    """The virtual MAC address, or "" if the address uses that of the interface."""


@value_class
class CgroupTarget:
    """The absolute path of a cgroup in which the resource may run processes."""

    path: str


@ordered_value_class
class MountTarget:
    """A device that the resource may mount, and its mount point. Both paths are absolute."""

    device: str
    point: str
    number: str = field(default="", compare=False)
    """The current ``major:minor`` of the device, or "" if the device does not exist."""
    seq: int = field(default=0, compare=False)
    """The kernel's disk sequence number, as in :class:`hasys.linux.disks.device.Disk`."""


@value_class
class FuseTarget:
    """A mount point at which a process of the resource may serve a FUSE file system."""

    point: str


@value_class
class StopTarget:
    """The marker of something that only the resource's stop command undoes (:mod:`hasys.util.stop_markers`)."""

    path: str


@value_class
class SharedAddressTarget:
    """A fence target for a farm address that the resource may add to ``lo``.

    With that address, the node serves its part of the clients that arrive on an interface.

    The fields are those of :class:`hasys.guard.fence_plan_entries.SharedAddressEntry`.
    """

    interface: str
    address: str
    seed: int
    sticky: bool = False
    balanced: bool = False
    sticky_ports: tuple[int, ...] = ()


@value_class
class RelayTarget:
    """A fence target for a farm address that the resource may add to an interface and answer ARP for there.

    The fields are those of :class:`hasys.guard.fence_plan_entries.RelayEntry`.
    """

    interface: str
    address: str
    multicast: bool = False


type FenceTarget = (
    AddressTarget | CgroupTarget | MountTarget | FuseTarget | StopTarget | SharedAddressTarget | RelayTarget
)
"""Something that a resource may leave on the machine and that the guard must be able to undo."""


@value_class
class ResourceCondition:
    """The current status of a resource on this node."""

    state: State = State.STOPPED
    message: str = ""
    """A single line for the user that explains the state or says what the resource is waiting for."""
    restarts: int = 0
    """The number of restarts in place since the last regular start."""
    exit_code: int | None = None
    """The exit status of the last process, or the negated signal number if a signal killed it."""
    output: str = ""
    """The end of the last process's output, if the process failed."""
    servers: Mapping[str, str] = field(default_factory=dict)
    """The servers behind a load balancer, each with the reason why it gets no new clients, or "" if it does."""
    degraded: bool = False
    """Whether the resource runs but may not be serving clients. ``message`` says why."""
    move_blocker: str = ""
    """Why a running disk could not be unmounted for a move. Like ``message``, it lasts until the next update."""
    probing: bool = False
    """Whether a farm's address sends probes although it is not running. It too lasts until the next update."""
    running_jobs: tuple[str, ...] = ()
    """The scheduled jobs that have a run in progress. They too last until the next update."""
    jobs_endless: bool = False
    """Whether none of them is expected to end."""
    refused: bool = False
    """Whether the failure is a :class:`StartRefused`. It too lasts until the next update."""
    reserved: bool | None = False
    """Whether the storage refuses the writes of other nodes to a running disk, or None until that has been checked."""
    escaped: bool | None = None
    """Whether a program runs where a fence cannot kill it. With None, the result of the previous start stays stored."""
    progress: int = 0
    """A counter that rises while a long start or stop makes progress. It lasts until the state changes."""
    commits_waiting_since: float | None = None
    """The monotonic time since which a running resource completes no commit, because it waits for a replica.

    It leads only to events. The leader does not see it, so it cannot affect placement.
    """

    def with_(self, **changes: object) -> ResourceCondition:
        return replace(self, **changes)  # type: ignore[arg-type]


@value_class
class ResourceInstance:
    """The identity of a resource on one node under one assignment epoch."""

    node: str
    group: str
    name: str
    epoch: int


@value_class
class DriverContext:
    """The services that the reconciler provides to a driver."""

    instance: ResourceInstance
    wait_for_permit: Callable[[], Awaitable[None]]
    """Wait until the guard permits this group to act under this epoch.

    Await it immediately before every action that is visible to others.
    """
    on_change: Callable[[], None]
    """Notify the reconciler that the condition has changed."""
    record_event: Callable[..., None]
    """Record an event, given its reason (hasys/model/event_catalog.py) and a one-line cause.

    The optional ``took`` argument is the duration in seconds that the event measures.
    """
    get_supervision: Callable[[], Supervision] = lambda: Supervision.NORMAL
    can_fail_over: Callable[[], bool] = lambda: True
    """Return whether another node is expected to take the group over if the resource fails."""
    get_group_resources: Callable[[], Mapping[str, Resource]] = dict
    """Return the resources of the group by name, including this one."""
    get_lease_ttl: Callable[[], float] = lambda: 0.0
    is_adopting: Callable[[], bool] = lambda: False
    """Return whether the group is being taken over from another cluster manager (:mod:`hasys.model.adoption`).

    The resource is then running already. :meth:`Driver.adopt` accepts it although hasys did not start it, and
    :meth:`Driver.run` brings it under the fence without restarting it. If ``adopt`` returns False or the driver fails,
    the adoption is rolled back through :meth:`Driver.detach`, and ``stop`` is never called.
    """
    script_cgroup: Path | None = None
    """The cgroup of the resource's scripts, if they must not run in that of the agent."""


class Driver(ABC):
    """The controller of one resource on one node under one epoch.

    The caller runs at most one of :meth:`prepare`, :meth:`run` and :meth:`stop` at a time. Cancelling ``run`` leaves
    the resource as it is. Only ``stop`` undoes it.
    """

    reports_commit_waits: ClassVar[bool] = False
    """Whether the driver ever sets :attr:`ResourceCondition.commits_waiting_since`."""
    supports_flush: ClassVar[bool] = False
    """Whether :meth:`flush` does any work."""
    flush_timeout: ClassVar[float] = 10.0
    """The time in seconds that a graceful stop waits for :meth:`flush`."""
    restarts_itself: ClassVar[bool] = False
    """Whether an operator's restart calls :meth:`restart`, because :meth:`stop` would give up more than the program."""
    serves_file_system: ClassVar[bool] = False
    """Whether a process of hasys serves the resource's mount, so that the mount dies with that process."""

    def __init__(self, context: DriverContext) -> None:
        self.context = context
        self._condition = ResourceCondition()

    @property
    def was_mounted(self) -> bool:
        """Whether programs may have files open in a live or dead mount. See :attr:`serves_file_system`."""
        return False

    @property
    def held_resources(self) -> Collection[str]:
        """The resources of the group that must not start yet, whatever their ``after`` says."""
        return ()

    @property
    def condition(self) -> ResourceCondition:
        return self._condition

    @property
    def can_keep_running(self) -> bool:
        """Whether a stop killed the resource's users but failed to stop the resource, which is intact and usable
        here.
        """
        return False

    @property
    def is_launch_pending(self) -> bool:
        """Whether the command that starts the resource's service has yet to return."""
        return False

    def set_state(self, state: State, message: str = "", **changes: object) -> None:
        """Update the condition, and notify the reconciler if anything changed."""
        updated = self._condition.with_(
            state=state, message=message, move_blocker="", probing=False, running_jobs=(), jobs_endless=False,
            refused=False,
        )  # fmt: skip
        if state is not self._condition.state:
            updated = updated.with_(progress=0)
        updated = updated.with_(**changes)
        if updated != self._condition:
            self._condition = updated
            self.context.on_change()

    def report_progress(self, message: str) -> None:
        """Show what a start or stop is doing, and make the leader and the commands that wait for it wait longer."""
        if self._condition.state in (State.STARTING, State.STOPPING):
            self.set_state(self._condition.state, message, progress=self._condition.progress + 1)

    def report_overrun(self, timeout: float) -> None:
        """Record that a start or stop continues beyond its timeout, because it makes progress."""
        cause = msg("resource.timeout_extended", "it still makes progress after {seconds:g} s", seconds=timeout)
        self.context.record_event("TimeoutExtended", cause)

    def take_over(self, previous: Driver) -> None:
        """Continue from the state of the ``previous`` driver. See :meth:`can_take_over`."""
        self._condition = previous._condition

    @abstractmethod
    def fence_targets(self) -> tuple[FenceTarget, ...]:
        """Return what the guard must undo if this node loses the group. The targets are known before any action."""

    @abstractmethod
    async def adopt(self) -> bool:
        """Return whether the resource is already running from before this agent started, without changing anything."""

    async def prepare(self) -> None:
        """Do the startup work that is invisible to others, before the guard permits the group to start.

        A failure is harmless: ``run`` repeats it.
        """
        return

    async def warm_up(self) -> None:
        """Do slow startup work that leaves nothing to stop, while the resource waits for its turn to start.

        The call runs in the background, possibly beside :meth:`run`. A failure is harmless, because ``run`` repeats it.
        """
        return

    @abstractmethod
    async def run(self) -> None:
        """Start the resource and keep it running until cancelled. Return only after it has failed permanently."""

    async def wait_for_repair(self) -> bool:
        """After :meth:`run` has given up, return True as soon as the cause is gone, or False if that cannot be seen.

        The resource then starts without waiting for the group's next retry. The call may be cancelled.
        """
        return False

    async def check_restart(self) -> None:
        """Raise ``HasysError`` if the program would not survive :meth:`restart`. Nothing has been stopped yet."""
        return

    async def restart(self) -> None:
        """Restart the program while :meth:`run` continues, and return when it serves. See :attr:`restarts_itself`."""
        return

    async def flush(self) -> None:
        """Do work that shortens a move while the resource still serves, such as writing cached data to disk.

        The call may take a long time and may be cancelled.
        """
        return

    @property
    def can_migrate(self) -> bool:
        """Whether :meth:`migrate` has work to do in the current move."""
        return False

    async def migrate(self) -> None:
        """Transfer the state of the resource to the group's next node, before any resource of the group stops.

        The call may overlap ``run`` and ``stop``. It limits its own duration, and reports a failure as an event.
        """
        return

    def can_take_over(self, previous: Driver) -> bool:
        """Return whether this driver, created from a changed spec, can replace ``previous`` without a stop."""
        return False

    def kill(self) -> None:
        """Kill whatever ``run`` may be waiting for, without blocking.

        The caller does this at the start of a forced stop, and then cancels ``run``.
        """
        return

    def announce(self) -> None:
        """Announce the resource again if it runs here, because neighbors may have stale information. Do not block."""
        return

    async def detach(self) -> None:
        """Undo what ties the resource to hasys and leave it running, so that another manager can continue with it.

        ``run`` has been cancelled, or was never called on this driver. The call is made on every node of the group, and
        is repeated if it raises :class:`TemporaryError` or the agent restarts. Afterwards the agent moves any processes
        out of the group's cgroups, and deletes the runtime records.
        """
        return

    @abstractmethod
    async def stop(self, *, force: bool) -> None:
        """Stop the resource, and return once nothing of it remains on this machine.

        If ``force`` is true, skip the graceful shutdown. Raise :class:`TemporaryError` naming the blocker, in which
        case the caller retries.
        """
