"""The ``hasys manager`` commands, which run and administer the web manager on any machine."""

import asyncio
from pathlib import Path

import click

from hasys.cli.lazy_group import PartlyLazyGroup
from hasys.cli.optional_dependencies import requires_extra
from hasys.cli.output_translation import echo
from hasys.manager.commands import manager_enrollment, manager_install_and_link, notifier
from hasys.model.coded_messages import msg
from hasys.model.log_format import log_to_stderr

_LAZY_COMMANDS = {
    "alerts": ("hasys.manager.commands.manager_alerts", "alerts"),
    "approve": ("hasys.cli.commands.approve", "approve"),
    "protect": ("hasys.manager.commands.manager_protection", "protect"),
    "unprotect": ("hasys.manager.commands.manager_protection", "unprotect"),
    "snapshot": ("hasys.manager.commands.manager_standby", "snapshot"),
    "standby": ("hasys.manager.commands.manager_standby", "standby"),
}


@click.group(cls=PartlyLazyGroup, table=_LAZY_COMMANDS)
def manager() -> None:
    """Run and administer the web manager.

    The web manager is a browser interface for the people who operate services. One manager serves many clusters and can
    run on any machine.

    To get an email when a server or a service fails, run 'hasys manager alerts'.
    """


for _command in (
    manager_enrollment.change_ceiling,
    manager_enrollment.invite,
    manager_enrollment.join,
    manager_enrollment.list_,
    manager_enrollment.revoke,
    manager_install_and_link.install,
    manager_install_and_link.link,
    manager_install_and_link.reset_second_factor,
    notifier.notifier,
):
    manager.add_command(_command)


@manager.command()
@click.option(
    "--listen",
    metavar="ADDRESS:PORT",
    default="0.0.0.0:7443",
    show_default=True,
    help="Address and port of the web interface.",
)
@click.option(
    "--data",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="The manager's data directory.  [default: /var/lib/hasys-manager for root, otherwise "
    "~/.local/share/hasys-manager]",
)
@click.option(
    "--database",
    metavar="URL",
    default="",
    help="URL of a PostgreSQL database to use instead of a file in the data directory.",
)
@click.option(
    "--certificate",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="TLS certificate of the web interface. Use with --key.",
)
@click.option("--key", metavar="FILE", type=click.Path(path_type=Path), help="Private key for --certificate.")
@click.option(
    "--proxy",
    metavar="ADDRESS",
    default="",
    help="Address of a reverse proxy on another machine whose X-Forwarded-For header is trusted.",
)
def run(listen: str, data: Path | None, database: str, certificate: Path | None, key: Path | None, proxy: str) -> None:
    """Run the web manager in the foreground.

    No configuration is needed. The first start creates the data directory, a certificate, and a login link for the
    first administrator.
    """
    address, _, port = listen.rpartition(":")
    if not port.isdecimal() or not 0 < int(port) < 65536:
        raise click.BadParameter(
            msg("cli_manager.invalid_listen", "expected ADDRESS:PORT, such as 0.0.0.0:7443"), param_hint="--listen"
        )
    if (certificate is None) != (key is None):
        raise click.UsageError(
            msg("cli_manager.certificate_needs_key", "--certificate and --key must be used together")
        )
    with requires_extra("manager"):
        from hasys.manager.data_directory import DataDirectory, default_data_directory
        from hasys.manager.protection.active import apply_protection
        from hasys.manager.server import ManagerSettings, serve
    log_to_stderr(role="manager")
    data_dir = DataDirectory((data or default_data_directory()).expanduser().resolve())
    tls_files = (certificate, key) if certificate and key else None
    settings = ManagerSettings(data_dir, address.strip("[]") or "0.0.0.0", int(port), database, tls_files, proxy)  # noqa: S104
    settings, deployment = apply_protection(settings)
    asyncio.run(serve(settings, echo, deployment))
