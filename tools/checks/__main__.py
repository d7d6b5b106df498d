"""Run CI, the release check or the rotating suites. Whatever has passed on the same sources is skipped."""

import argparse
import math
import os
import sys
import time
from pathlib import Path

from tools.checks.results import Sources, committed_sources, list_changes
from tools.checks.runner import Runner
from tools.checks.steps import KINDS
from tools.checks.suite import is_dry_run


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.checks", description=__doc__)
    parser.add_argument("kind", choices=KINDS)
    parser.add_argument("steps", nargs="*", help="run only these steps")
    parser.add_argument("--make", default="make", help="the make program")
    parser.add_argument("--minutes", type=float, default=math.inf, help="start no further step after this time")
    parser.add_argument("--status", action="store_true", help="run nothing, and print the result of each test file")
    options = parser.parse_args()
    root, steps = Path.cwd(), KINDS[options.kind]
    names = options.steps or list(steps)
    if unknown := [name for name in names if name not in steps]:
        parser.error(f"unknown step '{unknown[0]}'; choose from {', '.join(steps)}")
    if is_dry_run():
        flags = os.environ["MAKEFLAGS"].split(" ")
        runner, trace = Runner(root, Sources("0", ""), options.kind, steps, options.make), {"--trace"} & set(flags)
        return 0 if all(runner.call_make(name, f"-{flags[0]}", *trace) for name in names) else 1
    if (sources := committed_sources(root)) is None:
        raise SystemExit(f"checks: results belong to a commit; commit or remove these files:\n{list_changes(root)}")
    runner = Runner(root, sources, options.kind, steps, options.make)
    deadline = time.monotonic() + 60 * options.minutes
    pending = [] if options.status else runner.pending(names)
    try:
        passed = runner.run_all(pending, deadline)
    except KeyboardInterrupt:
        print("\nchecks: interrupted; repeat the command to continue", file=sys.stderr)
        return 130
    print("\n==== summary", *runner.summary(lists_files=options.status), sep="\n")
    # Only a rotation is meant to leave steps for its next turn.
    return 0 if passed and not (options.kind != "rotation" and runner.pending(names)) else 1


if __name__ == "__main__":
    sys.exit(main())
