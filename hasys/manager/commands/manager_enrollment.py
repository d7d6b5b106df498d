"""The ``hasys manager invite``, ``ceiling``, ``list``, ``revoke`` and ``join`` commands, which enroll web managers."""

import asyncio
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.api.schema.user_roles import Role, manager_administrators_group
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option, current_cluster_dir
from hasys.cli.join_token_output import JOIN_PORT_OPTION
from hasys.cli.manager_rights import (
    CEILING_CHOICE,
    CEILINGS,
    GRANT_OPTION,
    YES_OPTION,
    ManagerRights,
    confirm_ceiling,
    confirm_rights,
)
from hasys.cli.name_completion import ObjectNameParam
from hasys.cli.output.printing import output_option, print_json, print_table
from hasys.cli.output_translation import echo
from hasys.config import DNS_LABEL
from hasys.config.member_conversion import member_from_proto
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, NotFound
from hasys.node.certificates.pki import CertificateAuthority, fingerprint
from hasys.node.creation.cluster_directory import write_client_dir
from hasys.node.creation.init_validation import api_endpoints
from hasys.node.membership.invitations import MANAGER_SUFFIX
from hasys.node.membership.join_server_launcher import invite_members
from hasys.util.staged_directory import staged_settings_directory
from hasys.workflows.manager_enrollment import administrators_access, manager_object

_DEFAULT_NAMES = ("manager", *(f"manager-{number}" for number in range(2, 1000)))
"""Candidate names for a manager that is invited without a name."""
MANAGER_NAME = ObjectNameParam("Manager")


@click.command(short_help="Print a token that enrolls a web manager in this cluster.")
@click.argument("name", required=False, metavar="[NAME]")
@click.option("--ceiling", type=CEILING_CHOICE, default="operator", show_default=True,
              help="Highest role that any user can have through this manager.")  # fmt: skip
@GRANT_OPTION
@YES_OPTION
@click.option(
    "--ca",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="The CA directory that 'hasys init' created. Default: 'ca' next to the client settings.",
)
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Write the manager's settings and key into this new directory, and print no token.",
)
@JOIN_PORT_OPTION
@context_option
def invite(
    name: str | None,
    ceiling: str,
    grant: bool | None,
    yes: bool,
    ca: Path | None,
    out: Path | None,
    door_port: int | None,
) -> None:
    """Invite a web manager to this cluster.

    Prints a token to paste into the manager. The token can be used once, within an hour.

    Run this command on a server that has the CA key, or name the CA directory with --ca. The cluster's history refers
    to the manager as NAME. If that manager is already enrolled, it gets a new certificate, and the previous one is no
    longer accepted.
    """
    cluster_dir = current_cluster_dir()
    ca = ca or cluster_dir / "ca"
    if not (ca / "ca.key").is_file():
        raise ConfigRefused(
            msg(
                "cli_manager.no_ca_key",
                "{path} not found; run this command on a server that has the CA key, or specify --ca DIR",
                path=ca / "ca.key",
            )
        )
    authority = CertificateAuthority.load(ca)
    if name is not None and not DNS_LABEL.match(name):
        raise ConfigRefused(
            msg(
                "cli_manager.invalid_name",
                t"{name!r} is not a valid DNS label; use at most 63 characters from a-z, 0-9 and '-'",
            )
        )
    rights = confirm_rights(ceiling, grant, yes)
    if out is not None:
        enroll_in_directory(authority, name, rights, lambda cluster: out)
        return
    cluster = run_with_client(_fetch_cluster_info)
    manager_name = name or cluster.unused_manager_name()
    issued = authority.issue_manager_certificate(manager_name)
    directory = cluster_dir / (manager_name + MANAGER_SUFFIX)
    shutil.rmtree(directory, ignore_errors=True)  # Left over from an unused invitation.
    directory.mkdir(mode=0o700)
    write_client_dir(directory / "client", authority, issued, cluster.name, cluster.servers)
    ((_, token),) = invite_members(cluster_dir, [directory.name], door_port)
    _register(manager_name, rights, fingerprint(issued.certificate))
    echo(
        msg(
            "cli_manager.paste_token",
            "Paste this token into the web manager {name} within an hour, or run this on its machine: hasys "
            "manager join TOKEN",
            name=manager_name,
        )
    )
    click.echo(str(token))


def enroll_in_directory(
    authority: CertificateAuthority,
    name: str | None,
    rights: ManagerRights,
    choose_directory: Callable[[str], Path],
    on_progress: Callable[[str], None] = echo,
) -> None:
    """Enroll a manager, and write its settings into the new directory that is chosen for the cluster's name."""
    cluster = run_with_client(_fetch_cluster_info)
    name, directory = name or cluster.unused_manager_name(), choose_directory(cluster.name)
    if directory.exists():
        raise ConfigRefused(
            msg(
                "enrollment.directory_exists",
                t"{directory} already exists and will not be overwritten: choose another directory",
            )
        )
    issued = authority.issue_manager_certificate(name)
    try:
        with staged_settings_directory(directory) as staging:
            write_client_dir(staging, authority, issued, cluster.name, cluster.servers)
            _register(name, rights, fingerprint(issued.certificate))
    except OSError as error:
        raise ConfigRefused(f"{directory}: {error.strerror}") from None
    on_progress(
        msg(
            "cli_manager.enrolled",
            "enrolled web manager {name} in cluster {cluster}",
            name=name,
            cluster=cluster.name,
        )
    )


@dataclass(frozen=True, slots=True)
class _ClusterInfo:
    """The facts about a cluster that are needed to invite a manager."""

    name: str
    managers: frozenset[str]
    servers: Sequence[str]

    def unused_manager_name(self) -> str:
        return next(candidate for candidate in _DEFAULT_NAMES if candidate not in self.managers)


def _register(name: str, rights: ManagerRights, certificate: str) -> None:
    """Make the cluster accept the manager whose certificate has this fingerprint."""
    objects = [manager_object(name, rights.ceiling, certificate)]
    run_with_client(lambda client: client.apply([*objects, administrators_access(name)] if rights.grant else objects))
    if rights.grant:
        _report_grant(name, rights.ceiling)


async def _fetch_cluster_info(cluster: ClusterClient) -> _ClusterInfo:
    (cluster_object,) = (await cluster.list("Cluster")).objects
    managers = frozenset(obj.manager.metadata.name for obj in (await cluster.list("Manager")).objects)
    nodes = [obj.node for obj in (await cluster.list("Node")).objects]
    endpoints = api_endpoints(member_from_proto(node.metadata.name, node.spec) for node in nodes)
    return _ClusterInfo(cluster_object.cluster.metadata.name, managers, endpoints)


@click.command("ceiling", short_help="Change the ceiling of an enrolled web manager.")
@click.argument("name", type=MANAGER_NAME)
@click.argument("ceiling", type=CEILING_CHOICE, metavar="CEILING")
@click.option("--grant", is_flag=True, help="Also give the manager's administrators every role up to the ceiling.")
@YES_OPTION
@context_option
def change_ceiling(name: str, ceiling: str, grant: bool, yes: bool) -> None:
    """Change the highest role that any user can have through the web manager NAME.

    CEILING is viewer, operator, editor or admin. The change takes effect immediately, and the manager keeps its
    certificate.
    """
    try:
        stored = run_with_client(lambda cluster: cluster.get("Manager", name))
    except NotFound:
        raise _not_enrolled(name) from None
    if Role(stored.manager.spec.ceiling) is not CEILINGS[ceiling] or grant:
        confirm_ceiling(CEILINGS[ceiling], yes)
    changed = manager_object(name, CEILINGS[ceiling], stored.manager.spec.certificate)
    # The version keeps a concurrent revocation or invitation from being undone.
    changed.manager.metadata.CopyFrom(stored.manager.metadata)
    run_with_client(lambda cluster: cluster.apply([changed, *([administrators_access(name)] if grant else [])]))
    echo(msg("cli_manager.ceiling_changed", t"web manager {name} has the ceiling {ceiling}"))
    if grant:
        _report_grant(name, CEILINGS[ceiling])


def _report_grant(name: str, ceiling: Role) -> None:
    echo(
        msg(
            "cli_manager.granted",
            "the administrators of web manager {name} have the role {role} in all groups",
            name=name,
            role=ceiling,
        )
    )


def _not_enrolled(name: str) -> NotFound:
    return NotFound(msg("cli_manager.not_enrolled", t"web manager {name!r} is not enrolled; see 'hasys manager list'"))


@click.command("list", short_help="List the enrolled web managers.")
@output_option("table", "json")
@context_option
def list_(output: str) -> None:
    """List the enrolled web managers and the time of their last request."""
    objects = run_with_client(lambda cluster: cluster.list("Manager")).objects
    rows = [
        {
            "name": manager.metadata.name,
            "ceiling": str(Role(manager.spec.ceiling)),
            "seen": format_time(manager.status.seen) if manager.status.HasField("seen") else "",
        }
        for manager in (obj.manager for obj in objects)
    ]
    if output == "json":
        print_json(rows)
    else:
        print_table(
            ("NAME", "CEILING", "LAST SEEN"), [(row["name"], row["ceiling"], row["seen"] or "never") for row in rows]
        )


@click.command(short_help="Revoke a web manager's access immediately.")
@click.argument("name", type=MANAGER_NAME)
@context_option
def revoke(name: str) -> None:
    """Revoke a web manager's access immediately."""
    try:
        run_with_client(lambda cluster: cluster.delete(Ref("Manager", "", name)))
    except NotFound:
        raise _not_enrolled(name) from None
    run_with_client(lambda cluster: _revoke_grants(cluster, name))
    if directory := next(current_cluster_dir().glob(f"{name}{MANAGER_SUFFIX}"), None):
        shutil.rmtree(directory, ignore_errors=True)
    echo(msg("cli_manager.revoked", t"revoked the access of web manager {name}"))


async def _revoke_grants(cluster: ClusterClient, manager: str) -> None:
    """Delete the roles of a manager's administrators, so that a later manager of that name does not inherit them."""
    for obj in (await cluster.list("Access")).objects:
        if obj.access.spec.directory_group == manager_administrators_group(manager):
            await cluster.delete(ref_of(obj))


@click.command(short_help="Enroll this machine's web manager in a cluster.")
@click.argument("token", required=False)
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Directory to create for the settings and keys.  [default: in the data directory of this user's manager]",
)
def join(token: str | None, out: Path | None) -> None:
    """Enroll this machine's web manager in a cluster.

    TOKEN is the token that 'hasys manager invite' printed on the cluster. If you omit it, the command prompts for it,
    which keeps it out of the process list.
    """
    from hasys.api.client import join_manager

    directory = asyncio.run(join_manager(token or click.prompt("Token"), out or _default_settings_dir))
    echo(
        msg("cli_manager.settings_written", "{path} written", path=directory / "client.yaml")
        + ("" if out else ("; " + msg("cli_manager.cluster_visible", "a running web manager now shows the cluster")))
    )


def _default_settings_dir(cluster: str) -> Path:
    """Return an unused directory for a cluster's settings, in the place that ``hasys manager run`` reads at startup."""
    from hasys.manager.data_directory import DataDirectory, default_data_directory

    return unused_settings_directory(DataDirectory(default_data_directory()).clusters_dir, cluster)


def unused_settings_directory(clusters: Path, cluster: str) -> Path:
    """Return an unused directory for a cluster's settings in a manager's directory of clusters."""
    names = (cluster, *(f"{cluster}-{number}" for number in range(2, 1000)))
    return next(clusters / name for name in names if not (clusters / name).exists())
