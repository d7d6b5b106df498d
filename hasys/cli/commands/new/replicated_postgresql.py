"""Set up a PostgreSQL that is replicated to every server: prompt for its settings and write its manifest."""

import sys
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import current_cluster_dir
from hasys.cli.output_translation import echo, translate
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.membership.machine_verification import load_local_members
from hasys.node.new_services.postgresql import (
    check_source_is_primary,
    find_single_cluster,
    save_password_to_pgpass,
    set_initial_password,
)
from hasys.resources.postgresql import local_instance_discovery as clusters
from hasys.resources.postgresql import unlogged_table_preservation
from hasys.util.files import PUBLIC_MODE, create_and_sync_file
from hasys.workflows.new_services.replicated_postgresql import check_standbys, render_manifest
from hasys.workflows.node_selection import select_replica_nodes
from hasys.workflows.per_site_virtual_ips import parse_virtual_address, resolve_addresses

WITHOUT_STANDBY = {"continue": "GoOn", "wait": "Wait"}
"""The manifest's value for each answer."""


def prepare(
    cluster: str | None, address: str | None, read_address: str | None, alone: str | None, group: str, file: Path,
    *, will_apply: bool = False, site_addresses: Sequence[str] = (),
) -> None:  # fmt: skip
    """Prompt for missing settings, check that every server is ready, and write the manifest.

    ``will_apply`` means that the caller applies the manifest right away. ``site_addresses`` holds the unparsed
    ``--site-address`` values. Raises :class:`Refused`.
    """
    local_node = local_node_name()
    name = cluster.rstrip("/") if cluster else find_single_cluster()
    installation = clusters.find_cluster(name)
    check_source_is_primary(installation)
    virtual_ip = parse_virtual_address(address or prompt_address())
    read_ip = parse_virtual_address(read_address, "--read-address") if read_address else None
    if read_ip is not None and read_ip.ip == virtual_ip.ip:
        raise Refused(
            msg(
                "cli_new.read_address_in_use",
                "--read-address: {address} is already the write address; use another free address",
                address=read_ip.ip,
            )
        )
    alone = WITHOUT_STANDBY.get(alone or "") or (
        _prompt_no_standby_policy() if sys.stdin.isatty() and address is None else "GoOn"
    )
    nodes = run_with_client(lambda client: select_replica_nodes(client, local_node))
    addresses = run_with_client(lambda client: resolve_addresses(client, nodes, virtual_ip, site_addresses))
    run_with_client(lambda client: check_standbys(client, nodes, name, installation.version, installation.config))
    create_and_sync_file(
        file, render_manifest(file, group, nodes, name, virtual_ip, alone, read_ip, addresses), PUBLIC_MODE
    )
    echo(
        msg(
            "cli_new.postgresql_summary",
            "{file}: group {group}: PostgreSQL {name} on {node}, replicated to {names}",
            file=file,
            group=group,
            name=name,
            node=local_node,
            names=", ".join(nodes[1:]),
        )
    )
    addresses.report_site_address_hints(echo, file)
    if unlogged_table_preservation.has_unlogged_relations(installation):
        echo(
            msg(
                "cli_new.unlogged_tables",
                "  PostgreSQL does not replicate unlogged tables, so they are empty after a failover",
            )
        )
    if not will_apply:
        echo(msg("cli_new.now_apply", "  now: hasys apply -f {path} --wait", path=shell_word(file)))
    password = set_initial_password(installation)
    password_hint = (
        msg(
            "cli_new.password_saved",
            "(the password is in {path})",
            path=save_password_to_pgpass(virtual_ip.ip, password),
        )
        if password
        else msg("cli_new.existing_password", "(with its existing password)")
    )
    if password and read_ip is not None:
        save_password_to_pgpass(read_ip.ip, password)
    echo(
        msg(
            "cli_new.then_psql",
            "  then: psql -h {address} -U postgres      {hint}",
            address=virtual_ip.ip,
            hint=password_hint,
        )
    )


def prompt_address() -> str:
    """Prompt for the client address. Raises :class:`Refused` if there is no terminal."""
    if not sys.stdin.isatty():
        raise Refused(
            msg(
                "cli_new.address_required",
                "--address is required: specify the virtual IP address for the database's clients, such as "
                "192.0.2.120/24",
            )
        )
    return str(
        click.prompt(
            translate(
                msg(
                    "cli_new.ask_address",
                    "Virtual IP address for clients (unused, in the servers' network), such as 192.0.2.120/24",
                )
            )
        )
    )


def _prompt_no_standby_policy() -> str:
    echo(
        msg(
            "cli_new.alone_policy_help",
            "When only one replica is left, 'continue' acknowledges commits without a standby, and 'wait' blocks them "
            "until a second replica is available.",
        )
    )
    answer = click.prompt(
        translate(msg("cli_new.ask_alone_policy", "When only one replica is left")),
        type=click.Choice(WITHOUT_STANDBY, case_sensitive=False),
        default="continue",
    )
    return WITHOUT_STANDBY[answer]


def local_node_name() -> str:
    """Return the name of this host in the cluster. Raises :class:`Refused` if the host is not exactly one member."""
    members = load_local_members(current_cluster_dir().glob("*/node.yaml"))
    if len(members) != 1:
        raise Refused(
            msg(
                "cli_new.not_a_member",
                "this machine is not a member of the cluster; run this command on the server that has the data to keep",
            )
        )
    return members[0].name
