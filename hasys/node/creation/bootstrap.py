"""Start a new cluster on the member on which ``hasys init`` runs."""

import ipaddress
import socket
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from hasys.api.join.token import JoinToken
from hasys.config import Member, endpoint
from hasys.lease.group_hold_rules import LOCK_LIFETIME_TTLS
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.timing import PROFILES
from hasys.node.creation.arbiter_setting import ArbiterOptions, prepare_arbiter
from hasys.node.creation.cluster_directory import start_command_without_systemd
from hasys.node.creation.init_validation import ClusterPlan
from hasys.node.installation.systemd_unit_installer import install_service
from hasys.node.membership.join_server_launcher import invite_members
from hasys.node.membership.machine_verification import filter_local_addresses
from hasys.portable.sockets import is_port_in_use
from hasys.util import systemd
from hasys.workflows.progress import ProgressCallback

PROBE_TIMEOUT_SECONDS = 2.5
"""Time for another machine to respond. It allows for one lost packet."""


def find_local_member(plan: ClusterPlan) -> Member | None:
    """Return the member that has an address on this machine, or None unless there is exactly one."""
    matches = [m for m in plan.members if filter_local_addresses(m.addresses)]
    return matches[0] if len(matches) == 1 else None


def add_arbiter(plan: ClusterPlan, options: ArbiterOptions, on_warning: ProgressCallback) -> ClusterPlan:
    """Return the plan with its arbiter checked and prepared, if it has one. Raise :class:`Refused`."""
    if not plan.arbiter:
        return plan
    local_member, lock_lifetime = (
        find_local_member(plan),
        LOCK_LIFETIME_TTLS * (plan.timing or PROFILES[plan.profile]).ttl,
    )
    setting = prepare_arbiter(
        options, plan.cluster_id, plan.members, local_member.name if local_member else "", lock_lifetime, on_warning
    )
    return replace(plan, arbiter=str(setting.location), arbiter_files=setting.files)


def require_local_member(plan: ClusterPlan) -> None:
    """Raise :class:`Refused` unless this machine is a member, because only members keep a directory in /etc/hasys.

    The usual cause is a mistyped address.
    """
    if not any(filter_local_addresses(m.addresses) for m in plan.members):
        raise Refused(
            msg(
                "init.no_local_address",
                "this machine has none of these addresses; run the command on a member, or write the directories to "
                "--save-to DIR",
            )
        )


def probe_other_members(plan: ClusterPlan, local_member: Member) -> list[str]:
    """Return a warning for each address of another member that is probably mistyped.

    A machine that is ready to join refuses a connection to its API port. Each address is probed from this member's
    address in the same network, as the cluster will connect to it. A member on loopback has no other machines.
    """
    local_addresses = filter_local_addresses(local_member.addresses)
    probes = [
        (member, source, address)
        for member in plan.members
        if member is not local_member
        for source, address in zip(local_member.addresses, member.addresses, strict=False)
        if source in local_addresses and not ipaddress.ip_address(source).is_loopback
    ]
    with ThreadPoolExecutor(len(probes) or 1) as pool:
        return [problem for problem in pool.map(lambda probe: probe_address(*probe), probes) if problem]


def probe_address(member: Member, source: str, address: str) -> str:
    """Connect from ``source`` to a future member's API port, and return a warning unless it can join."""
    try:
        socket.create_connection((address, member.api_port), PROBE_TIMEOUT_SECONDS, (source, 0)).close()
    except ConnectionRefusedError:
        return ""
    except OSError:
        return msg(
            "init.member_unreachable",
            "{member} does not respond at {address}; check the address, and that the machine is running and its "
            "firewall allows TCP port {port}",
            member=member.name,
            address=address,
            port=member.api_port,
        )
    if not member.runs_groups:  # The witness of other clusters shares its ports with this one.
        return ""
    return msg(
        "init.member_port_open",
        "a program already listens on {address}, the address of {member}; that machine may belong to another cluster",
        address=endpoint(address, member.api_port),
        member=member.name,
    )


def check_ports_free(local_member: Member, join_port: int) -> None:
    """Raise :class:`Refused` if a port that this machine needs is in use. Call this before anything is written."""
    address = local_member.addresses[0]
    for port in (local_member.api_port, local_member.raft_port):
        if is_port_in_use(address, port):
            raise Refused(
                msg(
                    "init.port_in_use",
                    "{address} is in use; stop the program that uses it (ss -ltnp), or specify ADDR:PORT",
                    address=endpoint(address, port),
                )
            )
    if is_port_in_use(address, join_port):
        raise Refused(
            msg(
                "init.join_port_in_use",
                "{address} is in use; choose another --join-port",
                address=endpoint(address, join_port),
            )
        )


def start_service_and_invite_members(
    plan: ClusterPlan,
    out: Path,
    local_member: Member,
    join_port: int | None,
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
) -> list[tuple[str, JoinToken]]:
    """Start the service on this machine, and return a join token for each of the other members."""
    others = [m.name for m in plan.members if m is not local_member]
    try:
        if systemd.is_running():
            install_service(out / local_member.name, start=True, on_progress=on_progress, on_warning=on_warning)
        else:
            on_progress(
                msg(
                    "init.start_manually",
                    "this machine is {node}; start it with: {command}",
                    node=local_member.name,
                    command=start_command_without_systemd(local_member, out),
                )
            )
        return invite_members(out, others, join_port) if others else []
    except HasysError as e:
        remaining_steps = (
            f"hasys install --config {out / local_member.name} --start; hasys node invite {' '.join(others)}"
        )
        raise Refused(
            msg(
                "init.incomplete",
                "{error}. The cluster was written to {path}; continue with: {command}",
                error=e,
                path=out,
                command=remaining_steps,
            )
        ) from None
