"""Measure how long a Linux guest of the kvm module does not answer in a switchover, with each method.

    python -m bench.live_migration [--runs N] [--method live|save|restart...]

Requires root. The exit status is 1 if a write was lost, or if a guest that kept its memory rebooted or lost its TCP
connection.
"""

import argparse
import sys

from hasys.lab.played import PROGRESS, missing_packages
from tests.e2e.modules.linux_guest import PACKAGES, LinuxGuest
from tests.support.lab.instrumented import Cluster, Lab

METHODS = ("live", "save", "restart")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="switchovers with live migration; the others get one")
    parser.add_argument("--method", action="append", choices=METHODS)
    options = parser.parse_args()
    if missing := missing_packages(PACKAGES):
        sys.exit(f"needs: apt install {' '.join(missing)}")
    is_correct = True
    with Lab() as lab:
        guest = LinuxGuest(Cluster(lab))
        guest.prepare()
        guest.install("--yes")
        guest.begin()
        for method in sorted(options.method or METHODS, key=METHODS.index):
            if method != "live":
                upgrade = guest.cluster.command("module", "upgrade", "kvm", "--set", f"move={method}", "--yes")
                guest.cluster.machine(guest.active).run(*upgrade, timeout=PROGRESS)
            before = guest.identity()
            pauses = [guest.move("switchover", "kvm") for _ in range(options.runs if method == "live" else 1)]
            is_kept, lost = guest.identity() == before, len(guest.lost_writes())
            is_correct &= not lost and (is_kept or method == "restart")
            print(
                f"{method:8} no reply to ping for {', '.join(f'{pause:.2f}' for pause in pauses)} s; "
                f"same boot and TCP connection: {'yes' if is_kept else 'no'}; {lost} writes lost",
                flush=True,
            )
    return 0 if is_correct else 1


if __name__ == "__main__":
    sys.exit(main())
