"""Check whether a systemd unit is running, not started, crashed, hung, or restarting repeatedly."""

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.unit_status import UnitStatus, parse_units
from hasys.monitors.base import Check, CheckResult
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.util import systemd
from hasys.v1 import monitors_pb2 as mpb

UNIT_PROPERTIES = ("LoadState", "ActiveState", "SubState", "Result", "ConsistsOf")
SYSTEMCTL_TIMEOUT_SECONDS = 2.0
"""How long to wait for systemd. A hung systemd says nothing about the service."""
RUNNING_STATES = ("active", "reloading", "refreshing", "activating")
STOPPED_STATES = ("inactive", "deactivating", "maintenance")
"""Values of ``ActiveState``. The only other value is ``failed`` (see ``unit_active_state_table`` in systemd's
unit-def.c).

A service in ``maintenance`` is stopped while its files are being cleaned.
"""
HUNG_RESULTS = ("watchdog", "timeout")
"""The values of ``Result`` that mean that a service did not respond, start or stop in time."""


class ServiceCheck(Check):
    """Checks a unit with ``systemctl show``, which changes nothing."""

    def __init__(self, spec: mpb.ServiceMonitor, runner: MonitorCommandRunner) -> None:
        self._spec = spec
        self._runner = runner

    async def run(self) -> CheckResult:
        unit = self._spec.unit
        with anyio.move_on_after(SYSTEMCTL_TIMEOUT_SECONDS):
            try:
                (properties,) = await self._read_properties(unit)
                result = self._evaluate_unit(unit, properties)
                # A unit without a process of its own represents other units, as Debian's postgresql.service does.
                subunits = [name for name in properties["ConsistsOf"].split() if name.endswith(".service")]
                if result.ok and properties["SubState"] == "exited" and subunits:
                    failures = map(
                        self._detect_unexpected_exit, subunits, await self._read_properties(*subunits), strict=False
                    )
                    return next((failure for failure in failures if failure is not None and not failure.ok), result)
                return result
            except HasysError as e:  # for example, while systemd re-executes itself
                return CheckResult(
                    msg("check.systemctl_failed", "systemctl does not respond: {error}", error=e), inconclusive=True
                )
        return CheckResult(
            msg(
                "check.systemd_timeout",
                "systemd did not respond within {seconds:g} s",
                seconds=SYSTEMCTL_TIMEOUT_SECONDS,
            ),
            inconclusive=True,
        )

    async def _read_properties(self, *units: str) -> list[UnitStatus]:
        """Return the properties of each unit. Raises ``HasysError`` if ``systemctl`` fails."""
        result = await self._runner.run(systemd.command_line(*systemd.show_arguments(units, UNIT_PROPERTIES)))
        if result.exit_code != 0:
            raise HasysError(result.output.strip()[:200])
        return parse_units(result.output)

    def _detect_unexpected_exit(self, unit: str, properties: UnitStatus) -> CheckResult | None:
        """Return the result for a service that exited without being stopped, or None if it did not."""
        active_state, sub_state, result = properties["ActiveState"], properties["SubState"], properties["Result"]
        if "auto-restart" in sub_state:
            reaction = self._spec.hung if result in HUNG_RESULTS else self._spec.restarting
            return self._failure_result(
                msg("check.unit_restarting", t"systemd is restarting {unit} ({result})"),
                reaction,
            )
        if active_state == "failed" or (active_state == "deactivating" and result not in ("", "success")):
            if result in HUNG_RESULTS:
                return self._failure_result(msg("check.unit_hung", t"{unit} hung ({result})"), self._spec.hung)
            return self._failure_result(msg("check.unit_crashed", t"{unit} crashed ({result})"), self._spec.crashed)
        return None

    def _evaluate_unit(self, unit: str, properties: UnitStatus) -> CheckResult:
        active_state = properties["ActiveState"]
        if properties["LoadState"] == "not-found":
            return self._failure_result(msg("check.unit_missing", t"{unit} does not exist"), self._spec.not_started)
        if properties["LoadState"] == "masked" and active_state == "inactive":
            return self._failure_result(msg("check.unit_masked", t"{unit} is masked"), self._spec.not_started)
        if (failure := self._detect_unexpected_exit(unit, properties)) is not None:
            return failure
        if active_state in RUNNING_STATES:
            return CheckResult()
        if active_state in STOPPED_STATES:
            return self._failure_result(msg("check.unit_not_started", t"{unit} is not started"), self._spec.not_started)
        return self._failure_result(
            msg(
                "check.unit_unknown_state",
                "{unit} is in an unknown state ({active_state})",
                unit=unit,
                active_state=active_state or "none",
            ),
            mpb.ServiceMonitor.AsMonitor,
        )

    @staticmethod
    def _failure_result(error: str, reaction: int) -> CheckResult:
        """Return the result for ``error`` according to the ``ServiceMonitor`` reaction configured for it."""
        if reaction == mpb.ServiceMonitor.Ignore:
            return CheckResult(detail=error)
        return CheckResult(error, action=_ACTIONS.get(reaction))


_ACTIONS: dict[int, int] = {
    mpb.ServiceMonitor.Alert: mpb.MonitorSpec.Alert,
    mpb.ServiceMonitor.Restart: mpb.MonitorSpec.Restart,
    mpb.ServiceMonitor.Failover: mpb.MonitorSpec.Failover,
    mpb.ServiceMonitor.Stop: mpb.MonitorSpec.Stop,
}
