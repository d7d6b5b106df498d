"""Find, check and initialize PostgreSQL on this machine, and store the password of its superuser."""

import os
import pwd
import secrets
import tempfile
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.node.new_services.empty_disk import create_and_mount_file_system
from hasys.node.new_services.setup_commands import run_command
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import distribution_unit, pre_adoption_checks, program_directories
from hasys.resources.postgresql import local_instance_discovery as clusters
from hasys.resources.postgresql.settings import scram_verifier
from hasys.util.files import replace_file
from hasys.util.install_hints import install_command

POSTGRES_CONFIG_DIR = Path("/etc/postgresql")
_POSTGRESQL_CONF = """
# Written by 'hasys new postgresql'.
listen_addresses = '{address}'
unix_socket_directories = '{point}'
logging_collector = on
"""
_PG_HBA_CONF = """
# Clients of the networks that the server has an address in; others need a line of their own.
host all all samenet scram-sha-256
"""


def find_newest_postgres() -> tuple[int, Path]:
    """Return the version and program directory of the newest PostgreSQL with ``initdb``. Raises :class:`Refused`."""
    patterns = (pattern.format("[0-9]*").lstrip("/") for pattern in program_directories.BIN_DIR_PATTERNS)
    directories = (path for pattern in patterns for path in Path("/").glob(pattern) if (path / "initdb").exists())
    candidates = [(version, path) for path in directories if (version := program_directories.program_version(path))]
    if not candidates:
        raise Refused(
            msg(
                "new_service.postgresql_not_installed",
                "PostgreSQL is not installed on this machine; run '{command}' on every server",
                command=install_command("postgresql"),
            )
        )
    return max(candidates, key=lambda candidate: candidate[0])


def find_single_cluster() -> str:
    """Return ``VERSION/NAME`` or the directory of the only PostgreSQL cluster on this host. Raises :class:`Refused`."""
    names = sorted(
        f"{path.parent.parent.name}/{path.parent.name}" for path in POSTGRES_CONFIG_DIR.glob("*/*/postgresql.conf")
    )
    directories = {unit.directory for unit in distribution_unit.list_server_units()}
    names += sorted(str(directory) for directory in directories if (directory / "postgresql.conf").exists())
    if not names:
        raise Refused(
            msg(
                "new_service.no_postgresql_cluster",
                "no PostgreSQL cluster was found on this machine; install and initialize PostgreSQL on every server "
                "('{command}'), or name its data directory with --cluster",
                command=install_command("postgresql"),
            )
        )
    if len(names) > 1:
        raise Refused(
            msg(
                "new_service.several_clusters",
                "this server has {count} PostgreSQL clusters; choose one with --cluster: {names}",
                count=len(names),
                names=", ".join(names),
            )
        )
    return names[0]


def check_source_is_primary(cluster: clusters.PostgresCluster) -> None:
    """Raise :class:`Refused` if this cluster is a standby, an unfinished restore, or gets settings from its unit."""
    try:
        pre_adoption_checks.check_can_promote(cluster, is_managed=False)
    except PermanentError as error:
        raise Refused(str(error)) from None


def set_initial_password(cluster: clusters.PostgresCluster) -> str:
    """Give the user ``postgres`` a new password and return it. Return "" if it has one or the server is not running."""
    password = secrets.token_urlsafe(12)
    psql = ("setpriv", f"--reuid={cluster.user}", f"--regid={pwd.getpwnam(cluster.user).pw_gid}", "--init-groups",
            "--reset-env", "--", cluster.program("psql"), "-XAtqw",
            "-h", str(cluster.socket_dir), "-p", str(cluster.port), "-d", "postgres", "-c")  # fmt: skip
    try:
        if run_command(*psql, "select rolpassword is null from pg_authid where rolname = 'postgres'").strip() != "t":
            return ""
        run_command(*psql, f"alter role postgres password '{scram_verifier(password)}'")
    except HasysError:
        return ""
    return password


def save_password_to_pgpass(host: object, password: str) -> Path:
    """Add the password for ``host`` to the current user's ``~/.pgpass``, and return the path of that file."""
    file = Path.home() / ".pgpass"
    prefix = str(host).replace(":", "\\:") + ":*:*:postgres:"
    existing = file.read_text("utf-8").splitlines() if file.exists() else []
    # Keep an earlier password as a comment: another database at that address, or a backup, may still need it.
    others = [f"# {line}" if line.startswith(prefix) else line for line in existing]
    replace_file(file, "\n".join([f"{prefix}{password}", *others, ""]).encode())
    return file


def create_database_on_empty_disk(device: str, bin_dir: Path, address: str, mount_point: str) -> str:
    """Create a file system and a database on an empty disk, and return the password of the user ``postgres``.

    The server will listen on ``address`` once the disk is mounted at ``mount_point``. Raises :class:`Refused`.
    """
    password = secrets.token_urlsafe(12)
    with create_and_mount_file_system(device) as directory:
        init_database(directory, bin_dir, password, _POSTGRESQL_CONF.format(address=address, point=mount_point))
    return password


def init_database(directory: Path, bin_dir: Path, password: str, settings: str) -> None:
    """Create a database cluster in the ``data`` subdirectory of ``directory``. Raises :class:`Refused`."""
    owner = pwd.getpwnam("postgres")
    os.chown(directory, owner.pw_uid, owner.pw_gid)
    with tempfile.NamedTemporaryFile("w", dir="/run") as password_file:
        os.fchown(password_file.fileno(), owner.pw_uid, owner.pw_gid)
        password_file.write(password)
        password_file.flush()
        run_command(
            "setpriv", f"--reuid={owner.pw_uid}", f"--regid={owner.pw_gid}", "--init-groups", "--reset-env", "--",
            f"{bin_dir}/initdb", "-D", f"{directory}/data", "--data-checksums", "--encoding=UTF8", "--locale=C.UTF-8",
            "--auth-local=peer", "--auth-host=scram-sha-256", f"--pwfile={password_file.name}",
        )  # fmt: skip
    for name, text in (("postgresql.conf", settings), ("pg_hba.conf", _PG_HBA_CONF)):
        with (directory / "data" / name).open("a", encoding="utf-8") as file:
            file.write(text)
