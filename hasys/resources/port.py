"""What the reconciler and a driver expect of each other."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar, TypeAlias

from hasys.model.errors import HasysError
from hasys.model.view import ResourceState

State = ResourceState
"""The contract's resource states."""


class PermanentError(HasysError):
    """Trying again does not help until somebody changes the resource or the machine; the text says what."""


class TemporaryError(HasysError):
    """May pass by itself: look again."""


@dataclass(frozen=True, slots=True)
class AddressTarget:
    """This resource may put the address (without prefix length) on the interface."""

    interface: str
    address: str


@dataclass(frozen=True, slots=True)
class CgroupTarget:
    """This resource may run processes in the cgroup (absolute path)."""

    path: str


@dataclass(frozen=True, slots=True, order=True)
class MountTarget:
    """This resource may mount the device there (absolute paths)."""

    device: str
    point: str
    number: str = field(default="", compare=False)
    """``major:minor`` of the device now; empty when there is none."""
    seq: int = field(default=0, compare=False)
    """As :class:`hasys.disks.device.Disk` has it."""


@dataclass(frozen=True, slots=True)
class FuseTarget:
    """A process of this resource may serve a file system there."""

    point: str


@dataclass(frozen=True, slots=True)
class SharedAddressTarget:
    """This resource may put a farm's address on ``lo`` and serve a part of the clients that come by the interface. The
    fields are those of :class:`hasys.guard.entries.SharedEntry`."""

    interface: str
    address: str
    seed: int
    sticky: bool = False
    balanced: bool = False


@dataclass(frozen=True, slots=True)
class RelayTarget:
    """This resource may put a farm's address on the interface and answer for it there. The fields are those of
    :class:`hasys.guard.entries.RelayEntry`."""

    interface: str
    address: str
    multicast: bool = False


FenceTarget: TypeAlias = AddressTarget | CgroupTarget | MountTarget | FuseTarget | SharedAddressTarget | RelayTarget
"""What a resource may leave on the machine, and the guard must be able to undo."""


@dataclass(frozen=True, slots=True)
class ResourceCondition:
    """What is known of a resource on this node now."""

    state: State = State.STOPPED
    message: str = ""
    """One line for people: the reason of the state, or what is being waited for."""
    restarts: int = 0
    """Restarts in place since the last orderly start."""
    exit_code: int | None = None
    """How the last process ended: its status, or minus the signal's number."""
    output: str = ""
    """Tail of the last process's output, when it failed."""
    servers: Mapping[str, str] = field(default_factory=dict)
    """Those behind a load balancer, and why they get no new clients; empty: they do."""
    degraded: bool = False
    """The resource runs, but clients may not be served; ``message`` says why."""

    def with_(self, **changes: object) -> ResourceCondition:
        return replace(self, **changes)  # type: ignore[arg-type]


@dataclass(frozen=True, slots=True)
class ResourceInstance:
    """Which resource, where, under which assignment."""

    node: str
    group: str
    name: str
    epoch: int


@dataclass(frozen=True, slots=True)
class DriverContext:
    """What a driver may ask of the reconciler."""

    instance: ResourceInstance
    wait_for_permit: Callable[[], Awaitable[None]]
    """Returns when the guard allows effects of this group and epoch; waits until then. Await it right before each
    effect that others could notice."""
    on_change: Callable[[], None]
    """The condition changed."""
    record_event: Callable[..., None]
    """Record an event: reason (hasys/model/events.py), cause in one line, ``took``: the seconds that it measures."""


class Driver(ABC):
    """One resource on one node under one epoch.

    The caller runs at most one of :meth:`prepare`, :meth:`run` and :meth:`stop` at a time. A cancelled ``run`` leaves
    the resource as it is: only ``stop`` undoes.
    """

    supports_flush: ClassVar[bool] = False
    """:meth:`flush` does something."""
    flush_timeout: ClassVar[float] = 10.0
    """Seconds for which an orderly stop waits for :meth:`flush`."""

    def __init__(self, context: DriverContext) -> None:
        self.context = context
        self._condition = ResourceCondition()

    @property
    def condition(self) -> ResourceCondition:
        return self._condition

    @property
    def can_keep_running(self) -> bool:
        """A stop that killed its users did not end it, and it is as whole as before: it can run on here."""
        return False

    def set_state(self, state: State, message: str = "", **changes: object) -> None:
        """Move to a state; the reconciler hears of it when anything differs."""
        updated = self._condition.with_(state=state, message=message, **changes)
        if updated != self._condition:
            self._condition = updated
            self.context.on_change()

    def take_over(self, previous: Driver) -> None:
        """Go on from where ``previous`` was; see :meth:`can_take_over`."""
        self._condition = previous._condition

    @abstractmethod
    def fence_targets(self) -> tuple[FenceTarget, ...]:
        """What the guard must undo when this node loses the group: known before anything is done."""

    @abstractmethod
    async def adopt(self) -> bool:
        """Look at the machine: does the resource run already, from before this agent? Changes nothing."""

    async def prepare(self) -> None:
        """Do beforehand what nobody can notice before the permit comes. Failing is no harm: ``run`` does it again."""
        return

    @abstractmethod
    async def run(self) -> None:
        """Bring it up and keep it up until cancelled. Returns only after the condition became Failed for good."""

    async def flush(self) -> None:
        """Write back what is only in memory, while it still serves: its stop is shorter for that. May take long, and
        may be cancelled."""
        return

    def can_take_over(self, previous: Driver) -> bool:
        """May this one, made from a changed spec, take over what ``previous`` runs, without a stop in between?"""
        return False

    def kill(self) -> None:
        """A stop with force begins: end what ``run`` may be waiting for, which is then cancelled. Does not wait."""
        return

    def announce(self) -> None:
        """Neighbours may have been led astray: tell them anew where it is, if it is here. Does not wait."""
        return

    @abstractmethod
    async def stop(self, *, force: bool) -> None:
        """Return when nothing is left of it on this machine; ``force``: at once, without asking it first.

        Raises :class:`TemporaryError` naming what is in the way; the caller repeats.
        """
