"""Create a MariaDB on a volume that is mounted on this machine, and store the login of its administrator."""

import os
import pwd
import shutil
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.new_services.setup_commands import run_command
from hasys.node.volumes.provisioning import find_mount_point
from hasys.util.files import replace_file
from hasys.util.install_hints import install_command
from hasys.workflows.new_services.mariadb import MARIADBD
from hasys.workflows.volumes.lookup import VolumeInfo

_MY_CNF = """\
# Written by 'hasys new mariadb'; read by the server alone, on the node that has the group.
[mariadbd]
datadir = {folder}/data
socket = {folder}/sock
pid-file = {folder}/pid
log-error = {folder}/log.err
bind-address = {address}
skip-name-resolve
"""
_START_SCRIPT = """\
# Returns when the database serves, as hasys expects it of a start command.
cd {folder} && rm -f sock
{server} --defaults-file={folder}/my.cnf &
until mariadb-admin --no-defaults -S sock -u mysql --silent ping >/dev/null 2>&1; do
  kill -0 $! || {{ tail -n 20 log.err | grep ERROR | grep -v Aborting | tail -n 1; exit 1; }}
  sleep 0.1
done
"""
_CREATE_ADMIN_SQL = """\
flush privileges;
create user admin@'%' identified by '{password}';
grant all on *.* to admin@'%' with grant option;
"""


def check_installed() -> None:
    """Raise :class:`Refused` if this machine has no MariaDB server."""
    if not MARIADBD.exists():
        raise Refused(
            msg(
                "new_service.mariadb_not_installed",
                "MariaDB 10.5 or later is not installed on this machine; run '{command}' on both servers",
                command=install_command("mariadb-server"),
            )
        )


def mysql_uid() -> int:
    """Return the id of the user ``mysql`` on this machine."""
    return pwd.getpwnam("mysql").pw_uid


def choose_data_directory(volume: VolumeInfo) -> Path:
    """Return the directory for a new database. Raise :class:`Refused` if it exists or the volume is not mounted."""
    directory = Path(volume.spec.mount_point) / "mysql"
    if find_mount_point(volume.spec.device) != volume.spec.mount_point:
        raise Refused(
            msg(
                "new_service.volume_not_mounted",
                "{volume} is not mounted on this machine; run this command on the server that runs group {group}",
                volume=volume.name,
                group=volume.group,
            )
        )
    if directory.exists():
        raise Refused(
            msg("new_service.directory_exists", "{path} already exists and is not overwritten", path=directory)
        )
    return directory


def init_database(directory: Path, bind_address: str, password: str) -> None:
    """Create a database in ``directory`` atomically. Raises :class:`Refused`.

    A ``bind_address`` of ``*`` makes the server listen on all addresses.
    """
    staging = directory.with_name(f".{directory.name}.new")
    shutil.rmtree(staging, ignore_errors=True)
    staging.mkdir()
    (staging / "data").mkdir()
    (staging / "my.cnf").write_text(_MY_CNF.format(folder=directory, address=bind_address))
    (staging / "start").write_text(_START_SCRIPT.format(folder=directory, server=MARIADBD))
    for path in (staging, staging / "data"):
        shutil.chown(path, "mysql", "mysql")
    install = ["mariadb-install-db", "--no-defaults", f"--datadir={staging}/data", "--user=mysql", "--skip-test-db"]
    run_command(*install, "--force")  # even if the host name does not resolve
    bootstrap = [str(MARIADBD), "--no-defaults", "--bootstrap", f"--datadir={staging}/data", "--user=mysql"]
    run_command(*bootstrap, stdin=_CREATE_ADMIN_SQL.format(password=password))
    os.sync()
    staging.rename(directory)


def write_client_option_file(group: str, host: str, password: str) -> Path:
    """Write the current user's client option file for the group and return its path. Old lines become comments."""
    login_file = Path.home() / f".my.{group}.cnf"
    old_contents = (
        b"".join(b"# " + line for line in login_file.read_bytes().splitlines(keepends=True))
        if login_file.exists()
        else b""
    )
    replace_file(login_file, f"[client]\nhost = {host}\nuser = admin\npassword = {password}\n".encode() + old_contents)
    return login_file
