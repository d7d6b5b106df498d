"""Check the throughput of an interface in bytes per second, received and sent combined."""

from collections.abc import Callable

import anyio
import psutil

from hasys.model.coded_messages import msg
from hasys.monitors.base import Check, CheckResult, describe_bounds_violation
from hasys.v1 import monitors_pb2 as mpb


def read_interface_counters() -> dict[str, tuple[int, int]]:
    """Return the total bytes received and sent by each interface of this network namespace (/proc/net/dev)."""
    return {
        name: (counters.bytes_recv, counters.bytes_sent)
        for name, counters in psutil.net_io_counters(pernic=True).items()
    }


class RateMeter:
    """Computes bytes per second from consecutive readings of pairs of counters."""

    def __init__(self, read_counters: Callable[[], dict[str, tuple[int, int]]] | None = None) -> None:
        """Take the first reading.

        ``read_counters`` returns the inbound and outbound totals by name. It defaults to
        :func:`read_interface_counters`.
        """
        self._read_counters = read_counters or read_interface_counters
        self._sampled_at = anyio.current_time()
        self._previous = self._read_counters()

    def sample_rates(self) -> dict[str, tuple[float, float]]:
        """Return the inbound and outbound rates of each name that is in both this reading and the previous one.

        A counter that decreased was reset, and its rate is 0.
        """
        now, counters = anyio.current_time(), self._read_counters()
        elapsed = now - self._sampled_at
        rates = {}
        for name, (received, sent) in counters.items():
            previous = self._previous.get(name)
            if previous is not None and elapsed > 0:
                rates[name] = max(0, received - previous[0]) / elapsed, max(0, sent - previous[1]) / elapsed
        self._sampled_at, self._previous = now, counters
        return rates


class TrafficCheck(Check):
    """Checks that the throughput since the previous check is within bounds."""

    def __init__(self, spec: mpb.TrafficMonitor) -> None:
        self._spec = spec
        self._meter = RateMeter()

    async def run(self) -> CheckResult:
        name = self._spec.interface
        rates = self._meter.sample_rates().get(name)
        if rates is None:
            return CheckResult(msg("check.interface_missing", t"interface {name} does not exist"))
        rate = sum(rates)
        violation = describe_bounds_violation(self._spec, rate, unit=" B/s")
        return CheckResult(
            msg("check.traffic", "{bound} through {name}", bound=violation, name=name) if violation else "",
            f"{rate:.0f} B/s",
            rate,
            "B/s",
        )
