"""The entry point of ``python -m hasys``, which runs the ``hasys`` command with this interpreter.

The lease of a guard that was killed keeps running while the next guard loads its code. The guard therefore loads at
real-time priority, without garbage collection and without the command-line parser.
"""

import gc
import os
import sys
from contextlib import suppress

IS_GUARD = sys.argv[1:3] == ["guard", "run"]

if IS_GUARD:
    gc.disable()
    if "HASYS_FIRST" not in os.environ:
        with suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(1))


def main() -> None:
    """Run the command in ``sys.argv``."""
    if IS_GUARD and len(sys.argv) == 5 and sys.argv[3] == "--config":
        from pathlib import Path

        from hasys.model.errors import HasysError
        from hasys.node.process_entry import run_guard

        try:
            run_guard(Path(sys.argv[4]))
        except (HasysError, OSError) as error:
            from hasys.cli.lazy_group import exit_with_error

            exit_with_error(error)
    else:
        from hasys.cli.main import main as run_command

        run_command()


if __name__ == "__main__":
    main()
