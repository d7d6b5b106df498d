"""Measure the CPU cost of watching where a group writes, for hasys and for the writer.

    python -m bench.write_watch [--seconds 60]

Each load runs on a file system of the benchmark's own, first without the watch as a control, and then with it. During
the second run the application also moves one invoice into place, which the watch or else the searches must find. The
benchmark also fails if they use 1 % of a core or more. Requires root.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from hasys.comparison.data_paths import DataScope
from hasys.comparison.group_records import GroupRecord
from hasys.comparison.write_watch import WriteWatch
from hasys.comparison.written_data import SEARCH_CPU_SHARE, SEARCH_SECONDS, SETTLE_SECONDS, WrittenDataTracker
from hasys.resources.application.cgroup import Cgroup
from tests.support.watched_disk import application_cgroup, mounted_disk

MAX_CPU_PERCENT = 1.0
MAX_SEARCHES, UID = 10, 4321
LOADS = (
    ("idle", 0, 0, False),
    ("the application writes 1 file", 1, 1, True),
    ("another program writes 1,000 files in 10 directories", 10, 100, False),
    ("another program writes 20,000 files in 5,000 directories", 5000, 4, False),
    ("another program replaces 20,000 files in 5,000 directories", 5000, 4, False),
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
    if "replaces" in sys.argv[4]:
        os.unlink(path)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)
    os.write(descriptor, b"x")
    os.close(descriptor)
    count += 1
    if time.monotonic() > end:
        break
time.sleep(max(0, end - time.monotonic()))
print(count and 1e6 * (time.process_time() - started) / count)
"""


def search(root: Path, since: float) -> str:
    """Search by owner until the invoice is found, and describe the effort. Exit if it is never found."""
    scope, tracker = DataScope((), root=str(root)), WrittenDataTracker(GroupRecord(running_since=since))
    tracker.exclusive_uids, started = {UID}, time.process_time()
    for count in range(1, MAX_SEARCHES + 1):
        tracker.search(scope, time.time())
        if tracker.settle(scope, time.time() + SETTLE_SECONDS):
            cost = (time.process_time() - started) / count
            return (
                f"search {count}; each takes {cost:.2f} s, every {max(SEARCH_SECONDS, cost / SEARCH_CPU_SHARE):.0f} s"
            )
    raise SystemExit("the invoice was not found")


def measure(root: Path, cgroup: Cgroup, load: tuple[str, int, int, bool], seconds: float, *, is_watched: bool) -> float:
    """Print the result of one run, and return the share of a core that this process used, in percent."""
    name, directories, files, is_member = load
    command = [sys.executable, "-c", _WRITER, str(directories), str(files), str(seconds), name]
    upload, since = f"echo x >tmp/1; chown {UID} tmp/1; mv tmp/1 invoices", time.time()
    script = f"echo $$ >{cgroup.procs_file}; sleep {seconds / 2}; ({upload}); read line"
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
            is_seen = "/invoices/1" in watch.take()[0].get("shop", ())
    label = f"watched, invoice found by {'the watch' if is_seen else search(root, since)}" if is_watched else "control"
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
        (root / "tmp").mkdir()
        for load in LOADS:
            measure(root, cgroup, load, seconds / 4, is_watched=False)
            worst = max(worst, measure(root, cgroup, load, seconds, is_watched=True))
    return 0 if worst + 100 * SEARCH_CPU_SHARE < MAX_CPU_PERCENT else 1


if __name__ == "__main__":
    raise SystemExit(main())
