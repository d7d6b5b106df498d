"""The ``hasys manager`` commands that install the systemd service and restore a user's access."""

import asyncio
from pathlib import Path

import click

from hasys.cli.cluster_context_selection import context_option
from hasys.cli.manager_rights import CEILING_CHOICE, YES_OPTION
from hasys.cli.optional_dependencies import requires_extra
from hasys.cli.output_translation import echo, warn
from hasys.manager.commands.manager_local_enrollment import plan_local_enrollment
from hasys.model.coded_messages import msg
from hasys.node.installation.manager_systemd_units import SandboxedService
from hasys.node.installation.windows_services import WindowsService
from hasys.portable import IS_WINDOWS, needs_linux

MANAGER_SERVICE = SandboxedService("hasys-manager", "manager: web interface")
_data_option = click.option(
    "--data",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="The manager's data directory.  [default: /var/lib/hasys-manager for root, otherwise "
    "~/.local/share/hasys-manager]",
)
_database_option = click.option(
    "--database", metavar="URL", default="", help="The database URL that was given to 'hasys manager run'."
)


@click.command()
@click.option("--listen", metavar="ADDRESS:PORT", default="0.0.0.0:7443", show_default=True,
              help="Address and port of the web interface.")  # fmt: skip
@click.option("--certificate", metavar="FILE", type=click.Path(path_type=Path, exists=True),
              help="TLS certificate of the web interface. Use with --key.")  # fmt: skip
@click.option("--key", metavar="FILE", type=click.Path(path_type=Path, exists=True),
              help="Private key for --certificate.")  # fmt: skip
@click.option(
    "--proxy",
    metavar="ADDRESS",
    default="",
    help="Address of a reverse proxy on another machine whose X-Forwarded-For header is trusted.",
)
@click.option(
    "--start",
    is_flag=True,
    help="Write the unit, start the service now and at each boot, and print its URL (needs root).",
)
@click.option("--remove", is_flag=True, help="Stop the service and remove the unit, but keep its data (needs root).")
@click.option(
    "--ceiling",
    type=CEILING_CHOICE,
    help="On a node, add its cluster to the manager. No user has a higher role through the manager, and the manager's "
    "administrators get this role.  [default: ask on a terminal]",
)
@YES_OPTION
@context_option
def install(
    listen: str,
    certificate: Path | None,
    key: Path | None,
    proxy: str,
    start: bool,
    remove: bool,
    ceiling: str | None,
    yes: bool,
) -> None:
    """Install the web manager as a systemd service.

    Without --start or --remove, the unit is only printed. The service runs as its own user, which can write only to
    /var/lib/hasys-manager. On a node, --start also offers to add that node's cluster to the manager.
    """
    if (certificate is None) != (key is None):
        raise click.UsageError(
            msg("cli_manager.certificate_needs_key", "--certificate and --key must be used together")
        )
    if ceiling and (remove or not start):
        raise click.UsageError(msg("cli_manager.ceiling_needs_start", "--ceiling can only be used with --start"))
    options = ["--listen", listen, *(["--proxy", proxy] if proxy else [])]
    if IS_WINDOWS:
        if ceiling:
            raise needs_linux("--ceiling")
        if certificate and key:
            options += ["--certificate", str(certificate.absolute()), "--key", str(key.absolute())]
        _install_on_windows(options, listen, start=start, remove=remove)
        return
    if remove:
        MANAGER_SERVICE.remove(echo)
        return
    arguments = ["manager", "run", "--data", "/var/lib/hasys-manager", *options]
    # Symbolic links are not resolved, because tools such as Certbot point them to new files at each renewal.
    tls_files = (certificate.absolute(), key.absolute()) if certificate and key else None
    text = MANAGER_SERVICE.render_unit(arguments, tls_files)
    if not start:
        click.echo(text)
        return
    with requires_extra("manager"):
        from hasys.manager.certificate import check_certificate
        from hasys.manager.data_directory import DataDirectory, default_data_directory
    if tls_files:
        check_certificate(*tls_files)
    data_dir = DataDirectory(default_data_directory())
    enrollment = plan_local_enrollment(data_dir.clusters_dir, ceiling, yes)
    MANAGER_SERVICE.start(text, echo, warn)
    if enrollment is not None:
        enrollment.apply(data_dir.clusters_dir)
    _print_login_link(data_dir, "", "")


def _install_on_windows(options: list[str], listen: str, *, start: bool, remove: bool) -> None:
    if not (port := listen.rpartition(":")[2]).isdecimal():
        raise click.BadParameter(
            msg("cli_manager.invalid_listen", "expected ADDRESS:PORT, such as 0.0.0.0:7443"), param_hint="--listen"
        )
    service = WindowsService.of_manager(options, int(port))
    if remove:
        service.remove(echo)
    elif start:
        service.start(echo)
        echo(msg("cli_manager.link_after_start", "To create the first administrator, run: hasys manager link"))
    else:
        click.echo(service.command_line())


@click.command()
@click.argument("name", required=False, default="")
@_data_option
@_database_option
def link(name: str, data: Path | None, database: str) -> None:
    """Print a one-time link with which the user NAME can set a new password.

    Use it when a user has forgotten their password. Without NAME, prints the link that creates the first administrator,
    as long as there is none.
    """
    with requires_extra("manager"):
        from hasys.manager.data_directory import DataDirectory, default_data_directory
    _print_login_link(DataDirectory((data or default_data_directory()).expanduser().resolve()), database, name)


@click.command("reset-second-factor")
@click.argument("name")
@_data_option
@_database_option
def reset_second_factor(name: str, data: Path | None, database: str) -> None:
    """Turn off two-factor authentication for the user NAME.

    Use it when the user has lost both the authenticator app and the recovery codes. The password stays the same.
    """
    with requires_extra("manager"):
        from hasys.manager.auth import login_links
        from hasys.manager.data_directory import DataDirectory, default_data_directory
    data_dir = DataDirectory((data or default_data_directory()).expanduser().resolve())
    if asyncio.run(login_links.reset_second_factor(data_dir, database, name)):
        echo(msg("cli_manager.second_factor_reset", "{user} can now log in with the password alone.", user=name))
    else:
        echo(msg("cli_manager.no_second_factor", "{user} has no second factor. Nothing was changed.", user=name))


def _print_login_link(data_dir: object, database: str, name: str) -> None:
    from hasys.manager.auth.login_links import create_login_link
    from hasys.manager.data_directory import DataDirectory

    assert isinstance(data_dir, DataDirectory)
    login_link = asyncio.run(create_login_link(data_dir, database, name))
    if login_link.needs_code:
        warn(
            msg(
                "cli_manager.link_needs_code",
                "{user} also needs a code from the authenticator app or a recovery code; if both are lost, run "
                "'hasys manager reset-second-factor {user}'",
                user=name,
            )
        )
    if login_link.token:
        echo(msg("cli_manager.login_link", "Open this one-time link within a day:"))
    click.echo(login_link.url)
