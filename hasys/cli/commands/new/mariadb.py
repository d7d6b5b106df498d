"""Set up a MariaDB on a replicated volume, and write the manifest that adds it to the volume's group."""

from __future__ import annotations

import os
import pwd
import secrets
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.commands.new.common import run_command
from hasys.model.errors import Refused
from hasys.node.volumes.provisioning import find_mount_point
from hasys.util.files import PUBLIC_MODE, replace_file, write_new
from hasys.workflows.group_addresses import GroupAddresses, VirtualAddress, resolve_addresses
from hasys.workflows.server_selection import check_servers
from hasys.workflows.volumes.remote_steps import VolumeInfo, get_volume

MARIADBD = Path("/usr/sbin/mariadbd")
_MY_CNF = """\
# Written by 'hasys new mariadb'; read by the server alone, on the node that has the group.
[mariadbd]
datadir = {folder}/data
socket = {folder}/sock
pid-file = {folder}/pid
log-error = {folder}/log
bind-address = {address}
skip-name-resolve
"""
_START_SCRIPT = """\
# Returns when the database serves, as hasys expects it of a start command.
cd {folder} && rm -f sock
{server} --defaults-file={folder}/my.cnf &
until mariadb-admin --no-defaults -S sock -u mysql --silent ping >/dev/null 2>&1; do
  kill -0 $! || {{ tail -n 1 log; exit 1; }}
  sleep 0.1
done
"""
_CREATE_ADMIN_SQL = """\
flush privileges;
create user admin@'%' identified by '{password}';
grant all on *.* to admin@'%' with grant option;
"""
_MANIFEST = """\
# MariaDB on the replicated volume {volume}, at the address {host}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}{only}}}
---
apiVersion: hasys/v1
kind: Database
metadata: {{name: {group}-server, group: {group}}}
spec:
  after: [{volume}, {group}-ip]
  user: mysql
  workingDirectory: {folder}
  start: [sh, {folder}/start]
  stop: [mariadb-admin, --no-defaults, -S, {folder}/sock, -u, mysql, shutdown]
  status: [mariadb-admin, --no-defaults, -S, {folder}/sock, -u, mysql, --silent, ping]
  startTimeout: 5m                             # includes crash recovery
  stopTimeout: 50s                             # less than the group's failover.stopTimeout (default 60s)
"""


def prepare(name: str, group: str, virtual_ip: VirtualAddress, file: Path, site_addresses: Sequence[str] = ()) -> None:
    """Create the database, the manifest and a client login file. The volume must be mounted on this host.

    ``site_addresses`` holds the unparsed ``--site-address`` values. Raises :class:`Refused`.
    """
    if not MARIADBD.exists():
        raise Refused("MariaDB is not installed here: apt install mariadb-server, on both servers")
    volume = run_with_client(lambda cluster: check_volume_nodes(cluster, name, group))
    directory = Path(volume.spec.mount_point) / "mysql"
    if find_mount_point(volume.spec.device) != volume.spec.mount_point:
        raise Refused(f"{name} is not mounted here: type it on the server that has the group {volume.group}")
    if directory.exists():
        raise Refused(f"{directory} is there already: nothing is overwritten")
    addresses = run_with_client(lambda cluster: resolve_addresses(cluster, volume.nodes, virtual_ip, site_addresses))
    password = secrets.token_urlsafe(12)
    init_database(directory, "*" if addresses.remote_nodes else str(virtual_ip.ip), password)
    write_new(file, render_manifest(file, volume, directory, addresses), PUBLIC_MODE)
    login_file = Path.home() / f".my.{volume.group}.cnf"
    old_contents = (
        b"".join(b"# " + line for line in login_file.read_bytes().splitlines(keepends=True))
        if login_file.exists()
        else b""
    )
    replace_file(
        login_file, f"[client]\nhost = {virtual_ip.ip}\nuser = admin\npassword = {password}\n".encode() + old_contents
    )
    click.echo(
        f"{directory}: MariaDB with an empty database; {file}: its address and its server, for the group {volume.group}"
    )
    addresses.report_hints(click.echo, file)
    click.echo(f"  now: hasys apply -f {file} --wait")
    click.echo(f"  then: mariadb --defaults-file={login_file}")


async def check_volume_nodes(cluster: ClusterClient, name: str, group: str) -> VolumeInfo:
    """Return the volume, after checking that both its nodes can run the database. Raises :class:`Refused`."""
    volume = await get_volume(cluster, name, group)
    mysql_uid = pwd.getpwnam("mysql").pw_uid
    await check_servers(cluster, volume.nodes, {
        f"test -x {MARIADBD}": "MariaDB is not installed there: apt install mariadb-server",
        f"sh -c 'test $(id -u mysql) = {mysql_uid}'":
            f"the user mysql has another number there than here, {mysql_uid}: usermod -u {mysql_uid} mysql",
    })  # fmt: skip
    return volume


def render_manifest(file: Path, volume: VolumeInfo, directory: Path, addresses: GroupAddresses) -> str:
    """Return the manifest of the resources that are added to the volume's group."""
    text = _MANIFEST.format(
        file=file, volume=volume.name, group=volume.group, folder=directory, host=addresses.address.ip,
        address=addresses.address, only=addresses.nodes_clause(volume.nodes),
    )  # fmt: skip
    return text + addresses.render_site_objects(volume.group, volume.nodes)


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
    result = subprocess.run(
        bootstrap, input=_CREATE_ADMIN_SQL.format(password=password), capture_output=True, text=True, check=False
    )
    if result.returncode:
        raise Refused(f"{MARIADBD} failed: {' '.join(result.stderr.split())[-500:]}")
    os.sync()
    staging.rename(directory)
