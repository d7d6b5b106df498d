"""The ``hasys member`` commands, which list and change the membership of a running cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

from hasys.api.schema.json_output import pick_fields
from hasys.api.schema.prose_fields import get_prose
from hasys.cli import cluster_connection
from hasys.cli.cluster_connection import timeout_option
from hasys.cli.cluster_context_selection import context_option, context_path, current_cluster_dir
from hasys.cli.copy_instructions import print_copy_instructions
from hasys.cli.join_token_output import print_tokens
from hasys.cli.name_completion import NODE
from hasys.cli.output.printing import format_role_and_site, output_option, print_json, print_table
from hasys.cli.output_translation import echo, warn
from hasys.config import Member, endpoint
from hasys.config.member_conversion import member_from_proto
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable
from hasys.node import paths as node_paths
from hasys.node.init_validation import check_dns_label, parse_member
from hasys.node.join_server_launcher import invite_members, load_local_member
from hasys.node.member_machine_verification import load_local_members
from hasys.node.new_member import NewMember, create_member_dir
from hasys.node.post_join_cluster_summary import probe_raft_port
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.members import add_member, replace_member

_ROLES = ("Voter", "Witness", "Observer")
_CA_OPTION = click.option(
    "--ca",
    type=click.Path(path_type=Path),
    metavar="FOLDER",
    help="The CA directory that 'hasys init' created. Default: 'ca' next to the client settings.",
)
_ADDRESS_OPTION = click.option(
    "--address", required=True, metavar="ADDR[:PORT][,ADDR2]", help="The member's IP addresses, one per network."
)
_ROLE_OPTION = click.option("--role", type=click.Choice(_ROLES), default="Voter", show_default=True)
_SITE_OPTION = click.option(
    "--site",
    metavar="SITE",
    default="",
    help="The member's site, if it is not the primary site. By default, groups move there only on an "
    "operator's command. An Observer at a remote site replicates the store's log.",
)
_OUT_OPTION = click.option(
    "--out",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Write the new member's directory to DIR/NAME, for you to copy. Default: write it next to the client "
    "settings and print the command to run on NAME.",
)
_SECRET_OPTION = click.option("--lease-secret", "secret", type=click.Path(path_type=Path), metavar="FILE",
                       help="The cluster's lease.secret file. Default: the one next to the CA.")  # fmt: skip


@click.group()
def member() -> None:
    """List, add, remove and replace cluster members."""


@member.command("list")
@output_option("table", "json")
@context_option
def list_(output: str) -> None:
    """List the members of the cluster with their roles and states."""
    response = asyncio.run(_list_members())
    if output == "json":
        print_json({"members": [_member_json(view) for view in response.members]})
        return
    print_table(
        ("NAME", "ROLE", "STATE", "ADDRESSES"),
        [
            (
                v.name,
                format_role_and_site(v),
                v.state,
                ",".join(endpoint(a, v.api_port) for a in v.addresses),
            )
            for v in response.members
        ],
    )


@member.command()
@output_option("table", "json")
def here(output: str) -> None:
    """Show which member this machine is and whether it is running.

    The command does not contact any server.
    """
    from hasys.node.join import JoinMarker
    from hasys.node.supervised_process_specs import member_roles

    rows = []
    for config in load_local_members(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml")):
        marker = JoinMarker.read(config.path.parent)
        if marker is None or marker.confirmed:  # Otherwise 'hasys join' was interrupted.
            is_running = any(RoleLock(config.run_dir, role).is_held() for role in member_roles(config))
            rows.append((config.name, config.cluster, str(config.path), is_running))
    if output == "json":
        print_json({"members": [dict(zip(("name", "cluster", "config", "runs"), row, strict=True)) for row in rows]})
        return
    print_table(("NAME", "CLUSTER", "CONFIG", "RUNNING"), [(*row[:3], "yes" if row[3] else "no") for row in rows])


@member.command()
@click.argument("name")
@_ROLE_OPTION
@_SITE_OPTION
@_ADDRESS_OPTION
@_CA_OPTION
@_OUT_OPTION
@_SECRET_OPTION
@context_option
def add(name: str, role: str, site: str, address: str, ca: Path | None, out: Path | None, secret: Path | None) -> None:
    """Add a member to the cluster.

    Registers the member and prints the command to run on its machine. Run this command on the machine on which 'hasys
    init' ran, because it needs the CA key. A voter or witness first copies the log and votes once it has caught up. If
    the member already exists, its addresses are changed.
    """
    new = _prepare_new_member(_member_from_options(name, role, site, address), ca, out, secret)
    response, created = asyncio.run(_add_member(new))
    _print_membership(response)
    if not created:
        return
    _print_join_instructions(new)
    if new.member.is_voter:
        echo(
            msg(
                "cli_member.votes_after_sync",
                "the member votes once it has caught up; until then, 'hasys member list' shows it as Joining",
            )
        )


@member.command()
@click.argument("name", type=NODE)
@context_option
def remove(name: str) -> None:
    """Remove a member permanently.

    The command is refused if the cluster would lose its majority of live members, or while any group can run on the
    member.
    """
    _print_membership(asyncio.run(_remove_member(name)))
    echo(
        msg(
            "cli_member.removed",
            "{node} is no longer a member; stop hasys on it and move its directory away",
            node=name,
        )
    )


@member.command()
@click.argument("old", type=NODE)
@click.argument("name", metavar="NEW")
@_ROLE_OPTION
@_SITE_OPTION
@_ADDRESS_OPTION
@_CA_OPTION
@_OUT_OPTION
@_SECRET_OPTION
@timeout_option("10m", "for NEW to become a voter. After a timeout, run the command again to resume")
@context_option
def replace(
    old: str,
    name: str,
    role: str,
    site: str,
    address: str,
    ca: Path | None,
    out: Path | None,
    secret: Path | None,
    timeout: float,
) -> None:
    """Replace the failed member OLD with NEW.

    Adds NEW, waits until it votes, and then removes OLD.
    """
    new = _prepare_new_member(_member_from_options(name, role, site, address), ca, out, secret)
    _print_membership(asyncio.run(_replace_member(old, new, timeout)))


def _member_from_options(name: str, role: str, site: str, address: str) -> Member:
    return parse_member(f"{name}={address}", role, check_dns_label("--site", site) if site else "")


def _prepare_new_member(new: Member, ca: Path | None, out: Path | None, secret: Path | None) -> NewMember:
    """Return a :class:`NewMember` whose missing paths default to the current cluster directory.

    Raises :class:`Refused` if no CA is named and that directory has no CA key.
    """
    if ca is None:
        ca = current_cluster_dir() / "ca"
        if not (ca / "ca.key").exists():
            raise Refused(
                msg(
                    "cli_member.no_ca",
                    "no CA found in {path}; run this command on the machine where 'hasys init' ran, or specify --ca",
                    path=ca,
                )
            )
    return NewMember(new, ca, out or current_cluster_dir(), secret or ca / "lease.secret", uses_token=out is None)


# ---------------------------------------------------------------- API requests
async def _list_members() -> api.ListMembersResponse:
    async with cluster_connection.connect() as client:
        return await client.members()


async def _add_member(new: NewMember) -> tuple[api.ChangeMemberResponse, bool]:
    spec = pb.NodeSpec(**_member_fields(new.member))
    async with cluster_connection.connect() as client:
        return await add_member(client, new.member.name, spec, partial(_create_member_dir, new), warn)


async def recreate_member_dir(name: str) -> None:
    """Create a new directory, with a new certificate, for a member whose machine has lost its own.

    Raises :class:`Refused` while the member is running, because two machines must never be the same member.
    """
    async with cluster_connection.connect() as client:
        try:
            membership = await client.members()
            alive = {node.name for node in (await client.status()).nodes if node.state in ("Ready", "Drained")}
        except Unavailable:  # A new cluster has no leader until this member is up.
            local_config = load_local_member(current_cluster_dir())
            views = [api.MemberView(name=m.name, **_member_fields(m)) for m in local_config.members]
            membership = api.ListMembersResponse(cluster_id=local_config.cluster_id, members=views)
            alive = {m.name for m in local_config.voters if m.name == name and not probe_raft_port(m)}
    view = next((view for view in membership.members if view.name == name), None)
    if view is None:
        raise Refused(
            msg(
                "cli_member.not_a_member",
                "{node} is not a member of this cluster; add it with 'hasys member add {node} --address ADDR'",
                node=name,
            )
        )
    if name in alive or view.state in ("Leader", "Follower"):
        raise Refused(
            msg(
                "cli_member.already_running",
                "{node} has already joined and is running; a new token is only for a machine that has lost its keys",
                node=name,
            )
        )
    _create_member_dir(_prepare_new_member(member_from_proto(view.name, view), None, None, None), membership)


def _member_fields(m: Member) -> dict[str, Any]:
    """Return the fields of a member that ``NodeSpec`` and ``MemberView`` have in common."""
    return {
        "role": m.role, "addresses": m.addresses, "api_port": m.api_port, "raft_port": m.raft_port,
        "lease_port": m.lease_port, "site": m.site, "copies": m.copies,
    }  # fmt: skip


async def _remove_member(name: str) -> api.ChangeMemberResponse:
    async with cluster_connection.connect() as client:
        return await client.remove_member(name)


async def _replace_member(old: str, new: NewMember, timeout: float) -> api.ChangeMemberResponse:
    name, spec = new.member.name, pb.NodeSpec(**_member_fields(new.member))

    def on_registered(added: bool) -> None:
        if added or (new.uses_token and (new.out / name).exists()):  # The directory has not been fetched yet.
            _print_join_instructions(new)

    async with cluster_connection.connect() as client:
        return await replace_member(
            client,
            old,
            name,
            spec,
            timeout,
            create_directory=partial(_create_member_dir, new),
            on_registered=on_registered,
            on_progress=echo,
            on_warning=warn,
        )


def _create_member_dir(new: NewMember, membership: api.ListMembersResponse) -> Path:
    from hasys.api.client import load_context

    return create_member_dir(new, membership, current_cluster_dir(), load_context(context_path()).cluster)


# ---------------------------------------------------------------- Output
def _print_join_instructions(new: NewMember) -> None:
    """Print how a new member's configuration directory gets to its machine. Issue a join token if it uses one."""
    name = new.member.name
    if new.uses_token:
        print_tokens(invite_members(new.out, [name]))
    else:
        from hasys.api.client import load_context

        print_copy_instructions(new.member, load_context(context_path()).cluster, new.out)


def _print_membership(response: api.ChangeMemberResponse) -> None:
    if not response.members:  # An earlier attempt succeeded; its response was lost in a leader change.
        return
    names: Sequence[str] = [f"{view.name} ({view.state})" for view in response.members]
    echo(msg("cli_member.members", "members: {names}", names=", ".join(names)))
    for warning in get_prose(response, "warnings"):
        warn(msg("cli_member.warning", "warning: {message}", message=warning))


def _member_json(view: api.MemberView) -> dict[str, object]:
    return {
        **pick_fields(view, "name", "role", "site", "state"),
        "addresses": list(view.addresses),
        **pick_fields(view, "api_port", "raft_port", "lease_port"),
    }
