"""Set up a PostgreSQL on an empty shared disk, and write the manifest of its group."""

from pathlib import Path

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.output_translation import echo, warn
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.node.new_services.empty_disk import check_disk_empty_and_unused
from hasys.node.new_services.postgresql import (
    create_database_on_empty_disk,
    find_newest_postgres,
    save_password_to_pgpass,
)
from hasys.util.files import PUBLIC_MODE, create_and_sync_file
from hasys.workflows.installation.preflight import check_reservations
from hasys.workflows.new_services.shared_disk_postgresql import mount_point_of, render_manifest, select_servers
from hasys.workflows.per_site_virtual_ips import VirtualAddress


def prepare(disk: str, virtual_ip: VirtualAddress, group: str, file: Path, *, will_apply: bool = False) -> None:
    """Check the disk and the servers, create the database, and write the manifest. Raises :class:`Refused`."""
    version, bin_dir = find_newest_postgres()
    device = check_disk_empty_and_unused(disk)
    nodes = run_with_client(lambda cluster: select_servers(cluster, device, version, bin_dir))
    for warning in run_with_client(lambda cluster: check_reservations(cluster, group, [device], nodes)):
        warn(warning)
    password = create_database_on_empty_disk(device, bin_dir, str(virtual_ip.ip), mount_point_of(group))
    create_and_sync_file(
        file, render_manifest(file, group, nodes, device, f"{virtual_ip}", version, bin_dir), PUBLIC_MODE
    )
    echo(
        msg(
            "cli_new.shared_disk_summary",
            t"{device}: PostgreSQL {version} with an empty database; {file}: group {group}, which runs it",
        )
    )
    if not will_apply:
        echo(msg("cli_new.now_apply", "  now: hasys apply -f {path} --wait", path=shell_word(file)))
    echo(
        msg(
            "cli_new.then_psql",
            "  then: psql -h {address} -U postgres      {hint}",
            address=virtual_ip.ip,
            hint=msg(
                "cli_new.password_saved",
                "(the password is in {path})",
                path=save_password_to_pgpass(virtual_ip.ip, password),
            ),
        )
    )
