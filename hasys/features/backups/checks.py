"""The check of ``hasys doctor`` that this node can read each backup repository, and whether it could delete it."""

import base64
import http.client
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

import anyio

from hasys.config import NodeConfig
from hasys.features.backups.restic.repository import Repository
from hasys.features.backups.steps.setup.databases import locate_bucket
from hasys.guard.arbiter_s3 import S3Connection
from hasys.model.backup_setup import DATABASE_SUBDIRECTORY
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.reconciler.cluster import persistent_object_cache
from hasys.util import backup_secrets
from hasys.util.backup_secrets import CA, ENVIRONMENT
from hasys.util.verifying_tls import create_verifying_context
from hasys.v1 import objects_pb2 as pb

_TIMEOUT_SECONDS = 10.0
_PROBE = "0" * 64
"""A file that no repository has, because restic names each file by its hash. A request to delete it is harmless."""


def check_backups(config: NodeConfig) -> Iterator[Finding]:
    """Yield a finding for each group with backups that this node may run, according to the agent's disk cache."""
    for group in (obj.group for obj in persistent_object_cache.read_objects(config)):
        if group.spec.HasField("backup") and any(node.name == config.name for node in group.spec.nodes):
            yield check_repository(config.path, group.metadata.name, group.spec.backup)


def check_repository(config_file: Path, group: str, spec: pb.GroupBackup) -> Finding:
    title = msg("doctor.check_backups", t"backups of {group}")
    directory = backup_secrets.secrets_directory(config_file, spec.secrets)
    try:
        anyio.run(Repository(spec.repository, directory).read_id)
    except HasysError as error:
        fix = msg(
            "doctor.fix_backups", "this node cannot take backups until you fix this; see 'hasys help --manual backup'"
        )
        return Finding(WARN, title, str(error), fix)
    files = backup_secrets.read_set(config_file, spec.secrets)
    can_delete = _can_delete(spec.repository, directory, files, "snapshots")
    needs_append_only = can_delete is False and not spec.append_only
    deletable = msg("doctor.backups_deletable", "root on this node can delete the backups")
    # pgBackRest needs the right to delete, so a key that protects the snapshots often does not protect its files.
    if can_delete is False and Path(backup_secrets.database_config(spec.repository, group)).exists():
        can_delete = _can_delete(spec.repository, directory, files, DATABASE_SUBDIRECTORY)
        deletable = msg("doctor.database_backups_deletable", "root on this node can delete the database's backups")
    if can_delete is False:
        detail, fix = msg("doctor.backups_append_only", "this node cannot delete the backups"), ""
    else:
        unknown = msg("doctor.backups_unknown", "cannot tell whether this node can delete the backups")
        detail = deletable if can_delete else unknown
        fix = msg(
            "doctor.protect_backups",
            "an intruder could destroy them, unless the storage keeps snapshots or versions; see 'hasys help "
            "--manual backup'",
        )
    if needs_append_only:
        fix = msg("doctor.set_append_only", t"run 'hasys data backup {group} --append-only'")
    return Finding(WARN if fix else GOOD, title, concat(spec.repository, ": ", detail), fix)


def _can_delete(repository: str, directory: Path, files: Mapping[str, str], subdirectory: str) -> bool | None:
    """Whoever can write to a directory can destroy its files. A server with an API may refuse, so it is asked."""
    if not repository.startswith(("s3:", "rest:")):
        return True
    status, probe = 0, f"{subdirectory}/{_PROBE}"
    with suppress(HasysError, OSError, ValueError, http.client.HTTPException):
        if repository.startswith("rest:"):
            status = _ask_rest_server(repository, directory, files, probe)
        else:
            with closing(S3Connection(locate_bucket(files), directory, _TIMEOUT_SECONDS, ENVIRONMENT, CA)) as bucket:
                # A wrong region or clock is also answered with 403, so a read must succeed first.
                if bucket.request("GET", "config").status == http.client.OK:
                    status = bucket.request("DELETE", probe).status
    return {200: True, 204: True, 404: True, 403: False}.get(status)


def _ask_rest_server(repository: str, directory: Path, files: Mapping[str, str], probe: str) -> int:
    url, environment = urlsplit(repository.removeprefix("rest:")), backup_secrets.parse_environment(files)
    connection = http.client.HTTPConnection(url.netloc, timeout=_TIMEOUT_SECONDS)
    if url.scheme == "https":
        context = create_verifying_context(directory / CA if CA in files else None)
        connection = http.client.HTTPSConnection(url.netloc, timeout=_TIMEOUT_SECONDS, context=context)
    login = ":".join(environment.get(f"RESTIC_REST_{name}", "") for name in ("USERNAME", "PASSWORD"))
    with closing(connection):
        headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        connection.request("DELETE", f"{url.path.rstrip('/')}/{probe}", headers=headers)
        return connection.getresponse().status
