"""Compare a guest's disk image in a plain directory with one in a replicated directory, for each mode.

    python -m bench.guest_disk [--rounds 5]

Requires root and qemu-img, whose benchmark uses QEMU's own block layer. A guest without KVM would be too slow to show
the differences. Two workers on this machine replicate the qcow2 images. bench.volumes has the same loads on DRBD.
"""

import argparse
import re
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from statistics import median

from bench.failover import describe_host, format_table
from bench.replication import MODES
from hasys.lab.shell import run
from tests.support.directories.environment import NEVER_DROPPED, create_environment

CACHES = ("writeback", "none", "writethrough")
"""The modes of QEMU that keep what a guest has flushed."""
LOADS = {
    "commit": "-w -s 4K -S 68K -c 300 -d 1 --flush-interval 1",
    "checkpoint": "-w -s 16K -S 272K -c 768 -d 8 --flush-interval 64",
    "stream": "-w -s 1M -c 64 -d 4 --flush-interval 32",
    "read": "-s 4K -S 68K -c 3000 -d 8",
}
"""The options of ``qemu-img bench``. Every load that writes ends with a flush."""


def measure(image: Path, cache: str, load: str) -> float:
    """Return the seconds that a load takes."""
    output = run("qemu-img", "bench", "-f", "qcow2", "-t", cache, *LOADS[load].split(), str(image), timeout=600)
    return float(re.findall(r"completed in ([\d.]+) seconds", output)[0])


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args(arguments)
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        images = {"plain": root / "plain.qcow2"}
        for mode in MODES:
            (root / mode).mkdir()
            write_back = ("data",) if mode == "WriteBack" else ()
            pair = stack.enter_context(
                create_environment(root / mode, direct=True, write_back=write_back, **NEVER_DROPPED)
            )
            pair.start()
            pair.wait_in_sync(*pair.nodes)
            images[mode] = pair.nodes[0].path / "disk.qcow2"
        for image in images.values():
            run("qemu-img", "create", "-q", "-f", "qcow2", str(image), "256M")
            run("qemu-img", "bench", "-w", "-s", "1M", "-c", "256", "--flush-interval", "64", str(image), timeout=600)
        settings = list(product(images, CACHES))
        rounds = [
            {(load, *setting): measure(images[setting[0]], setting[1], load) for load in LOADS for setting in settings}
            for _ in range(args.rounds)
        ]
    rows = [
        (*setting, *(f"{median(r[load, 'plain', 'none'] / r[(load, *setting)] for r in rounds):.2f}" for load in LOADS))
        for setting in settings
    ]
    print(describe_host())
    print("Speed as a ratio to a plain image with the cache 'none':")
    print(format_table(("directory", "cache", *LOADS), rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
