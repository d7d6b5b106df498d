"""The ``hasys-witness`` program, which runs only the store role, in one process, without root or a supervisor.

Usage: ``hasys-witness --config DIR/w/node.yaml``. Under systemd (witness/hasys-witness.service), the init system
restarts it. ``hasys witness run`` runs the same role in the foreground with its own supervisor.
"""

import sys

from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import ConfigRefused, HasysError

USAGE = "usage: hasys-witness --config FILE   (the witness's node.yaml, as written by 'hasys init')"
EXAMPLE = "hasys-witness --config /etc/hasys/shop/w/node.yaml"


def main() -> int:
    """Run the witness until SIGTERM. Return 0 after a stop, 1 after a refusal or failure, and 2 for a usage error."""
    arguments = sys.argv[1:]
    if arguments in (["-h"], ["--help"]):
        sys.stdout.write(f"{USAGE}\n\nExamples:\n  {EXAMPLE}\n")
        return 0
    if len(arguments) != 2 or arguments[0] != "--config":
        sys.stderr.write(USAGE + "\n")
        return 2
    try:
        config = load(arguments[1])
        if config.me.role != "Witness":
            raise ConfigRefused(
                msg(
                    "node_config.not_a_witness",
                    "{path}: {node} is not a witness; use 'hasys node run'",
                    path=config.path,
                    node=config.name,
                )
            )
        from hasys.node.certificates import renewal
        from hasys.node.membership import machine_verification
        from hasys.store.main import run  # Imported late so that a refusal is immediate.

        machine_verification.wait_for_own_address(config)
        command = [sys.executable, "-P", "-m", "hasys", "cluster", "cert", "keep", "--config", str(config.path)]
        renewal.start_watcher(config, command)
        run(config)
    except HasysError as e:
        sys.stderr.write(concat("hasys-witness: ", e, "\n"))
        return 1
    return 0
