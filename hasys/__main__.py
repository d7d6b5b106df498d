"""The entry point of the ``hasys`` command and of ``python -m hasys``.

The long-running processes of a member start without the command-line parser, which would stay in their memory.

The lease of a guard that was killed keeps running while the next guard loads its code. The guard therefore loads at
real-time priority and without garbage collection.
"""

import gc
import os
import sys
from contextlib import suppress

_PROCESS_COMMANDS = ("store", "witness") if sys.platform == "win32" else ("guard", "store", "agent", "node", "witness")
IS_GUARD = sys.argv[1:3] == ["guard", "run"] and "guard" in _PROCESS_COMMANDS

if IS_GUARD:
    gc.disable()
    if "HASYS_FIRST" not in os.environ:
        with suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(1))
elif sys.argv[1:3] == ["agent", "run"]:
    gc.set_threshold(500_000)  # Imports leave little garbage. The agent lowers this when it has started.


def main() -> None:
    """Run the command in ``sys.argv``."""
    if len(sys.argv) == 5 and sys.argv[1] in _PROCESS_COMMANDS and sys.argv[2:4] == ["run", "--config"]:
        if status := _run_process(sys.argv[1], sys.argv[4]):
            sys.exit(status)
    else:
        from hasys.cli.import_cost import reduce_import_cost
        from hasys.model.previous_release import respell_started_command

        sys.argv[1:] = respell_started_command(sys.argv[1:])
        reduce_import_cost(sys.argv[1:])

        from hasys.cli.main import main as run_command

        run_command()


def _run_process(command: str, config_file: str) -> int:
    """Do what ``hasys COMMAND run --config FILE`` does, and return the exit status."""
    from pathlib import Path

    from hasys.model.errors import HasysError
    from hasys.node import process_entry

    path = Path(config_file)
    try:
        if command != "guard":
            from hasys.cli.terminal_encoding import prepare_output

            prepare_output()
        if command in ("node", "witness"):
            from hasys.node.supervision.process_specs import supervise_node, supervise_witness

            return supervise_node(path) if command == "node" else supervise_witness(path)
        process_entry.run_core_role(command, path)
        return 0
    except (HasysError, OSError) as error:
        from hasys.cli.lazy_group import exit_with_error

        exit_with_error(error)
    except KeyboardInterrupt:
        from hasys.cli.exit_codes import INTERRUPTED

        return INTERRUPTED


if __name__ == "__main__":
    main()
