"""Use of the processors and of memory, in percent."""

from __future__ import annotations

import psutil

from hasys.monitors.port import Check, CheckResult
from hasys.v1 import monitors_pb2 as mpb


class CpuSampler:
    """The use of all processors together between two readings. psutil reads /proc/stat, which never blocks."""

    def __init__(self) -> None:
        self._last = _read_cpu_times()

    def read(self) -> float | None:
        """Percent since the last reading; None when no time has passed."""
        total, busy = _read_cpu_times()
        previous_total, previous_busy = self._last
        if total <= previous_total:
            return None
        self._last = total, busy
        return min(100.0, max(0.0, 100.0 * (busy - previous_busy) / (total - previous_total)))


def _read_cpu_times() -> tuple[float, float]:
    """Seconds of all processors: in total, and not idle."""
    times = psutil.cpu_times()
    total = sum(times[:8])  # guest time is contained in user time
    return total, total - times.idle - times.iowait


def memory_percent() -> float:
    """Percent of memory that could not be given to a program that asks for it."""
    return float(psutil.virtual_memory().percent)


class CpuCheck(Check):
    """Over the limit since the last look."""

    def __init__(self, spec: mpb.LoadMonitor) -> None:
        self._limit = spec.limit
        self._cpu = CpuSampler()

    async def run(self) -> CheckResult:
        return _compare_with_limit(self._cpu.read(), self._limit, "processor use")


class MemoryCheck(Check):
    """Over the limit now."""

    def __init__(self, spec: mpb.LoadMonitor) -> None:
        self._limit = spec.limit

    async def run(self) -> CheckResult:
        return _compare_with_limit(memory_percent(), self._limit, "memory use")


def _compare_with_limit(percent: float | None, limit: int, label: str) -> CheckResult:
    if percent is None:
        return CheckResult()
    is_exceeded = percent >= limit
    return CheckResult(f"{label} is at or over {limit} %" if is_exceeded else "", f"{percent:.0f} %", percent, "%")
