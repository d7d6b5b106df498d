"""Let the primary's pgBackRest read the data files from a standby, through pgBackRest's own TLS server.

The standby reads, checks and compresses the files. The primary only passes the result on to the repository.
"""

import json
import sys

import anyio

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.backup.pgbackrest import PROGRAM, PgBackRestFailed, run_as_server_user
from hasys.resources.postgresql.backup.role_loop import RETRY_SECONDS
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import ROLE
from hasys.util import commands
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb

PORT_OFFSET = 4000
"""The default distance from PostgreSQL's port. It leaves pgBackRest's own port, 8432, to the user's server."""
CERTIFICATE_TIMEOUT_SECONDS = 60.0
_STARTUP_SECONDS = 1.0
"""The time within which a server that cannot start exits."""


async def serve_files(context: ReplicaContext, spec: pb.PostgreSQLBackup) -> None:
    """Run the server on a standby until cancelled, and report where it listens."""
    cluster, state = context.cluster, context.backups
    source = pb.PostgreSQLBackupSource(
        address=state.get_address(),
        port=spec.port or cluster.port + PORT_OFFSET,
        data_directory=str(cluster.data),
        socket_directory=str(cluster.socket_dir),
    )
    argv = [PROGRAM, "server", "--no-config", "--log-level-console=off", "--log-level-stderr=off"]
    argv += [f"--tls-server-address={source.address}", f"--tls-server-port={source.port}"]
    argv += [f"--tls-server-auth=hasys={spec.stanza}", *await _tls_options(context, "tls-server")]

    async def announce() -> None:
        await anyio.sleep(_STARTUP_SECONDS)
        state.report.source.CopyFrom(source)
        state.set_warning("server", "")

    while True:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(announce)
            try:
                # If the port is in use, newer versions of pgBackRest keep trying instead of exiting. A backup would
                # then connect to the other program, and wait for the TLS handshake without a timeout.
                await (await anyio.create_tcp_listener(local_host=source.address, local_port=source.port)).aclose()
                await run_as_server_user(cluster, argv, commands.NO_TIMEOUT)
            except OSError:
                state.set_warning("server", _cannot_listen_message(source))
            except PgBackRestFailed as e:
                state.set_warning("server", str(e) if e.exit_status is None else _cannot_listen_message(source))
            tasks.cancel_scope.cancel()
        state.report.ClearField("source")
        state.publish()
        await anyio.sleep(RETRY_SECONDS)


async def standby_options(
    context: ReplicaContext, spec: pb.PostgreSQLBackup, source: pb.PostgreSQLBackupSource
) -> list[str]:
    """Return the options with which ``pgbackrest backup`` on the primary reads the files from ``source``."""
    return [
        "--backup-standby",
        f"--pg2-host={source.address}",
        "--pg2-host-type=tls",
        f"--pg2-host-port={source.port}",
        *([f"--pg2-host-config={spec.config}"] if spec.config else []),
        *await _tls_options(context, "pg2-host"),
        f"--pg2-path={source.data_directory}",
        f"--pg2-socket-path={source.socket_directory}",
        f"--pg2-port={context.cluster.port}",
        f"--pg2-user={ROLE}",
    ]


async def _tls_options(context: ReplicaContext, prefix: str) -> list[str]:
    """Write this node's TLS files, and return the options that name them. Raise ``PgBackRestFailed`` on failure."""
    try:
        paths = await run_abandonable(_write_tls_files, context, context.backups.get_address())
    except OSError as e:
        raise PgBackRestFailed(
            msg(
                "postgresql.certificate_failed",
                "cannot create a certificate for {cluster}: {output}",
                cluster=context.cluster.name,
                output=e,
            )
        ) from None
    return [f"--{prefix}-{kind}-file={path}" for kind, path in paths.items()]


def _write_tls_files(context: ReplicaContext, address: str) -> dict[str, str]:
    result = commands.run(
        [sys.executable, "-P", "-m", "hasys.resources.postgresql.backup.certificates"],
        timeout=CERTIFICATE_TIMEOUT_SECONDS,
        stdin=f"{context.password} {address}".encode(),
    )
    paths = {}
    for kind, text in json.loads(result.stdout).items():
        path = context.settings.runtime_file.with_suffix(f".backup-{kind}")
        write_file(path, text, context.cluster.user, durable=False)
        paths[kind] = str(path)
    return paths


def _cannot_listen_message(source: pb.PostgreSQLBackupSource) -> str:
    return msg(
        "postgresql_backup.cannot_listen",
        "pgBackRest cannot listen on port {port}, so backups cannot read from this standby; choose another port with "
        "'hasys postgresql backup setup --port'",
        port=source.port,
    )
