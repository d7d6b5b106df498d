"""Measure the CPU cost of watching where a group writes, for hasys and for the writer.

    python -m bench.write_watch [--seconds 60]

Each load runs on a file system of the benchmark's own, first without the watch as a control, and then with it. During
the second run the application also writes one invoice, which the watch should find. The benchmark fails if the watch
uses 1 % of a core or more. Requires root.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from hasys.comparison import owner_search
from hasys.comparison.data_paths import DataScope
from hasys.comparison.write_watch import WriteWatch
from hasys.comparison.written_data import SEARCH_CPU_SHARE, SEARCH_SECONDS
from hasys.resources.application.cgroup import Cgroup
from tests.support.watched_disk import application_cgroup, mounted_disk

MAX_CPU_PERCENT = 1.0
LOADS = (
    ("idle", 0, 0, False),
    ("the application writes 1 file", 1, 1, True),
    ("another program writes 1,000 files in 10 directories", 10, 100, False),
    ("another program writes 20,000 files in 5,000 directories", 5000, 4, False),
)
"""The name, the number of directories and of files in each, and whether the writer belongs to the group."""
_WRITER = """
import itertools, os, sys, time
directories, files, seconds = int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])
paths = [f"load/{d % 50}/{d}/{f}" for d in range(directories) for f in range(files)]
for path in paths:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w") as file:
        file.write("x")
print(flush=True)
input()
count, started, end = 0, time.process_time(), time.monotonic() + seconds
for path in itertools.cycle(paths):
    descriptor = os.open(path, os.O_WRONLY)
    os.write(descriptor, b"x")
    os.close(descriptor)
    count += 1
    if time.monotonic() > end:
        break
time.sleep(max(0, end - time.monotonic()))
print(count and 1e6 * (time.process_time() - started) / count)
"""


def measure(root: Path, cgroup: Cgroup, load: tuple[str, int, int, bool], seconds: float, *, is_watched: bool) -> float:
    """Print the result of one run, and return the share of a core that this process used, in percent."""
    name, directories, files, is_member = load
    command = [sys.executable, "-c", _WRITER, str(directories), str(files), str(seconds)]
    script = f"echo $$ >{cgroup.procs_file}; sleep {seconds / 2}; (echo x >invoices/1); read line"
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=root, text=True) as writer,
        closing(WriteWatch(str(root))) as watch,
    ):
        assert writer.stdout
        assert writer.stdout.readline()
        if is_member:
            cgroup.procs_file.write_text(str(writer.pid))
        with subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, cwd=root):
            started = time.process_time()
            watch.watch({"shop": [cgroup.path.name]} if is_watched else {})
            microseconds = float(writer.communicate("\n")[0])
            percent = 100 * (time.process_time() - started) / seconds
            written, has_lost = watch.take()
    outcome = "found" if "/invoices/1" in written.get("shop", ()) else "overflow reported" if has_lost else "missed"
    label = f"watched, invoice {outcome}" if is_watched else "control"
    print(f"{name} ({label}): {percent:.2f} % of one core, {microseconds:.2f} µs of the writer for each write")
    return percent


def main() -> int:
    """Run the benchmark. Return 1 if the CPU limit is reached."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=60.0)
    seconds, worst = parser.parse_args().seconds, 0.0
    with (
        tempfile.TemporaryDirectory() as directory,
        mounted_disk(Path(directory, "image"), Path(directory, "root")) as root,
        application_cgroup() as cgroup,
    ):
        (root / "invoices").mkdir()
        for load in LOADS:
            measure(root, cgroup, load, seconds / 4, is_watched=False)
            worst = max(worst, measure(root, cgroup, load, seconds, is_watched=True))
        started = time.process_time()
        entries = sum(1 for _ in owner_search.walk(DataScope((), root=str(root)), "/"))
        cost = time.process_time() - started
        interval = max(SEARCH_SECONDS, cost / SEARCH_CPU_SHARE)
        search = 100 * cost / interval
        print(f"search of {entries} entries in {cost:.2f} s, every {interval:.0f} s: {search:.2f} % of one core")
    return 0 if worst + search < MAX_CPU_PERCENT else 1


if __name__ == "__main__":
    raise SystemExit(main())
