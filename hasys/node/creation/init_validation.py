"""Validate the members and settings of a new cluster before ``hasys init`` writes anything. This module does no I/O."""

import ipaddress
import uuid
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from hasys.config import (
    API_PORT,
    ARBITER,
    DNS_LABEL,
    GATEWAY,
    LEASE_PORT,
    POLICIES,
    RAFT_PORT,
    SMALL_CLUSTER_MEMBERS,
    Member,
    endpoint,
    router_address_error,
)
from hasys.model.coded_messages import concat, msg
from hasys.model.detection import Detection
from hasys.model.errors import ConfigRefused
from hasys.model.timing import PROFILES, InvalidTiming, Timing
from hasys.node.creation.etcd_settings import EtcdAccess

RESERVED_NAMES = ("ca", "client")
"""The directories that exist next to the member directories. No member can have one of these names."""


@dataclass(frozen=True, slots=True)
class ClusterPlan:
    """A validated description of a cluster whose files have not been written yet."""

    cluster: str
    cluster_id: str
    members: tuple[Member, ...]
    profile: str
    policy: str = ""
    """The policy of two nodes without a third voter. See ``hasys.config.POLICIES``."""
    arbiter: str = ""
    """The location of the storage for the ``arbiter`` policy (:mod:`hasys.config.arbiter`)."""
    etcd: EtcdAccess | None = None
    """The etcd that holds the cluster state, or None if the members hold it themselves."""
    router: str = ""
    """The address of the router for the ``gateway`` policy."""
    arbiter_files: Mapping[str, str] = field(default_factory=dict, repr=False)
    """See :attr:`hasys.node.creation.arbiter_setting.ArbiterSetting.files`."""
    detection: Detection | None = None
    """The heartbeat interval and the number of misses, if the user chose them."""
    timing: Timing | None = None
    """The timing values, or None for those of the profile."""

    def with_detection(self, detection: Detection | None) -> ClusterPlan:
        """Return the plan with the timing that follows from ``detection``. Raises :class:`ConfigRefused`."""
        if detection is None:
            return self
        try:
            timing = detection.derive_timing(PROFILES[self.profile], self.policy)
        except InvalidTiming as error:
            raise ConfigRefused(concat("--heartbeat-interval, --heartbeat-misses", ": ", error)) from None
        return replace(self, detection=detection, timing=timing)

    @property
    def voters(self) -> tuple[Member, ...]:
        return tuple(m for m in self.members if m.is_voter)


def plan_cluster(
    cluster: str,
    members: Sequence[Member],
    profile: str,
    policy: str = "",
    arbiter: str = "",
    etcd: EtcdAccess | None = None,
    router: str = "",
) -> ClusterPlan:
    """Validate the members and settings of a new cluster, and return its plan with a new cluster ID.

    Two voters without a third get the policy ``safe`` unless another one is given. Raises :class:`ConfigRefused` with a
    one-line message that includes the fix.
    """
    check_dns_label("--cluster", cluster)
    if profile not in PROFILES:
        raise ConfigRefused(
            msg(
                "init.unknown_profile",
                "--profile: unknown profile {profile!r}; use one of {names}",
                profile=profile,
                names=", ".join(PROFILES),
            )
        )
    check_members(members)
    if etcd is not None:  # Only the majority of etcd counts.
        return ClusterPlan(cluster, str(uuid.uuid4()), tuple(members), profile, etcd=etcd)
    _check_voter_topology(members)
    return ClusterPlan(
        cluster,
        str(uuid.uuid4()),
        tuple(members),
        profile,
        _resolve_two_node_policy(members, policy),
        check_arbiter_path(policy, arbiter),
        router=check_router_option(policy, router, members),
    )


def parse_member(text: str, role: str, site: str = "") -> Member:
    """Parse ``NAME=ADDR[:PORT][,ADDR2]``. The port is the API port; Raft and leases use the next two.

    An IPv6 address with a port is written as ``[fd00::1]:7411``. Raises :class:`ConfigRefused`.
    """
    option = "--node" if role == "Voter" else f"--{role.lower()}"
    name, equals, rest = text.partition("=")
    if not equals or not rest:
        raise ConfigRefused(
            msg(
                "init.invalid_member",
                t"{option}: {text!r}: expected NAME=ADDR[:PORT][,ADDR2], such as n1=10.0.0.1,192.168.7.1",
            )
        )
    check_dns_label(option, name)
    addresses, ports = [], set()
    for part in rest.split(","):
        address, port = _parse_address(f"{option} {name}", part.strip())
        addresses.append(address)
        if port is not None:
            ports.add(port)
    if len(set(addresses)) != len(addresses):
        raise ConfigRefused(
            msg("init.duplicate_address", t"{option} {name}: an address is listed twice; specify one per network")
        )
    if len(addresses) > 8:
        raise ConfigRefused(
            msg(
                "init.too_many_addresses",
                "{option} {name}: too many addresses ({count}); specify at most 8, one per network",
                option=option,
                name=name,
                count=len(addresses),
            )
        )
    if len(ports) > 1:
        raise ConfigRefused(
            msg(
                "init.conflicting_ports",
                "{option} {name}: conflicting ports {first} and {second}; a node uses the same port on every network",
                option=option,
                name=name,
                first=min(ports),
                second=max(ports),
            )
        )
    api_port = ports.pop() if ports else API_PORT
    member_ports = api_port, api_port + RAFT_PORT - API_PORT, api_port + LEASE_PORT - API_PORT
    return Member(name, role, tuple(addresses), *member_ports, site, copies=bool(site) and role == "Observer")


def assign_sites(members: Sequence[Member], sites: Sequence[str]) -> list[Member]:
    """Return the members with their sites from the ``--site NAME=SITE`` options. Raises :class:`ConfigRefused`."""
    site_by_name = {}
    for text in sites:
        name, equals, site = text.partition("=")
        if not equals or name not in {member.name for member in members}:
            raise ConfigRefused(
                msg(
                    "init.invalid_site",
                    t"--site: {text!r}: expected NAME=SITE, where NAME is a member, such as dr1=busan",
                )
            )
        site_by_name[name] = check_dns_label(f"--site {name}", site)
    return [
        replace(m, site=site_by_name[m.name], copies=m.role == "Observer") if m.name in site_by_name else m
        for m in members
    ]


def api_endpoints(members: Iterable[Member]) -> list[str]:
    """Return the API endpoints for a client: those of all stores on the first network, then those on the others."""
    members = sorted((m for m in members if m.has_store), key=lambda m: m.copies)
    network_count = max((len(m.addresses) for m in members), default=0)
    return [m.api_endpoints[i] for i in range(network_count) for m in members if i < len(m.api_endpoints)]


def _parse_address(option: str, text: str) -> tuple[str, int | None]:
    host, port = text, None
    if text.startswith("["):
        host, bracket, tail = text[1:].partition("]")
        if not bracket or (tail and not tail.startswith(":")):
            raise ConfigRefused(msg("init.invalid_ipv6_endpoint", t"{option}: {text!r}: expected [IPV6]:PORT"))
        port = _parse_port(option, tail[1:]) if tail else None
    elif text.count(":") == 1:
        host, _, tail = text.partition(":")
        port = _parse_port(option, tail)
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        raise ConfigRefused(
            msg(
                "init.not_ip_address",
                t"{option}: {host!r} is not an IP address; host names are not supported because they depend on DNS",
            )
        ) from None
    if address.is_unspecified or address.is_multicast:
        raise ConfigRefused(msg("init.not_unicast_address", t"{option}: {host} is not a unicast address"))
    return str(address), port


def _parse_port(option: str, text: str) -> int:
    highest = 65535 - (LEASE_PORT - API_PORT)
    if not text.isascii() or not text.isdecimal() or not 1 <= int(text) <= highest:
        raise ConfigRefused(
            msg(
                "init.invalid_port",
                t"{option}: {text!r} is not a valid port; use 1 to {highest} (the next two ports are also used)",
            )
        )
    return int(text)


def check_dns_label(option: str, name: str) -> str:
    """Return ``name`` if it is a DNS label. Otherwise raise :class:`ConfigRefused`, naming ``option`` as its source."""
    if not DNS_LABEL.match(name):
        raise ConfigRefused(
            msg(
                "init.invalid_name",
                t"{option}: {name!r} is not a valid DNS label; use a-z, 0-9 and '-', at most 63 characters",
            )
        )
    return name


def check_members(members: Sequence[Member]) -> None:
    """Check the number of members, and that their names and ports are unique. Raises :class:`ConfigRefused`."""
    if len(members) > SMALL_CLUSTER_MEMBERS:
        raise ConfigRefused(
            msg(
                "init.too_many_members",
                "too many members ({count}): a new cluster can have at most {limit}; add more later with 'hasys node "
                "add'",
                count=len(members),
                limit=SMALL_CLUSTER_MEMBERS,
            )
        )
    _check_names(members)
    _check_endpoints_unique(members)


def _check_names(members: Sequence[Member]) -> None:
    seen: set[str] = set()
    for member in members:
        if member.name in RESERVED_NAMES:
            raise ConfigRefused(
                msg(
                    "init.reserved_name",
                    t"{member.name!r} cannot be a node name because it is reserved for another directory",
                )
            )
        if member.name in seen:
            raise ConfigRefused(
                msg("init.duplicate_name", t"two members are named {member.name!r}; names must be unique")
            )
        seen.add(member.name)


def _check_endpoints_unique(members: Sequence[Member]) -> None:
    seen: dict[tuple[str, int], str] = {}
    for member in members:
        for address in member.addresses:
            for port in (member.api_port, member.raft_port, member.lease_port):
                other = seen.setdefault((address, port), member.name)
                if other != member.name:
                    raise ConfigRefused(
                        msg(
                            "init.duplicate_endpoint",
                            "{other} and {member} both use {address}; give each its own address or its own "
                            "port (ADDR:PORT uses three consecutive ports)",
                            other=other,
                            member=member.name,
                            address=endpoint(address, port),
                        )
                    )


def _resolve_two_node_policy(members: Sequence[Member], policy: str) -> str:
    """Validate the two-node policy and return it. The default is ``safe`` for two voters, and "" otherwise."""
    has_two_voters = sum(m.is_voter for m in members) == 2
    if policy and policy not in POLICIES:
        raise ConfigRefused(
            msg(
                "init.unknown_policy",
                "--policy: unknown policy {policy!r}; use one of {names}",
                policy=policy,
                names=", ".join(POLICIES),
            )
        )
    if policy and not has_two_voters:
        raise ConfigRefused(
            msg(
                "init.policy_needs_two_voters",
                t"--policy {policy} applies only to two nodes without a third voter; omit this option",
            )
        )
    if has_two_voters and len(members) != 2:
        raise ConfigRefused(
            msg(
                "init.observer_needs_witness",
                "a cluster with only two voters cannot have an observer; add --witness NAME=ADDR",
            )
        )
    return (policy or "safe") if has_two_voters else ""


def check_arbiter_path(policy: str, arbiter: str) -> str:
    """Return the arbiter after checking that it is given exactly for the ``arbiter`` policy.

    :func:`hasys.node.creation.arbiter_setting.prepare_arbiter` checks the rest. Raises :class:`ConfigRefused`.
    """
    if policy == ARBITER and not arbiter:
        raise ConfigRefused(
            msg(
                "init.arbiter_required",
                "--policy arbiter requires storage that both nodes can write to; add --arbiter with a disk, a "
                "directory on a share, or s3://BUCKET",
            )
        )
    if arbiter and policy != ARBITER:
        raise ConfigRefused(
            msg(
                "init.arbiter_without_policy",
                "--arbiter requires --policy arbiter; add that option, or omit --arbiter",
            )
        )
    if arbiter and not arbiter.startswith(("/", "\\")) and ":" not in arbiter:
        raise ConfigRefused(
            msg(
                "init.arbiter_not_absolute",
                "--arbiter {path}: expected an absolute path, such as /dev/disk/by-id/...",
                path=arbiter,
            )
        )
    return arbiter


def check_router_option(policy: str, router: str, members: Sequence[Member]) -> str:
    """Return the router's address after checking that it is valid and is given exactly for the ``gateway`` policy.

    Raises :class:`ConfigRefused`.
    """
    if policy == GATEWAY and not router:
        raise ConfigRefused(
            msg(
                "init.router_required",
                "--policy gateway requires a router in the subnet of both nodes; add --router ADDRESS",
            )
        )
    if router and policy != GATEWAY:
        raise ConfigRefused(
            msg(
                "init.router_without_policy",
                t"--router {router} requires --policy gateway; add that option, or omit --router",
            )
        )
    if router and (error := router_address_error(router, members)):
        raise ConfigRefused(concat("--router: ", error))
    return router


def _check_voter_topology(members: Sequence[Member]) -> None:
    """Raise :class:`ConfigRefused` unless the number and placement of the voters make a useful quorum."""
    voters = [m.name for m in members if m.is_voter]
    remote_votes = Counter(m.site for m in members if m.is_voter and m.site)
    if majority_sites := [site for site, count in remote_votes.items() if 2 * count > len(voters)]:
        raise ConfigRefused(
            msg(
                "init.majority_at_remote_site",
                "site {site} would have a majority of the votes; specify the sites of the other members, or "
                "make its members observers",
                site=majority_sites[0],
            )
        )
    if not any(m.runs_groups for m in members):
        raise ConfigRefused(msg("init.no_node", "the cluster has no node; specify at least one --node NAME=ADDR"))
    if not voters:
        raise ConfigRefused(
            msg(
                "init.no_voter",
                "the cluster has no voter (observers do not vote); specify at least one --node NAME=ADDR",
            )
        )
    if len(voters) == 2 and any(m.role == "Witness" for m in members):
        raise ConfigRefused(
            msg(
                "init.single_node_with_witness",
                "with one node and a witness, the loss of either stops the node; add another --node, or omit "
                "the witness",
            )
        )
    if len(voters) % 2 == 0 and len(voters) != 2:
        raise ConfigRefused(
            msg(
                "init.even_voters",
                "{count} voters tolerate no more failures than {fewer}; add --witness NAME=ADDR, or make one "
                "of them an --observer",
                count=len(voters),
                fewer=len(voters) - 1,
            )
        )
