"""The ``hasys new`` commands, which prepare a highly available database or directory and write its manifest."""

import os
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.api.schema.string_formats import check_label as label_fault
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.new import directory as directories
from hasys.cli.commands.new import mariadb, replicated_postgresql, shared_disk_postgresql
from hasys.cli.commands.new.display_name_option import display_name_option, with_display_name
from hasys.cli.site_address_option import site_address_option
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.util.commands import IdleTimeout
from hasys.workflows.per_site_virtual_ips import parse_virtual_address

APPLY_TIMEOUT_SECONDS = IdleTimeout(600.0)
"""How long to wait for a new database to run. Its server restarts and may have to recover."""


@click.group("new")
def new() -> None:
    """Prepare a service and write the manifest for it.

    The recommended way to protect a service is 'hasys protect'. Use these commands if you want to maintain the
    manifest yourself, or need an option that it lacks.
    """


@new.command()
@click.option("--address", metavar="ADDR/PREFIX", help="Virtual IP address that clients connect to.")
@click.option(
    "--read-address",
    metavar="ADDR/PREFIX",
    help="A second virtual IP address for read-only clients, placed on a standby server.",
)
@click.option(
    "--cluster",
    metavar="VERSION/NAME|DIR",
    help="The PostgreSQL cluster, as pg_lsclusters names it, or its data directory. Default: the only one on this "
    "server.",
)
@click.option(
    "--without-standby",
    "alone",
    type=click.Choice(["continue", "wait"], case_sensitive=False),
    help="What to do when only one replica is left: keep committing (continue), or block commits until there is a "
    "second one (wait).",
)
@click.option(
    "--disk",
    "device",
    metavar="PATH",
    help="Create the database on this empty disk, which all servers share, instead of replicating it.",
)
@site_address_option
@click.option("--group", default="db", show_default=True, metavar="NAME", help="Name of the group.")
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Manifest file to write. Default: GROUP.yaml.",
)
@display_name_option
@click.option("--apply", "at_once", is_flag=True, help="Also apply the manifest, and wait until everything is running.")
@context_option
def postgresql(
    address: str | None,
    read_address: str | None,
    cluster: str | None,
    alone: str | None,
    device: str | None,
    elsewhere: Sequence[str],
    group: str,
    out: Path | None,
    display_name: str,
    at_once: bool,
) -> None:
    """Set up a PostgreSQL that is replicated to every server.

    Run this command as root on the server that has the data to keep. Its database, empty or not, is copied to the other
    servers and kept in sync, so that the loss of a server loses no acknowledged commit. The command writes a manifest;
    nothing changes until you apply it. It prompts for values that no option provides.

    The recommended way to protect a service is 'hasys protect'. Use this command for a read-only address, an
    empty shared disk, or a manifest that you maintain.
    """
    if os.geteuid() != 0:
        raise Refused(
            msg(
                "cli_new.database_needs_root", "only root can prepare a database; run this command as root or with sudo"
            )
        )
    if fault := label_fault(group):
        raise click.UsageError(concat("--group: ", fault))
    file = out or Path(f"{group}.yaml")
    if file.exists():
        raise Refused(msg("cli_new.file_exists", "{path} already exists; choose another --save-to", path=file))
    _require_new_groups(group, *([f"{group}-read"] if read_address else []))
    if device is not None:
        if cluster or alone or read_address or elsewhere:
            raise click.UsageError(
                msg(
                    "cli_new.disk_is_exclusive",
                    "--disk creates one new database on a shared disk at one site, so it cannot be combined with "
                    "--cluster, --without-standby, --read-address or --site-address",
                )
            )
        shared_disk_postgresql.prepare(
            device,
            parse_virtual_address(address or replicated_postgresql.prompt_address()),
            group,
            file,
            will_apply=at_once,
        )
    else:
        replicated_postgresql.prepare(
            cluster, address, read_address, alone, group, file, will_apply=at_once, site_addresses=elsewhere
        )
    if display_name:
        file.write_text(with_display_name(file.read_text("utf-8"), display_name), "utf-8")
    if at_once:
        from hasys.cli.commands.apply import apply

        click.get_current_context().invoke(apply, files=[str(file)], wait=True, timeout=APPLY_TIMEOUT_SECONDS)


@new.command("mariadb")
@click.option(
    "--volume",
    required=True,
    metavar="NAME",
    help="Name of the replicated volume, created with 'hasys data volume create'.",
)
@click.option("--address", metavar="ADDR/PREFIX", help="Virtual IP address that clients connect to.")
@site_address_option
@click.option(
    "--group", default="", metavar="NAME", help="The volume's group, if several groups have a volume of that name."
)
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    default="mariadb.yaml",
    show_default=True,
    metavar="FILE",
)
@context_option
def new_mariadb(volume: str, address: str | None, elsewhere: Sequence[str], group: str, out: Path) -> None:
    """Set up a MariaDB on a replicated volume.

    Run this command as root on the server where the volume's group is running.

    The recommended way to protect a service is 'hasys protect'. Use this command for a new database on a volume
    that 'hasys data volume create' has created.
    """
    if os.geteuid() != 0:
        raise Refused(
            msg(
                "cli_new.database_needs_root", "only root can prepare a database; run this command as root or with sudo"
            )
        )
    if out.exists():
        raise Refused(msg("cli_new.file_exists", "{path} already exists; choose another --save-to", path=out))
    mariadb.prepare(
        volume, group, parse_virtual_address(address or replicated_postgresql.prompt_address()), out, elsewhere
    )


@new.command("directory")
@click.argument("path", metavar="PATH")
@click.option(
    "--unit",
    default="",
    metavar="SERVICE",
    help="The systemd service that uses the directory, such as mariadb.service.",
)
@click.option("--address", metavar="ADDR/PREFIX", help="Virtual IP address that the service's clients connect to.")
@site_address_option
@click.option(
    "--exclude",
    multiple=True,
    metavar="PATTERN",
    help="A subdirectory, file or pattern that stays local to each server, such as cache or '*.pid'. Can be repeated.",
)
@click.option(
    "--file",
    "files",
    multiple=True,
    metavar="FILE",
    help="A file outside PATH to replicate as well, of at most 64 KiB. Can be repeated.",
)
@click.option(
    "--write-back",
    is_flag=True,
    help="Wait for the other servers only when a program syncs. Faster, but a failover can lose unsynced changes.",
)
@click.option("--group", default="data", show_default=True, metavar="NAME", help="Name of the group.")
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Manifest file to write. Default: GROUP.yaml.",
)
@context_option
def new_directory(
    path: str,
    unit: str,
    address: str | None,
    elsewhere: Sequence[str],
    exclude: Sequence[str],
    files: Sequence[str],
    write_back: bool,
    group: str,
    out: Path | None,
) -> None:
    """Set up a directory that is replicated to every server.

    Run this command as root on the server that has the files to keep. The command writes a manifest; nothing changes
    until you apply it. PATH may also be a single file.

    The recommended way to protect a service is 'hasys protect'. Use this command for a directory without a
    service, or for a manifest that you maintain.
    """
    if os.geteuid() != 0:
        raise Refused(
            msg(
                "cli_new.directory_needs_root",
                "only root can inspect the directory of a service; run this command as root or with sudo",
            )
        )
    if fault := label_fault(group):
        raise click.UsageError(concat("--group: ", fault))
    file = out or Path(f"{group}.yaml")
    if file.exists():
        raise Refused(msg("cli_new.file_exists", "{path} already exists; choose another --save-to", path=file))
    if elsewhere and not address:
        raise click.UsageError(msg("cli_new.site_address_needs_address", "--site-address requires --address"))
    _require_new_groups(group)
    directories.prepare(
        path,
        unit,
        parse_virtual_address(address) if address else None,
        group,
        file,
        elsewhere,
        exclude,
        files,
        write_back,
    )


def _require_new_groups(*names: str) -> None:
    """Applying the manifest would replace the settings and the resources of a group with the same name."""
    for obj in run_with_client(lambda cluster: cluster.list("Group")).objects:
        if (name := obj.group.metadata.name) in names:
            raise Refused(
                msg("cli_new.group_exists", "group {group} already exists; choose another --group", group=name)
            )
