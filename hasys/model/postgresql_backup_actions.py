"""The names of the requests that ``hasys postgresql backup`` sends to the agents, and a message of both."""

from hasys.model.coded_messages import msg

PREPARE = "backup-prepare"
"""Check the primary and create the stanza. The output is a JSON object.

The argument is a JSON object with the stanza, the repository and the configuration file. :data:`REPLACE` may follow it.
"""
CHECK = "backup-check"
"""Check that a standby finds the stanza. The argument is the same as for :data:`PREPARE`."""
RUN = "backup-run"
"""Take a backup of the type that the argument names. The output is its label."""
REPLACE = "replace"
"""The argument that allows hasys to replace the user's own archiving."""


def read_only_message(group: str, stanza: str) -> str:
    """Return the warning for a group with ``spec.backup.readOnly``."""
    return msg(
        "postgresql_backup.read_only",
        "{group} is not backed up, because it only reads stanza {stanza}; if it replaces the original database for "
        "good, run 'hasys postgresql backup setup {group} --take-over'; otherwise choose another --stanza",
        group=group,
        stanza=stanza,
    )
