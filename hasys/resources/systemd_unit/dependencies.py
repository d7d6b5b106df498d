"""Bring back the units that systemd stops together with another.

``Requires=``, ``BindsTo=`` and ``PartOf=`` propagate a stop, but not the start that follows it. hasys restarts a unit
with a stop and a start, so its dependents would stay down. One that is a resource notices this with a
:class:`DependencyWatch`. Any other is started by the unit that took it down.
"""

import logging
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import anyio

from hasys.model.unit_status import UnitStatus
from hasys.resources.driver import TemporaryError
from hasys.resources.systemd_unit.systemctl import START_QUERY_TIMEOUT_SECONDS, Systemctl
from hasys.resources.systemd_unit.unit_checks_and_drop_in import DROP_IN_NAME
from hasys.util.files import PUBLIC_MODE, read_or_empty, replace_file
from hasys.util.waiting import Attempts

log = logging.getLogger(__name__)

DEPENDENTS_FILE = "hasys.dependents"
"""A file next to the drop-in, with the epoch of the last stop and the units that it took down."""
RETURN_SECONDS = 10.0
"""The time that the driver of a stopped unit gets to begin its start. After that, a dependent's start pulls it in."""
POLL_SECONDS = 0.5

_DEPENDENCIES = ("Requires", "Requisite", "BindsTo", "PartOf")
_DEPENDENTS = ("RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf")


class DependencyWatch:
    """Tells whether a unit has stopped because a unit that it depends on did.

    It compares polls, because systemd forgets the timestamps of a disabled unit as soon as that has stopped.
    """

    def __init__(self, systemctl: Systemctl, unit: str) -> None:
        self._systemctl, self._unit = systemctl, unit
        self._names: Sequence[str] = ()
        self._invocations: dict[str, str] = {}
        """The dependencies that were up when the unit was last seen running."""

    async def query_unit(self) -> UnitStatus:
        """Return the status of the unit, and note its dependencies while it runs. Raises ``TemporaryError``."""
        # The unit comes last, so that it already has its stop job if a dependency is seen going down.
        *others, status = await self._systemctl.show(*self._names, self._unit)
        if (names := self._select(status)) != self._names:
            self._names = names
            *others, status = await self._systemctl.show(*names, self._unit)
        if _is_up(status):
            self._invocations = {other["Id"]: other["InvocationID"] for other in others if other.is_active}
        return status

    def _select(self, status: UnitStatus) -> tuple[str, ...]:
        # Some driver must count each failure, or a crash loop would never cause a failover. That rules out a service
        # without a driver, and a unit that this one takes down in turn.
        names = _related(status, _DEPENDENCIES) - _related(status, (*_DEPENDENTS, "TriggeredBy"))
        owners = _related(status, ("BindsTo", "PartOf"))  # The targets in Requires= are mostly those of the machine.
        return tuple(
            name
            for name in sorted(names)
            if (name.endswith(".target") and name in owners)
            or _is_resource(self._systemctl, name.replace(".socket", ".service"))
        )

    async def find_stopped(self, status: UnitStatus) -> tuple[str, ...]:
        """Return the dependencies that have gone down since the unit was last seen running."""
        known, self._invocations = self._invocations, {}
        if status["Result"] != "success":  # A target has no driver, and may have stopped because of this failure.
            known = {name: value for name, value in known.items() if not name.endswith(".target")}
        with suppress(TemporaryError):
            others = await self._systemctl.show(*known, timeout=START_QUERY_TIMEOUT_SECONDS) if known else ()
            return tuple(
                other["Id"] for other in others if not _is_up(other) or other["InvocationID"] != known.get(other["Id"])
            )
        return ()

    async def wait_for_return(self, names: Sequence[str]) -> None:
        """Wait until the units are up, or have stayed down. An earlier start would cancel their stop jobs."""
        while await self._wait_for_transition(names):  # noqa: ASYNC110  # systemd sends no event.
            await anyio.sleep(POLL_SECONDS)

    async def _wait_for_transition(self, names: Sequence[str]) -> bool:
        """Return True once one of the units is starting or stopping, and False if all are up or stay down."""
        async for _ in Attempts(RETURN_SECONDS, POLL_SECONDS):
            with suppress(TemporaryError):
                down = [other for other in await self._systemctl.show(*names) if not _is_up(other)]
                if not down or any(other.is_active_or_pending for other in down):
                    return bool(down)
        return False


async def record_dependents(systemctl: Systemctl, status: UnitStatus, epoch: int) -> None:
    """Note the running units that a stop of this one takes down, and that no driver would start again."""
    resources = [status]
    try:
        for resource in resources:  # Each starts its own dependents, so that they return in order.
            seen, level, found = {resource["Id"], *resource.get_list("TriggeredBy")}, [resource], list[str]()
            while names := sorted({name for item in level for name in _related(item, _DEPENDENTS)} - seen):
                seen.update(names)
                known = {item["Id"] for item in resources}
                running = [item for item in await systemctl.show(*names) if _is_up(item) and item["Id"] not in known]
                level = [item for item in running if not _is_resource(systemctl, item["Id"])]
                resources += (item for item in running if item not in level)
                found += (item["Id"] for item in level)
            if found:
                text = " ".join((str(epoch), *found))
                replace_file(_dependents_file(systemctl, resource), text.encode(), PUBLIC_MODE, durable=False)
    except (OSError, TemporaryError) as e:
        log.warning("cannot record the units that depend on %s: %s", status["Id"], e)


async def start_dependents(systemctl: Systemctl, status: UnitStatus, epoch: int) -> None:
    """Start the recorded units, unless the group has been on another node since."""
    file = _dependents_file(systemctl, status)
    words = read_or_empty(file).decode().split()
    try:
        if words[:1] == [str(epoch)]:
            # They must not pull in a resource whose turn has not come, because its disk may not be mounted.
            options = "--no-block", "--job-mode=ignore-requirements"
            await systemctl.call("start", *options, "--", *words[1:], timeout=START_QUERY_TIMEOUT_SECONDS)
        file.unlink(missing_ok=True)
    except (OSError, TemporaryError) as e:
        log.warning("cannot start the units that depend on %s: %s", status["Id"], e)


def _dependents_file(systemctl: Systemctl, status: UnitStatus) -> Path:
    return systemctl.runtime_dir / f"{status['Id']}.d" / DEPENDENTS_FILE


def _related(status: UnitStatus, relations: Iterable[str]) -> set[str]:
    return {name for relation in relations for name in status.get_list(relation)}


def _is_resource(systemctl: Systemctl, unit: str) -> bool:
    return (systemctl.runtime_dir / f"{unit}.d" / DROP_IN_NAME).exists()


def _is_up(status: UnitStatus) -> bool:
    return status.is_active and not status.has_job
