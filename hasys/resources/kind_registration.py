"""The description of how a node runs one kind of resource. See "Adding a kind of resource" in docs/development."""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, cast

import anyio

from hasys.api.schema.kinds.base import Resource, ResourceKind
from hasys.comparison.requirements import Requirements
from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.resources.driver import Driver, DriverContext, FenceTarget, State

if TYPE_CHECKING:
    from hasys.resources.application.service_interface import ServicePaths
    from hasys.resources.preflight import Preflight
    from hasys.resources.registry import DriverFactory
    from hasys.resources.systemd_unit.systemctl import Systemctl


def switchover_hint(group: str) -> str:
    """Return the advice that ends the reason why a group cannot be drilled."""
    return msg(
        "resource.test_group_with_switchover",
        t"to test it for real, run 'hasys switchover {group}' during off-peak hours",
    )


class ServiceKey[Service]:
    """Identifies a service that a kind needs once on each node. :mod:`hasys.reconciler.kinds` provides it."""


class NodeServices:
    """The services of the kinds that this node has loaded."""

    def __init__(self) -> None:
        self._services: dict[ServiceKey[Any], object] = {}

    def __setitem__[Service](self, key: ServiceKey[Service], service: Service) -> None:
        self._services[key] = service

    def __getitem__[Service](self, key: ServiceKey[Service]) -> Service:
        return cast(Service, self._services[key])

    def get[Service](self, key: ServiceKey[Service]) -> Service | None:
        """Return the service, or None if its kind is not loaded."""
        return self[key] if key in self._services else None


class StartGate(Protocol):
    """Keeps the packages of a group's services and its data at the same version."""

    def watch(self, driver: Driver, on_problem: Callable[[str], None]) -> None:
        """Report the problem of a script that runs after the driver's start, and "" when it has ended."""

    async def admit(self, driver: Driver) -> None:
        """Return once the driver may start its service. Raises ``StartRefused``."""

    async def finish(self, driver: Driver, *, has_failed: bool) -> str | None:
        """Run the package scripts that waited for this start. Return their problem or "", or None if none has run."""

    async def wait_for_repair(self, driver: Driver) -> bool:
        """Return True when a refusal of :meth:`admit` has ended, or False if there was none."""

    async def explain_postponed(self, group: str) -> str:
        """Return why a test of the group on this node would not show what a failover does, or ""."""

    async def describe_data(self, group: str) -> Mapping[str, Mapping[str, str]]:
        """Return for each package what the data demands of other nodes, as attributes of the comparison."""

    def note_programs(self, group: str, names: Collection[str]) -> None:
        """Take note of the unpackaged programs that the comparison has found in a group."""


class ReleaseSupplier(Protocol):
    """Installs releases of unpackaged programs. ``needed`` has the release of the data for each program."""

    async def install(self, group: str, needed: Mapping[str, str]) -> str:
        """Install the releases, or finish an interrupted installation. Return why that is still unfinished, or ""."""

    def has(self, group: str, needed: Mapping[str, str]) -> bool:
        """Return whether it has the releases, or without any, newer code that no version shows. This is cheap."""

    def is_unfinished(self, group: str) -> bool:
        """Return whether an installation was interrupted, so that the files may be a mixture. This is cheap."""


START_GATE: ServiceKey[StartGate] = ServiceKey()
RELEASE_SUPPLIER: ServiceKey[ReleaseSupplier] = ServiceKey()
DATA_RISKS: ServiceKey[Callable[[str], str]] = ServiceKey()
"""Describes the settings with which a running unit can lose acknowledged data, or returns ""."""
COMPARE_SOON: ServiceKey[Callable[[], None]] = ServiceKey()
"""Has this node's software examined for the comparison of nodes now, without waiting for the result."""


class DataComment(Protocol):
    """A line of text that is replicated with a database. The methods block, and raise ``OSError``."""

    def read(self) -> str: ...

    def write(self, text: str) -> None: ...

    def list_socket_directories(self) -> list[str]:
        """Return the directories through which local programs reach the database."""


@value_class
class PreflightContext:
    """The inputs of a preflight check, which tests whether one resource could start on this node."""

    host: Preflight
    mount_points: Collection[str]
    """The places where groups mount their disks while they run here."""
    independent: bool
    """Whether no earlier step of the group can provide anything."""
    earlier: Collection[Resource] = ()
    """The resources of the group that start before this one."""


@value_class
class DrillSandbox:
    """The dependencies of one driver inside the sandbox of a drill."""

    paths: ServicePaths
    systemctl: Systemctl
    """The client of the sandbox's systemd."""


@dataclass(frozen=True, kw_only=True)
class Implementation[ResourceT: Resource]:
    """The driver, preflight check and drill behavior of one kind of resource."""

    kind: ResourceKind[ResourceT]
    create_driver: Callable[[ResourceT, DriverContext, DriverFactory], Driver]
    """Return a new driver. The factory has the dependencies that drivers share."""
    preflight: Callable[[ResourceT, PreflightContext], Awaitable[str]] | None = None
    """Return what this node certainly lacks to run the resource and how to fix it, or ""."""
    requirements: Callable[[ResourceT], Requirements] = lambda resource: Requirements()
    """Return the units, commands and files from which the comparison of nodes discovers the dependencies."""
    open_comment: Callable[[ResourceT], DataComment] | None = None
    """For replicated data without a mount point, return the place for the package versions that it has seen."""
    may_provide: bool = False
    """Whether the resource may create a file or a device for later resources."""
    create_drill_driver: Callable[[ResourceT, DriverContext, DrillSandbox], Driver | None] | None = None
    """Return the driver for a drill. Without one, drills skip the resource and their reports say so."""
    drill_obstacle: Callable[[ResourceT], str] = lambda resource: ""
    """Return why a group with this resource cannot be drilled, or "" if it can."""


class PreprovisionedDriver(Driver):
    """The driver of a resource that already exists when the drill begins."""

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        return True

    async def run(self) -> None:
        self.set_state(State.RUNNING)
        await anyio.sleep_forever()

    async def stop(self, *, force: bool) -> None:
        return
