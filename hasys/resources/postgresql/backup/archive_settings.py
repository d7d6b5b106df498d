"""The PostgreSQL settings that archiving with pgBackRest requires."""

import shlex
from pathlib import PurePosixPath

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.backup.pgbackrest import PROGRAM, PgBackRest
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.v1 import objects_pb2 as pb

ARCHIVE_LIBRARY_VERSION = 15
"""The first PostgreSQL version that has ``archive_library``."""
_COMMANDS_WITHOUT_EFFECT = ("", "(disabled)", "true", "/bin/true", "/usr/bin/true", ":", "exit 0", "cd .")
"""Values of ``archive_command`` that administrators set in order to enable archiving later without a restart."""


def archive_settings(spec: pb.PostgreSQLSpec, cluster: PostgresCluster) -> list[tuple[str, str, str]]:
    """Return the name, the value and the reason of each setting that ``spec.backup`` requires."""
    if not spec.HasField("backup"):
        return []
    settings = {"archive_mode": "on", "archive_command": PgBackRest(cluster, spec.backup).archive_command()}
    if cluster.version >= ARCHIVE_LIBRARY_VERSION:
        settings["archive_library"] = ""
    if spec.backup.archive_timeout.seconds:
        settings["archive_timeout"] = f"{spec.backup.archive_timeout.seconds}s"
    reason = msg("postgresql_backup.setting_reason", "pgBackRest archives the WAL (spec.backup)")
    return [(name, value, reason) for name, value in settings.items()]


def can_replace_archive_command(command: str, spec: pb.PostgreSQLBackup) -> bool:
    """Return whether ``command`` archives nothing, or archives to the same place as ``spec`` does."""
    if command.strip() in _COMMANDS_WITHOUT_EFFECT:
        return True
    try:
        program, *arguments = shlex.split(command)
    except ValueError:
        return False
    expected = {f"--stanza={spec.stanza}", "archive-push", "%p"}
    expected |= {f"--config={spec.config}"} if spec.config else set()
    expected |= {f"--repo1-path={spec.repository}"} if spec.repository else set()
    return PurePosixPath(program).name == PROGRAM and set(arguments) == expected
