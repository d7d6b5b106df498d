"""Where pgBackRest keeps the backups of a database that uses the repository of its group."""

from hasys.model.backup_setup import DATABASE_SUBDIRECTORY
from hasys.util.backup_secrets import database_config, is_database_config
from hasys.v1 import objects_pb2 as pb


def locate(repository: str, group: str) -> tuple[str, str] | None:
    """Return pgBackRest's ``repository`` and ``config`` for a group's repository, or None if it cannot use that."""
    if repository.startswith("/"):
        return f"{repository}/{DATABASE_SUBDIRECTORY}", database_config(repository, group)
    if repository.startswith("s3:") and not repository.startswith("s3:http://"):
        return "", database_config(repository, group)
    return None


def uses_group_repository(backup: pb.PostgreSQLBackup, repository: str, group: str) -> bool:
    """In a directory, a database without ``config`` continues a stanza that is not encrypted."""
    if (location := locate(repository, group)) is None or backup.repository != location[0]:
        return False
    if backup.repository:
        return not backup.config or is_database_config(backup.config, group)
    return backup.config == location[1]
