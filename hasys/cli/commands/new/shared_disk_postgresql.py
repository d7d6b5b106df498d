"""Set up a PostgreSQL on an empty shared disk, and write the manifest of its group."""

from __future__ import annotations

import os
import pwd
import secrets
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.commands.new.common import format_priorities, newest_postgres_bin, run_command, save_password
from hasys.linux.disks import device as devices
from hasys.linux.disks.stable_names import EMPTY_PREFIX_BYTES, stable_name
from hasys.model.errors import Refused
from hasys.util.files import PUBLIC_MODE, write_new
from hasys.workflows.group_addresses import VirtualAddress
from hasys.workflows.server_selection import check_servers, eligible_nodes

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
_MANIFEST = """\
# PostgreSQL {version} on a shared disk, at the address {host}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}}}
spec:
  nodes: [{nodes}]
  failover: {{mode: Auto, stopTimeout: 3m}}      # longer than the database's stopTimeout
---
apiVersion: hasys/v1
kind: SharedDisk
metadata: {{name: {group}-disk, group: {group}}}
spec: {{device: {device}, mountPoint: {point}, options: [noatime]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}}}
---
apiVersion: hasys/v1
kind: Database
metadata: {{name: {group}-server, group: {group}}}
spec:
  after: [{group}-disk, {group}-ip]              # stops before its address is removed, so it can notify its clients
  user: postgres
  workingDirectory: {point}
  start: [{programs}/pg_ctl, -D, {point}/data, -w, -t, "300", start]
  stop: [{programs}/pg_ctl, -D, {point}/data, -m, fast, -w, stop]
  status: [{programs}/pg_isready, -q, -h, {point}]
  startTimeout: 5m                             # includes crash recovery
  stopTimeout: 2m
"""


def prepare(disk: str, virtual_ip: VirtualAddress, group: str, file: Path, *, will_apply: bool = False) -> None:
    """Check the disk and the servers, create the database, and write the manifest. Raises :class:`Refused`."""
    bin_dir = newest_postgres_bin()
    device = check_disk(disk)
    nodes = run_with_client(lambda cluster: select_servers(cluster, device, bin_dir))
    mount_point, password = f"/srv/{group}", secrets.token_urlsafe(12)
    with new_file_system(device) as directory:
        init_database(directory, bin_dir, password, _POSTGRESQL_CONF.format(address=virtual_ip.ip, point=mount_point))
    write_new(file, render_manifest(file, group, nodes, device, f"{virtual_ip}", bin_dir), PUBLIC_MODE)
    click.echo(f"{device}: PostgreSQL {bin_dir.parent.name} with an empty database; {file}: the group {group} for it")
    if not will_apply:
        click.echo(f"  now: hasys apply -f {file} --wait")
    click.echo(
        f"  then: psql -h {virtual_ip.ip} -U postgres      (its password: {save_password(virtual_ip.ip, password)})"
    )


async def select_servers(cluster: ClusterClient, device: str, bin_dir: Path) -> Sequence[str]:
    """Return the eligible nodes of the primary site, after checking that each has the disk and this PostgreSQL version.

    Raises :class:`Refused`.
    """
    status, eligible = await cluster.status(), await eligible_nodes(cluster)
    remote = {node.name for node in status.nodes if node.site != status.cluster.home}  # no disk is shared across sites
    names = [name for name in eligible if name not in remote]
    await check_servers(cluster, names, {
        f"test -x {bin_dir}/postgres":
            f"PostgreSQL {bin_dir.parent.name} is not installed there: apt install postgresql",
        f"test -b {device}": f"{device} is not there: connect the shared disk to every server",
    })  # fmt: skip
    return names


def render_manifest(file: Path, group: str, nodes: Sequence[str], device: str, address: str, bin_dir: Path) -> str:
    """Return the manifest of the database's group."""
    return _MANIFEST.format(
        version=bin_dir.parent.name, host=address.partition("/")[0], address=address, file=file,
        group=group, device=device, point=f"/srv/{group}", programs=bin_dir,
        nodes=format_priorities(nodes),
    )  # fmt: skip


def check_disk(path: str) -> str:
    """Check that a disk is empty and unused, and return a name that is the same on every node.

    Raises :class:`Refused`.
    """
    number = devices.number_of(path)
    if not number:
        raise Refused(f"--disk {path}: no block device is there (lsblk shows them)")
    try:
        is_used = devices.is_in_use(number)
        with open(path, "rb") as disk:
            has_data = any(disk.read(EMPTY_PREFIX_BYTES))
    except OSError as e:
        raise Refused(f"--disk {path}: {e.strerror}") from None
    if is_used:
        raise Refused(f"--disk {path} is in use on this machine (lsblk {path}): name an empty one")
    signatures = run_command("wipefs", "--no-act", "--parsable", path)
    if has_data or signatures:
        kinds = sorted({line.split(",")[-1] for line in signatures.splitlines() if not line.startswith("#")})
        contents = ", ".join(kinds) or "data"
        raise Refused(
            f"--disk {path} is not empty ({contents}). If nobody needs what is on it, on any server:"
            f" wipefs -a {path} && dd if=/dev/zero of={path} bs=1M count=1"
        )
    return stable_name(path, number)


@contextmanager
def new_file_system(device: str) -> Iterator[Path]:
    """Create a file system and mount it while the context is active. After a failure the disk is left empty again."""
    run_command("mkfs.ext4", "-q", device)
    directory = Path(tempfile.mkdtemp(prefix="hasys-new-", dir="/run"))
    try:
        run_command("mount", device, str(directory))
        try:
            yield directory
        finally:
            run_command("umount", str(directory))
    except BaseException:
        with open(device, "r+b") as disk:
            disk.write(bytes(EMPTY_PREFIX_BYTES))
        raise
    finally:
        directory.rmdir()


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
