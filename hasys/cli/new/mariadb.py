"""A MariaDB on a replicated volume, and the manifest that lets the volume's group run it."""

from __future__ import annotations

import os
import pwd
import secrets
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.new import sites
from hasys.cli.new.common import VirtualAddress, ask_servers, run
from hasys.cli.session import Cluster, talk
from hasys.cli.volume.asking import Found, the_volume
from hasys.cli.volume.making import mounted
from hasys.files import PUBLIC, replace_file, write_new
from hasys.model.errors import Refused

SERVER = Path("/usr/sbin/mariadbd")
_SETTINGS = """\
# Written by 'hasys new mariadb'; read by the server alone, on the node that has the group.
[mariadbd]
datadir = {folder}/data
socket = {folder}/sock
pid-file = {folder}/pid
log-error = {folder}/log
bind-address = {address}
skip-name-resolve
"""
_START = """\
# Returns when the database serves, as hasys expects it of a start command.
cd {folder} && rm -f sock
{server} --defaults-file={folder}/my.cnf &
until mariadb-admin --no-defaults -S sock -u mysql --silent ping >/dev/null 2>&1; do
  kill -0 $! || {{ tail -n 1 log; exit 1; }}
  sleep 0.1
done
"""
_USERS = """\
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
  startTimeout: 5m                             # recovery after a crash included
  stopTimeout: 50s                             # below failover.stopTimeout of the group, 60s if it says nothing
"""


def make(name: str, group: str, virtual: VirtualAddress, file: Path, elsewhere: Sequence[str] = ()) -> None:
    """All of it, on the server that has the volume now. ``elsewhere``: addresses at other sites, as they were typed.
    Raises :class:`Refused`."""
    if not SERVER.exists():
        raise Refused("MariaDB is not installed here: apt install mariadb-server, on both servers")
    found = talk(lambda cluster: ready_volume(cluster, name, group))
    folder = Path(found.spec.mount_point) / "mysql"
    if mounted(found.spec.device) != found.spec.mount_point:
        raise Refused(f"{name} is not mounted here: type it on the server that has the group {found.group}")
    if folder.exists():
        raise Refused(f"{folder} is there already: nothing is overwritten")
    places = talk(lambda cluster: sites.places(cluster, found.nodes, virtual, elsewhere))
    password = secrets.token_urlsafe(12)
    fill(folder, "*" if places.far else str(virtual.ip), password)
    write_new(file, manifest(file, found, folder, places), PUBLIC)
    login = Path.home() / f".my.{found.group}.cnf"
    earlier = b"".join(b"# " + line for line in login.read_bytes().splitlines(keepends=True)) if login.exists() else b""
    replace_file(login, f"[client]\nhost = {virtual.ip}\nuser = admin\npassword = {password}\n".encode() + earlier)
    click.echo(
        f"{folder}: MariaDB with an empty database; {file}: its address and its server, for the group {found.group}"
    )
    places.tell(file)
    click.echo(f"  now: hasys apply -f {file} --wait")
    click.echo(f"  then: mariadb --defaults-file={login}")


async def ready_volume(cluster: Cluster, name: str, group: str) -> Found:
    """Both of its nodes can run the database. Raises :class:`Refused`."""
    found = await the_volume(cluster, name, group)
    owner = pwd.getpwnam("mysql").pw_uid
    await ask_servers(cluster, found.nodes, {
        f"test -x {SERVER}": "MariaDB is not installed there: apt install mariadb-server",
        f"sh -c 'test $(id -u mysql) = {owner}'":
            f"the user mysql has another number there than here, {owner}: usermod -u {owner} mysql",
    })  # fmt: skip
    return found


def manifest(file: Path, found: Found, folder: Path, places: sites.Places) -> str:
    """What the group gets beside its volume."""
    text = _MANIFEST.format(
        file=file, volume=found.name, group=found.group, folder=folder, host=places.address.ip, address=places.address,
        only=places.only(found.nodes),
    )  # fmt: skip
    return text + places.objects(found.group, found.nodes)


def fill(folder: Path, listens: str, password: str) -> None:
    """A new database, whole or not there at all. ``listens``: at which address, ``*``: at all. Raises
    :class:`Refused`."""
    draft = folder.with_name(f".{folder.name}.new")
    shutil.rmtree(draft, ignore_errors=True)
    draft.mkdir()
    (draft / "data").mkdir()
    (draft / "my.cnf").write_text(_SETTINGS.format(folder=folder, address=listens))
    (draft / "start").write_text(_START.format(folder=folder, server=SERVER))
    for path in (draft, draft / "data"):
        shutil.chown(path, "mysql", "mysql")
    install = ["mariadb-install-db", "--no-defaults", f"--datadir={draft}/data", "--user=mysql", "--skip-test-db"]
    run(*install, "--force")  # also where nobody knows this machine by its name
    first = [str(SERVER), "--no-defaults", "--bootstrap", f"--datadir={draft}/data", "--user=mysql"]
    done = subprocess.run(first, input=_USERS.format(password=password), capture_output=True, text=True, check=False)
    if done.returncode:
        raise Refused(f"{SERVER} failed: {' '.join(done.stderr.split())[-500:]}")
    os.sync()
    draft.rename(folder)
