"""Measure and check CPU and memory utilization, in percent."""

import psutil

from hasys.model.coded_messages import msg
from hasys.monitors.base import Check, CheckResult
from hasys.v1 import monitors_pb2 as mpb


class CpuSampler:
    """Measures the utilization of all CPUs between two readings. psutil reads /proc/stat, which never blocks."""

    def __init__(self) -> None:
        self._last = _read_cpu_times()

    def read(self) -> float | None:
        """Return the utilization in percent since the previous reading, or None if no time has passed."""
        total, busy = _read_cpu_times()
        previous_total, previous_busy = self._last
        if total <= previous_total:
            return None
        self._last = total, busy
        return min(100.0, max(0.0, 100.0 * (busy - previous_busy) / (total - previous_total)))


def _read_cpu_times() -> tuple[float, float]:
    """Return the total time and the non-idle time of all CPUs, in seconds."""
    times = psutil.cpu_times()
    total = sum(times[:8])  # user time already includes guest time
    return total, total - times.idle - times.iowait


def memory_percent() -> float:
    """Return the percentage of memory that is not available to programs."""
    return float(psutil.virtual_memory().percent)


class CpuCheck(Check):
    """Fails if the CPU utilization since the previous check is at or above the limit."""

    def __init__(self, spec: mpb.LoadMonitor) -> None:
        self._limit = spec.limit
        self._cpu = CpuSampler()

    async def run(self) -> CheckResult:
        return _compare_with_limit(self._cpu.read(), self._limit, msg("check.cpu_usage", "CPU usage"))


class MemoryCheck(Check):
    """Fails if the current memory utilization is at or above the limit."""

    def __init__(self, spec: mpb.LoadMonitor) -> None:
        self._limit = spec.limit

    async def run(self) -> CheckResult:
        return _compare_with_limit(memory_percent(), self._limit, msg("check.memory_usage", "memory usage"))


def _compare_with_limit(percent: float | None, limit: int, label: str) -> CheckResult:
    if percent is None:
        return CheckResult()
    is_exceeded = percent >= limit
    return CheckResult(
        msg("check.usage_limit", "{metric} is at or above {limit} %", metric=label, limit=limit) if is_exceeded else "",
        f"{percent:.0f} %",
        percent,
        "%",
    )
