"""What the processes of 0.6.0 send, start or expect while a cluster is upgraded one member at a time.

Delete this module and its uses in the release after next, when no 0.6.0 can be a member. Readers of stored data do not
belong here, because they stay.
"""

from collections.abc import Sequence

REPLACEMENT_RECORD = "hasys member replace"
"""The ``command`` by which 0.6.0 recognizes the record of an unfinished ``hasys node replace``."""
UPGRADE_UNDO_RECORD = "hasys postgresql upgrade --rollback"
"""The ``command`` by which 0.6.0 recognizes the record of an unfinished ``hasys postgresql upgrade --undo``."""
STARTED_MODULES = (
    "hasys.backup",
    "hasys.drill",
    "hasys.drill.mariadb",
    "hasys.node.backup_setup.fetch",
    "hasys.node.kit.capture",
)
"""The modules that only 0.6.0 starts from the upgraded package with ``python -m``. Each one runs its successor.

Delete them with this module, and also :mod:`hasys.cli.renew`, which the package scripts of 0.6.0 import, and
``announces_exclusions`` in the settings of a directory worker.
"""


def respell_started_command(arguments: Sequence[str]) -> list[str]:
    """Return the current form of a command that a process of 0.6.0 starts from the upgraded package.

    Only the exact forms that 0.6.0 generates match. Any other arguments are returned unchanged.
    """
    match arguments:
        case ["cert", "keep", "--config", _]:
            return ["cluster", *arguments]
        case ["restore", "--rejoin", config, *_] if config.startswith("--config="):
            return ["cluster", *arguments]
        case ["adopt", product, "--describe-node", *options]:
            return ["protect", "--from", product, "--describe-node", *options]
        # A patch run that upgrades hasys writes its unit for the next boot after the upgrade, which cannot rewrite it.
        case ["--context", context, "rolling", "--continue", *options]:
            return ["--context", context, "cluster", "patch", "--continue", *options]
    return list(arguments)
