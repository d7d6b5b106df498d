"""Run a hasys command in this process and write a breakdown of its memory when a signal arrives.

    python bench/inside.py FILE store run --config node.yaml

SIGUSR1 appends one line of JSON to FILE. SIGUSR2 appends three: one immediately, one after a full garbage collection,
and one after the allocator has released its unused memory. Comparing them separates uncollected garbage from memory
that was merely free.
"""

import ctypes
import gc
import json
import runpy
import signal
import sys
import time
from collections import Counter
from pathlib import Path
from types import FrameType

TOP_TYPES = 40
"""The number of most frequent object types that are reported."""


class _Mallinfo(ctypes.Structure):
    """The C library's ``struct mallinfo2``. Sizes are in bytes and cover all arenas."""

    _fields_ = tuple((name, ctypes.c_size_t) for name in (
        "arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks", "fordblks", "keepcost",
    ))  # fmt: skip


_libc = ctypes.CDLL(None)
_libc.mallinfo2.restype = _Mallinfo


def _page_usage() -> dict[str, float]:
    """Return the resident, proportional and anonymous memory of this process, in MiB."""
    sizes = {}
    for line in Path("/proc/self/smaps_rollup").read_text("ascii").splitlines()[1:]:
        name, _, rest = line.partition(":")
        sizes[name] = int(rest.split()[0]) / 1024
    return {"rss": sizes["Rss"], "pss": sizes["Pss"], "anonymous": sizes["Anonymous"]}


def sample_memory(label: str = "") -> dict[str, object]:
    """Return a breakdown of the current memory use.

    ``used``, ``free`` and ``mapped`` describe the C library's allocator, in MiB. ``blocks`` counts Python's
    small-object allocations. ``objects`` and ``type_counts`` count the objects that the garbage collector tracks.
    """
    blocks = sys.getallocatedblocks()
    info = _libc.mallinfo2()
    mib = 1024.0 * 1024.0
    type_counts = Counter(type(obj).__name__ for obj in gc.get_objects())
    sizes = {
        **_page_usage(),
        "used": info.uordblks / mib,
        "free": info.fordblks / mib,
        "mapped": info.hblkhd / mib,
        "top": info.keepcost / mib,
    }
    return {
        "at": round(time.monotonic(), 1),
        "label": label,
        **{name: round(value, 2) for name, value in sizes.items()},
        "blocks": blocks,
        "objects": type_counts.total(),
        "kinds": dict(type_counts.most_common(TOP_TYPES)),
    }


def collect_garbage() -> dict[str, object]:
    """Run a full collection and return the types of the garbage and the functions whose frames were in it."""
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    type_counts = Counter(type(obj).__name__ for obj in gc.garbage)
    frames = Counter(obj.f_code.co_qualname for obj in gc.garbage if isinstance(obj, FrameType))
    gc.garbage.clear()
    gc.collect()
    return {"garbage": dict(type_counts.most_common(TOP_TYPES)), "frames": dict(frames.most_common(TOP_TYPES))}


def main() -> None:
    """Install the signal handlers and run hasys with the remaining arguments."""
    output_path = Path(sys.argv[1])

    def write_sample(label: str = "", **extra: object) -> None:
        with output_path.open("a") as file:
            file.write(json.dumps({**sample_memory(label), **extra}) + "\n")

    def collect_and_trim(*_: object) -> None:
        write_sample("before")
        garbage = collect_garbage()
        write_sample("collected", **garbage)
        _libc.malloc_trim(0)
        write_sample("trimmed")

    signal.signal(signal.SIGUSR1, lambda *_: write_sample())
    signal.signal(signal.SIGUSR2, collect_and_trim)
    sys.argv[:2] = ["hasys"]
    runpy.run_module("hasys", run_name="__main__")


if __name__ == "__main__":
    main()
