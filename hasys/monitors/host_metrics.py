"""Collect the hardware description and load metrics of this host for display to remote users."""

import os
import platform
import time
from pathlib import Path

import psutil
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.linux.procfs import read_value
from hasys.linux.virtual_platform import find_virtual_platform
from hasys.monitors.cpu_memory_check import CpuSampler, memory_percent
from hasys.monitors.interface_throughput_check import RateMeter
from hasys.v1 import monitors_pb2 as mpb

_MODEL_FILES = ("/sys/class/dmi/id/product_name", "/proc/device-tree/model")
MAX_DISK_MODELS = 4


class HostMetrics:
    """Reads the metrics of this host. Rates cover the time since the previous reading.

    A reading accesses only the kernel's virtual files.
    """

    def __init__(self) -> None:
        self._cpu = CpuSampler()
        self._network_rates = RateMeter()
        self._disk_rates = RateMeter(_read_disk_counters)
        self._host_facts = read_host_facts()

    def read(self) -> mpb.NodeFigures:
        """Return the current metrics."""
        metrics = mpb.NodeFigures(
            cpu=self._cpu.read() or 0.0,
            memory=memory_percent(),
            processes=sum(name.isdecimal() for name in os.listdir("/proc")),
            host=self._host_facts,
            time=Timestamp(seconds=int(time.time())),
        )
        metrics.host.uptime.CopyFrom(duration(round(time.clock_gettime(time.CLOCK_BOOTTIME))))
        for name, (received, sent) in self._network_rates.sample_rates().items():
            metrics.traffic[name].received, metrics.traffic[name].sent = received, sent
        for read, written in self._disk_rates.sample_rates().values():
            metrics.disk.read, metrics.disk.written = read, written
        return metrics


def read_host_facts() -> mpb.HostFacts:
    """Return the properties of the host that do not change while it is running."""
    release = platform.freedesktop_os_release() if Path("/etc/os-release").exists() else {}
    return mpb.HostFacts(
        model=next((model for path in _MODEL_FILES if (model := read_value(path).strip("\0 ")[:100])), "unknown"),
        os=release.get("PRETTY_NAME", platform.system()),
        kernel=platform.release(),
        processor=_read_cpu_model() or platform.machine(),
        processors=psutil.cpu_count() or 1,
        memory=psutil.virtual_memory().total,
        disks=_read_disk_models(),
        virtual_platform=find_virtual_platform(),
    )


def _read_disk_models() -> list[str]:
    """Return the distinct models of the fixed disks. Virtual disks often have none."""
    disks = (disk for disk in Path("/sys/block").glob("*") if read_value(f"{disk}/removable") != "1")
    models = {read_value(f"{disk}/device/model")[:40] for disk in disks}
    return sorted(models - {""})[:MAX_DISK_MODELS]


def _read_disk_counters() -> dict[str, tuple[int, int]]:
    """Return the bytes read and written by all disks together, or an empty mapping if there is no disk."""
    counters = psutil.disk_io_counters(nowrap=False)
    return {"all": (counters.read_bytes, counters.write_bytes)} if counters else {}


def _read_cpu_model() -> str:
    lines = read_value("/proc/cpuinfo").splitlines()
    return next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), "")[:100]
