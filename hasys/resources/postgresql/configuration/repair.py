"""Diagnose and unblock a server that its settings keep from starting."""

from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql.atomic_file_io import read_file, rewrite_keeping_permissions
from hasys.resources.postgresql.configuration import local_files, validation
from hasys.resources.postgresql.configuration.file_set import AUTO
from hasys.resources.postgresql.configuration.syntax import with_values
from hasys.resources.postgresql.local_instance_discovery import find_directories
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import node_file_name
from hasys.util import name_service

DIAGNOSIS_TIMEOUT_SECONDS = 3.0
"""The longest time for which a diagnosis may delay the next start or a failover."""


async def explain_invalid_settings(context: ReplicaContext) -> str:
    """Return the error in the settings that keeps the server from starting, with its remedy, or ""."""
    with anyio.move_on_after(DIAGNOSIS_TIMEOUT_SECONDS), suppress(OSError):
        snapshot = await context.config_sharing.read_files()
        lines = local_files.effective_lines(snapshot.file_set, snapshot.node_text)
        if error := await DiskThreadPool().run(validation.find_settings_error, context.settings, lines):
            return msg(
                "postgresql_config.prevents_start",
                "PostgreSQL cannot start with its settings: {cause}; correct them with 'hasys postgresql config reset "
                "{group} NAME' or 'config set'",
                cause=error,
                group=context.quarantine_writer.group,
            )
    return ""


@asynccontextmanager
async def without_settings(cluster: str, node: str, names: Collection[str]) -> AsyncIterator[None]:
    """Take settings out of the files that ``config set`` writes, for the duration of the block.

    hasys asks PostgreSQL for the paths of an instance, and gets no answer while a file has an invalid value.
    """
    threads, originals = DiskThreadPool(), dict[Path, str]()

    def remove() -> None:
        config_dir, data = find_directories(cluster)
        for file in (data / AUTO, config_dir / node_file_name(node)):
            before = "" if file.is_symlink() else read_file(file)
            if (after := with_values(before, dict.fromkeys(names))) != before:
                rewrite_keeping_permissions(file, after, name_service.find_owner(file))
                originals[file] = before

    def restore() -> None:
        for file, text in originals.items():
            rewrite_keeping_permissions(file, text, name_service.find_owner(file))

    try:
        await threads.run(remove)
        yield
    except OSError as e:
        raise TemporaryError(concat(cluster, ": ", e)) from None
    finally:
        with anyio.CancelScope(shield=True):
            await threads.run(restore)
