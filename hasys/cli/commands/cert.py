"""The ``hasys cert`` commands, which show, renew and issue certificates."""

from __future__ import annotations

import datetime
import glob
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click
import yaml
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

from hasys.api.schema import string_formats
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_option, context_path, current_cluster_dir
from hasys.cli.name_completion import NODE
from hasys.cli.output.printing import output_option, print_json, print_table, stdout_console
from hasys.cli.output_translation import echo
from hasys.config import DNS_LABEL, NodeConfig
from hasys.config.node_yaml_parser import load, read_yaml
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.node.certificates.pki import (
    CertificateAuthority,
    IssuedCertificate,
    common_name,
    organization,
    organizational_unit,
    read_certificate,
)
from hasys.node.certificates.remote_renewal import renew_member_certificate
from hasys.node.certificates.renewal import find_local_ca, renew_and_report
from hasys.node.config_discovery import load_local_config
from hasys.node.creation.cluster_directory import write_client_dir
from hasys.node.membership.machine_verification import load_local_members
from hasys.util import grpc_event_loop
from hasys.util.certificate_validity import read_key_generation
from hasys.util.files import read_text, replace_files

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
    rows = [_certificate_json(file) for file in files]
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
                "expired: {names}; renew with 'hasys cert renew DIRECTORY --ca DIR'",
                names=", ".join(expired),
            )
        )


@cert.command(short_help="Renew certificates for two years, with new keys.")
@click.argument("folders", nargs=-1, type=click.Path(path_type=Path), metavar="[DIRECTORY]...")
@click.option("--member", "members", type=NODE, multiple=True, metavar="NODE",
              help="Renew the certificate of a running member, on this machine or another. Repeatable.")  # fmt: skip
@click.option("--ca", type=click.Path(path_type=Path), metavar="DIR",
              help="The CA directory. Default: 'ca' next to the client settings.")  # fmt: skip
@context_option
def renew(folders: Sequence[Path], members: Sequence[str], ca: Path | None) -> None:
    """Renew the node or client certificate in each DIRECTORY, or that of a member.

    The new certificate has a new key and is valid for two years. Running processes use it for their next connections,
    so no restart is needed.

    With --member, this machine's member is renewed together with its administrator's certificate. A member on another
    machine keeps its key, and only its node certificate is renewed.
    """
    if not folders and not members:
        raise click.UsageError(msg("cli_cert.nothing_to_renew", "specify a DIRECTORY or --member NODE"))
    ca_dir, directories = ca or current_cluster_dir() / "ca", list(folders)
    for name in members:
        if load_local_members(current_cluster_dir().glob(f"{glob.escape(name)}/node.yaml")):
            client_dirs = [file.parent for file in current_cluster_dir().glob("client/client.crt")]
            directories += [current_cluster_dir() / name, *client_dirs]
        else:
            _renew_remote_member(name, CertificateAuthority.load(ca_dir))
    for directory in directories:
        kind = "node" if (directory / "node.crt").exists() else "client"
        _renew_certificate(directory / f"{kind}.crt", directory / f"{kind}.key", directory / "ca.crt", ca_dir)


def _renew_remote_member(name: str, authority: CertificateAuthority) -> None:
    expires_at = run_with_client(lambda client: renew_member_certificate(client, name, authority))
    echo(msg("cli_cert.renewed", "{certificate} renewed until {date}", certificate=name, date=_format_date(expires_at)))


def _renew_certificate(certificate: Path, key: Path, ca_file: Path, ca_dir: Path) -> None:
    """Replace a certificate, its key and the CA certificate file together, using the CA in ``ca_dir``."""
    authority = CertificateAuthority.load(ca_dir)
    old = read_certificate(certificate)
    if organization(old) != authority.organization:
        raise Refused(
            msg(
                "cli_cert.other_cluster",
                "{certificate} belongs to a different cluster than the CA in {ca_dir}",
                certificate=certificate,
                ca_dir=ca_dir,
            )
        )
    try:  # This does not check the validity period, so an expired certificate remains renewable.
        old.verify_directly_issued_by(authority.issued.certificate)
    except (InvalidSignature, UnsupportedAlgorithm, TypeError, ValueError):
        raise Refused(
            msg(
                "cli_cert.not_signed_by_ca",
                "{certificate} was not signed by the CA in {ca_dir}, so it cannot be renewed",
                certificate=certificate,
                ca_dir=ca_dir,
            )
        ) from None
    new = _reissue(authority.for_generation(read_key_generation(certificate)), old, certificate)
    replace_files({
        key: (new.key_pem, 0o600),
        certificate: (new.certificate_pem, 0o644),
        ca_file: (authority.issued.certificate_pem, 0o644),
    })  # fmt: skip
    echo(
        msg(
            "cli_cert.renewed",
            "{certificate} renewed until {date}",
            certificate=certificate,
            date=_format_date(new.certificate.not_valid_after_utc),
        )
    )


def _reissue(authority: CertificateAuthority, old: x509.Certificate, file: Path) -> IssuedCertificate:
    """Issue a new certificate with the same name and role as ``old``. Raise ``Refused`` for a web manager's."""
    name = common_name(old)
    match organizational_unit(old):
        case "node":
            return authority.issue_node_certificate(name, _ip_addresses(old))
        case "admin":
            return authority.issue_admin_certificate(name)
        case "person":
            return authority.issue_user_certificate(name)
    raise Refused(
        msg(
            "cli_cert.belongs_to_manager",
            "{file} is a web manager's certificate; issue a new one with 'hasys manager invite {name}'",
            file=file,
            name=name,
        )
    )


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
    from hasys.node.certificates import ca_distribution

    directory = config.path.parent.parent / "ca"
    if not (source := grpc_event_loop.run(ca_distribution.fetch_ca(config))):
        raise Refused(
            msg(
                "cli_cert.no_ca_holder",
                "no server has the CA key; restore {path} from a backup with 'hasys restore FILE --ca-only'",
                path=directory,
            )
        )
    echo(msg("cli_cert.ca_copied", "copied the CA key from {node} to {path}", node=source, path=directory))


@cert.command(hidden=True)
@click.option("--config", "path", required=True, type=click.Path(path_type=Path), metavar="FILE")
def keep(path: Path) -> None:
    """Renew this member's certificate if the CA key is on this machine, and report its expiry date to the cluster.

    The member runs this command itself when a renewal or a warning is due.
    """
    from hasys.api.client.member_certificate_reporter import report_certificate

    config = load(path)
    renew_and_report(
        config,
        _renew_certificate,
        lambda expires_at, days, renewed: grpc_event_loop.run(
            report_certificate(config, expires_at, days, renewed=renewed)
        ),
    )


@cert.command(short_help="Issue a client certificate for an administrator or user.")
@click.argument("name")
@click.option(
    "--person",
    is_flag=True,
    help="Issue a user certificate, which has only the permissions that Access objects grant to NAME.",
)
@_CA_OPTION
@click.option(
    "--out",
    required=True,
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Directory to create for the certificate and client settings.",
)
@context_option
def issue(name: str, person: bool, ca: Path, out: Path) -> None:
    """Issue a client certificate for NAME.

    The certificate is an administrator's unless you pass --person. Client settings like those of the current context
    are written next to it.
    """
    if person:
        _check_user_name(name)
    elif not DNS_LABEL.match(name):
        raise ConfigRefused(
            msg(
                "cli_cert.invalid_name",
                "{name!r} is not a valid DNS label; use at most 63 characters from a-z, 0-9 and '-'",
                name=name,
            )
        )
    settings_file = _find_client_settings(ca)
    try:
        settings = read_yaml(read_text(settings_file))
        cluster, servers = str(settings["cluster"]), [str(server) for server in settings["servers"]]
    except (yaml.YAMLError, KeyError, TypeError):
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
    issued = authority.issue_user_certificate(name) if person else authority.issue_admin_certificate(name)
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


def _check_user_name(name: str) -> None:
    """Raise ``ConfigRefused`` unless ``name`` is a valid user name that fits into a certificate's subject."""
    if fault := string_formats.check_user_name(name):
        raise ConfigRefused(fault)
    if len(name) > 64 or {*name} & {*"=#/"}:
        raise ConfigRefused(
            msg(
                "cli_cert.invalid_user_name",
                "{name!r} cannot be used in a certificate; use at most 64 characters, without '=', '#' or '/'",
                name=name,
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
        raise ConfigRefused(
            msg("cli_cert.none_in_directory", "{path}: no certificate (*.crt) in this directory", path=path)
        )
    return files


def _certificate_json(file: Path) -> dict[str, Any]:
    certificate = read_certificate(file)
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
