"""The ``hasys cluster cert`` commands, which show, renew and issue certificates."""

import datetime
import glob
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click
import yaml
from cryptography import x509

from hasys.api.client import from_node_config, load_context
from hasys.api.client.certificate_renewal import credentials_of
from hasys.api.join.certificate_channel import ChannelUnavailable
from hasys.api.schema import string_formats
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option, context_path, current_cluster_dir
from hasys.cli.manager_rights import is_interactive
from hasys.cli.name_completion import NODE
from hasys.cli.output.printing import output_option, print_json, print_table, stdout_console
from hasys.cli.output_translation import echo, translate
from hasys.config import DNS_LABEL, Member, NodeConfig
from hasys.config.node_yaml_parser import load, read_yaml
from hasys.model.certificate_names import FIXED
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, HasysError, NotFound, Refused
from hasys.node.certificates import ca_distribution
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.ca_replacement import CaReplacement
from hasys.node.certificates.issuer import Issuer
from hasys.node.certificates.pki import (
    CertificateAuthority,
    common_name,
    is_issued_by,
    lifetime_policy,
    organization,
    organizational_unit,
    read_certificate,
    read_certificates,
)
from hasys.node.certificates.remote_renewal import renew_member_certificate
from hasys.node.certificates.renewal import find_local_ca, renew_and_report
from hasys.node.certificates.self_renewal import renew_own_certificates
from hasys.node.config_discovery import load_local_config
from hasys.node.creation.cluster_directory import write_client_dir
from hasys.node.membership.machine_verification import load_local_members
from hasys.util import grpc_event_loop
from hasys.util.certificate_validity import read_key_generation
from hasys.util.credentials import Credentials
from hasys.util.files import lock_directory, read_text

_EXPIRY_WARNING_PERIOD = datetime.timedelta(days=60)
_CA_OPTION = click.option(
    "--ca",
    "ca",
    required=True,
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="The CA directory ('ca') that 'hasys init' created.",
)


@click.group()
def cert() -> None:
    """Show, renew and issue certificates."""


@cert.command(short_help="Show the owner and expiry date of certificates.")
@click.argument("paths", nargs=-1, type=click.Path(path_type=Path), metavar="[DIRECTORY|FILE]...")
@output_option("table", "json")
@context_option
def show(paths: Sequence[Path], output: str) -> None:
    """Show the owner and expiry date of certificates.

    Without arguments, shows the certificates of the current context. The command fails if a certificate has expired, so
    you can use it in a nightly check.
    """
    files = [file for path in paths or [context_path().parent] for file in _find_certificates(path)]
    rows = [_certificate_json(file, certificate) for file in files for certificate in read_certificates(file)]
    if output == "json":
        print_json(rows)
    else:
        columns = ("FILE", "ROLE", "NAME", "CLUSTER", "NOT AFTER", "DAYS LEFT", "STATE")
        keys = ("file", "role", "name", "clusterId", "notAfter", "daysLeft", "state")
        if stdout_console().is_terminal:  # On a terminal, the date is precise enough.
            rows = [{**row, "notAfter": row["notAfter"][:10]} for row in rows]
        print_table(columns, [[str(row[key]) for key in keys] for row in rows], optional=("CLUSTER", "ROLE"))
    expired = [row["file"] for row in rows if row["state"] == "expired"]
    if expired:
        raise Refused(
            msg(
                "cli_cert.expired",
                "expired: {names}; renew with 'hasys cluster cert renew DIRECTORY --ca DIR'",
                names=", ".join(expired),
            )
        )


@cert.command(short_help="Renew certificates now, or replace the CA.")
@click.argument("folders", nargs=-1, type=click.Path(path_type=Path), metavar="[DIRECTORY]...")
@click.option("--member", "members", type=NODE, multiple=True, metavar="NODE",
              help="Renew the certificate of a running member, on this machine or another. Repeatable.")  # fmt: skip
@click.option("--ca", type=click.Path(path_type=Path), metavar="DIR",
              help="The CA directory. Default: 'ca' next to the client settings.")  # fmt: skip
@click.option("--replace-ca", is_flag=True, help="Replace the CA and the keys of all members, without an interruption.")
@click.option("--force", is_flag=True, help="With --replace-ca, leave out lost members and silent web managers.")
@click.option("-y", "--yes", is_flag=True, help="With --replace-ca, do not ask for confirmation.")
@context_option
def renew(
    folders: Sequence[Path], members: Sequence[str], ca: Path | None, replace_ca: bool, force: bool, yes: bool
) -> None:
    """Renew the node or client certificate in each DIRECTORY or those of a member, or replace the CA.

    Certificates renew themselves while a server has the CA key. This command renews them now, with a new key and for
    two years. Running processes use them for their next connections, so no restart is needed.

    --member also works if the member's certificate has expired, or if it was off while the CA was replaced.

    --replace-ca ends the access of all certificates from 'hasys cluster cert issue'. If it is interrupted, run it
    again.
    """
    if (folders or members) if replace_ca else force or yes:
        raise click.UsageError(
            msg(
                "cli_cert.replace_ca_usage", "--force and --yes need --replace-ca, which takes no DIRECTORY or --member"
            )
        )
    if not folders and not members and not replace_ca:
        raise click.UsageError(msg("cli_cert.nothing_to_renew", "specify a DIRECTORY or --member NODE"))
    ca_dir, directories = ca or current_cluster_dir() / "ca", list(folders)
    if replace_ca:
        _replace_ca(ca_dir, force=force, yes=yes)
    for name in members:
        if load_local_members(current_cluster_dir().glob(f"{glob.escape(name)}/node.yaml")):
            client_dirs = [file.parent for file in current_cluster_dir().glob("client/client.crt")]
            directories += [current_cluster_dir() / name, *client_dirs]
        else:
            _renew_remote_member(name, ca_dir)
    for directory in directories:
        kind = "node" if (directory / "node.crt").exists() else "client"
        _renew_certificate(Credentials.in_directory(directory, kind), ca_dir)


def _local_member() -> NodeConfig | None:
    return next(iter(load_local_members(current_cluster_dir().glob("*/node.yaml"))), None)


def _manual_issuer(ca_dir: Path, local: NodeConfig | None) -> Issuer:
    CertificateAuthority.load(ca_dir)  # Its error comes before any question or connection.
    return Issuer(CaDirectory(ca_dir), read_key_generation(local.certificate) if local else 0, is_manual=True)


def _replace_ca(ca_dir: Path, *, force: bool, yes: bool) -> None:
    local = _local_member()
    issuer = _manual_issuer(ca_dir, local)
    if not yes and issuer.directory.successor() is None:
        warning = msg(
            "cli_cert.replace_ca_warning",
            "Certificates from 'hasys cluster cert issue' and copies of a server's client directory will stop working.",
        )
        echo(warning, err=True)
        if not is_interactive():
            raise Refused(msg("cli_cert.replace_ca_unconfirmed", "nothing was changed; add --yes to replace the CA"))
        click.confirm(translate(msg("cli_cert.ask_replace_ca", "Replace the CA"), err=True), abort=True, err=True)
    own_files = credentials_of(load_context(context_path()))
    with lock_directory(own_files.directory):
        own_files.finish_switch()
    run_with_client(lambda client: CaReplacement(client, issuer, echo, force=force).run(local.name if local else ""))
    echo(
        msg(
            "cli_cert.ca_replaced",
            "the CA was replaced; make a new backup, and renew each client that should keep its access with 'hasys "
            "cluster cert renew DIRECTORY'",
        )
    )


def _renew_remote_member(name: str, ca_dir: Path) -> None:
    local = _local_member()
    issuer = _manual_issuer(ca_dir, local)
    members = grpc_event_loop.run(ca_distribution.current_members(local, load_context(context_path())))
    if (member := next((member for member in members if member.name == name), None)) is None:
        raise NotFound(msg("api.node_not_found", "node {node!r} does not exist", node=name))
    try:
        expires_at = issuer.update_member(member).expires_at
    except ChannelUnavailable as error:
        try:  # The member may have an earlier version.
            authority = issuer.directory.current()
            expires_at = run_with_client(lambda client: renew_member_certificate(client, name, authority))
        except HasysError:
            raise error from None
    echo(msg("cli_cert.renewed", "{certificate} renewed until {date}", certificate=name, date=_format_date(expires_at)))


def _renew_certificate(files: Credentials, ca_dir: Path) -> None:
    """Replace a certificate, its key and the CA certificate file together, using the CA in ``ca_dir``."""
    authority, certificate = CertificateAuthority.load(ca_dir), files.certificate
    old = read_certificate(certificate)
    if organization(old) != authority.organization:
        raise Refused(
            msg("cli_cert.other_cluster", t"{certificate} belongs to a different cluster than the CA in {ca_dir}")
        )
    if not is_issued_by(old, *CaDirectory(ca_dir).known_certificates()):
        raise Refused(
            msg(
                "cli_cert.not_signed_by_ca",
                t"{certificate} was not signed by the CA in {ca_dir}, so it cannot be renewed",
            )
        )
    if organizational_unit(old) not in ("node", "admin", "person"):
        raise Refused(
            msg(
                "cli_cert.belongs_to_manager",
                "{file} is a web manager's certificate; issue a new one with 'hasys manager invite {name}'",
                file=certificate,
                name=common_name(old),
            )
        )
    if lifetime_policy(old) == FIXED and is_issued_by(old, authority.issued.certificate):
        raise Refused(
            msg(
                "cli_cert.fixed_lifetime",
                t"{certificate} was issued with --days, so it is not extended; issue a new one with 'hasys cluster "
                t"cert issue'",
            )
        )
    date = _format_date(CaDirectory(ca_dir).reissue(files).not_valid_after_utc)
    echo(msg("cli_cert.renewed", t"{certificate} renewed until {date}"))


@cert.command("fetch-ca", short_help="Copy the CA key from another server to this one.")
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="The member's node.yaml. Default: this machine's, in /etc/hasys.")  # fmt: skip
def fetch_ca(path: Path | None) -> None:
    """Copy the key of the cluster's certificate authority (CA) from another server to this one.

    This server can then add and replace members, also after the other server has failed, and it renews its own
    certificates. 'hasys join' copies the key automatically, so you need this command only if 'hasys doctor' reports
    that a single server has the key.
    """
    config = load_local_config(path)
    if (directory := find_local_ca(config)) is not None:
        echo(msg("cli_cert.ca_present", "{node} already has the CA key in {path}", node=config.name, path=directory))
    else:
        copy_ca_key(config)


def copy_ca_key(config: NodeConfig) -> None:
    """Copy the CA key to this member's machine and report its source. Raises ``HasysError``."""
    directory = config.path.parent.parent / "ca"
    if not (source := grpc_event_loop.run(ca_distribution.fetch_ca(config))):
        raise Refused(
            msg(
                "cli_cert.no_ca_holder",
                "no server has the CA key; restore {path} from a backup with 'hasys cluster restore FILE --ca-only'",
                path=directory,
            )
        )
    echo(msg("cli_cert.ca_copied", "copied the CA key from {node} to {path}", node=source, path=directory))


@cert.command(hidden=True)
@click.option("--config", "path", required=True, type=click.Path(path_type=Path), metavar="FILE")
def keep(path: Path) -> None:
    """Renew this member's certificates, and report the expiry date to the cluster.

    The member runs this command itself when a renewal or a warning is due.
    """
    from hasys.api.client.member_certificate_reporter import report_certificate

    config = load(path)

    def list_members() -> Sequence[Member]:
        return grpc_event_loop.run(ca_distribution.current_members(config, from_node_config(config)))

    renew_and_report(
        config,
        lambda: renew_own_certificates(config, list_members),
        lambda expires_at, days, renewed: grpc_event_loop.run(
            report_certificate(config, expires_at, days, renewed=renewed)
        ),
    )


@cert.command(short_help="Issue a client certificate for a user or an administrator.")
@click.argument("name")
@click.option(
    "--user",
    "person",
    is_flag=True,
    help="Issue a user certificate, which has only the permissions that Access objects grant to NAME (the default).",
)
@click.option("--admin", is_flag=True,
              help="Issue an administrator's certificate. Only replacing the CA can end its access.")  # fmt: skip
@click.option("--days", type=click.IntRange(1, 3650), metavar="N",
              help="End the certificate after N days. Default: it renews itself while it is in use.")  # fmt: skip
@_CA_OPTION
@click.option(
    "--save-to",
    "out",
    required=True,
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Directory to create for the certificate and client settings.",
)
@context_option
def issue(name: str, person: bool, admin: bool, days: int | None, ca: Path, out: Path) -> None:
    """Issue a client certificate for NAME.

    The certificate has only the permissions that Access objects grant to NAME, so deleting those revokes it. Client
    settings like those of the current context are written next to it.
    """
    if person and admin:
        raise click.UsageError(msg("cli_cert.user_or_admin", "specify either --user or --admin"))
    if not admin:
        _check_user_name(name)
    elif not DNS_LABEL.match(name):
        raise ConfigRefused(
            msg(
                "cli_cert.invalid_name",
                t"{name!r} is not a valid DNS label; use at most 63 characters from a-z, 0-9 and '-'",
            )
        )
    settings_file = _find_client_settings(ca)
    try:
        settings = read_yaml(read_text(settings_file))
        cluster, servers = str(settings["cluster"]), [str(server) for server in settings["servers"]]
    except yaml.YAMLError, KeyError, TypeError:
        raise ConfigRefused(
            msg(
                "cli_cert.invalid_client_settings",
                "{path} is not a client settings file: 'cluster' and 'servers' are required",
                path=settings_file,
            )
        ) from None
    authority = CertificateAuthority.load(ca)
    if out.exists():
        raise ConfigRefused(
            msg("cli_cert.directory_exists", "{path} already exists; choose another directory", path=out)
        )
    issued = authority.issue_client_certificate("admin" if admin else "person", name, days)
    write_client_dir(out, authority, issued, cluster, servers)
    echo(
        msg(
            "cli_cert.issued",
            "{directory}/client.yaml written for {name}; to use it: export HASYS_CONTEXT={path}",
            directory=out,
            name=name,
            path=(out / "client.yaml").resolve(),
        )
    )
    if not (person or admin):
        note = msg(
            "cli_cert.needs_access",
            "it has only the permissions that Access objects grant to {name}; see 'hasys help --manual access-control'",
            name=name,
        )
        echo(note, err=True)
    if days is None:
        echo(msg("cli_cert.renews_itself", "it renews itself while it is in use; --days sets an end instead"), err=True)


def _check_user_name(name: str) -> None:
    """Raise ``ConfigRefused`` unless ``name`` is a valid user name that fits into a certificate's subject."""
    if fault := string_formats.check_user_name(name):
        raise ConfigRefused(fault)
    if len(name) > 64 or {*name} & {*"=#/"}:
        raise ConfigRefused(
            msg(
                "cli_cert.invalid_user_name",
                t"{name!r} cannot be used in a certificate; use at most 64 characters, without '=', '#' or '/'",
            )
        )


def time_until_expiry(certificate: x509.Certificate) -> datetime.timedelta:
    """Return how long the certificate remains valid. The result is negative after it has expired."""
    return certificate.not_valid_after_utc - datetime.datetime.now(datetime.UTC)


def _find_client_settings(ca_dir: Path) -> Path:
    """Return the client settings to copy: those that ``hasys init`` wrote next to the CA, or the current context."""
    candidate = ca_dir.resolve().parent / "client" / "client.yaml"
    return candidate if candidate.exists() else context_path()


def _find_certificates(path: Path) -> list[Path]:
    if not path.is_dir():
        return [path]
    files = sorted(path.glob("*.crt"))
    if not files:
        raise ConfigRefused(msg("cli_cert.none_in_directory", t"{path}: no certificate (*.crt) in this directory"))
    return files


def _certificate_json(file: Path, certificate: x509.Certificate) -> dict[str, Any]:
    time_left = time_until_expiry(certificate)
    state = (
        "expired" if time_left.total_seconds() < 0 else "ends soon" if time_left < _EXPIRY_WARNING_PERIOD else "valid"
    )
    return {
        "file": str(file),
        "role": organizational_unit(certificate) or "authority",
        "name": common_name(certificate),
        "clusterId": organization(certificate).removeprefix("hasys:"),
        "notAfter": certificate.not_valid_after_utc.strftime("%Y-%m-%dT%H:%M:%SZ"),
        "daysLeft": round(time_left / datetime.timedelta(days=1)),
        "addresses": _ip_addresses(certificate),
        "keyReadableByOthers": _has_insecure_key_permissions(file.with_suffix(".key")),
        "state": state,
    }


def _has_insecure_key_permissions(key: Path) -> bool:
    """Return whether the key file grants any permission to its group or to other users."""
    return key.exists() and bool(key.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO))


def _ip_addresses(certificate: x509.Certificate) -> list[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    return [str(address) for address in names.get_values_for_type(x509.IPAddress)]


def _format_date(moment: datetime.datetime) -> str:
    return moment.strftime("%Y-%m-%d")
