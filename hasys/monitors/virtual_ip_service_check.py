"""Check a service at the virtual IP of its group, where clients connect."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache

from hasys.api.schema.monitor_validation import LOOPBACK_ADDRESS
from hasys.model.coded_messages import msg
from hasys.monitors.base import Check, CheckResult
from hasys.v1 import monitors_pb2 as mpb


class VirtualIPServiceCheck(Check):
    """Runs a check at the group's virtual IPs on this node, and passes if the service responds at one of them.

    One address is enough because a group can have further addresses for other purposes. On a node where the group has
    no address, the check uses the loopback address.

    A service that responds only at the loopback address is misconfigured, and a restart would not change that. Such a
    failure therefore skips the restarts. The monitor then stays failed, so the group tries each node only once.
    """

    def __init__(
        self, spec: mpb.MonitorSpec, addresses: Callable[[], Sequence[str]], create_check: Callable[[str], Check]
    ) -> None:
        """Create the check. ``create_check`` returns the underlying check for one address."""
        self._addresses = addresses
        self._check_at = cache(create_check)
        self._action_without_restart = (
            mpb.MonitorSpec.Action.Value(mpb.MonitorRestart.Then.Name(spec.restart.then))
            if spec.action == mpb.MonitorSpec.Restart
            else None
        )

    async def run(self) -> CheckResult:
        addresses = self._addresses()
        if not addresses:
            return await self._check_at(LOOPBACK_ADDRESS).run()
        result = await self._check_any(addresses)
        if result.ok or result.inconclusive or not (await self._check_at(LOOPBACK_ADDRESS).run()).ok:
            return result
        # The service may have finished starting between the two checks.
        result = await self._check_any(addresses)
        if result.ok or result.inconclusive:
            return result
        error = msg(
            "check.loopback_only",
            "the service responds at {loopback}, but not at {address}, where clients connect; check the addresses "
            "on which it listens, its access rules and the firewall",
            loopback=LOOPBACK_ADDRESS,
            address=", ".join(addresses),
        )
        return replace(result, error=error, action=self._action_without_restart)

    async def _check_any(self, addresses: Sequence[str]) -> CheckResult:
        """Return the first success. Otherwise return an inconclusive result if there is one, or the first failure."""
        failures = []
        for address in addresses:
            result = await self._check_at(address).run()
            if result.ok:
                return result
            failures.append(result)
        return max(failures, key=lambda failure: failure.inconclusive)
