"""Set up a MariaDB on a replicated volume, and write the manifest that adds it to the volume's group."""

import secrets
from collections.abc import Sequence
from pathlib import Path

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.output_translation import echo
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.node.new_services import mariadb
from hasys.util.files import PUBLIC_MODE, create_and_sync_file
from hasys.workflows.new_services.mariadb import check_volume_nodes, render_manifest
from hasys.workflows.per_site_virtual_ips import VirtualAddress, resolve_addresses


def prepare(name: str, group: str, virtual_ip: VirtualAddress, file: Path, site_addresses: Sequence[str] = ()) -> None:
    """Create the database, the manifest and a client login file. The volume must be mounted on this host.

    ``site_addresses`` holds the unparsed ``--site-address`` values. Raises :class:`Refused`.
    """
    mariadb.check_installed()
    volume = run_with_client(lambda cluster: check_volume_nodes(cluster, name, group, mariadb.mysql_uid))
    directory = mariadb.choose_data_directory(volume)
    addresses = run_with_client(lambda cluster: resolve_addresses(cluster, volume.nodes, virtual_ip, site_addresses))
    password = secrets.token_urlsafe(12)
    mariadb.init_database(directory, "*" if addresses.remote_nodes else str(virtual_ip.ip), password)
    create_and_sync_file(file, render_manifest(file, volume, directory, addresses), PUBLIC_MODE)
    login_file = mariadb.write_client_option_file(volume.group, str(virtual_ip.ip), password)
    echo(
        msg(
            "cli_new.mariadb_summary",
            t"{directory}: MariaDB with an empty database; {file}: its address and server for group {volume.group}",
        )
    )
    addresses.report_site_address_hints(echo, file)
    echo(msg("cli_new.now_apply", "  now: hasys apply -f {path} --wait", path=shell_word(file)))
    echo(msg("cli_new.then_mariadb", t"  then: mariadb --defaults-file={login_file}"))
