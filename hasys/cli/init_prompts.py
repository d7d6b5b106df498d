"""The interactive prompts of ``hasys init``.

On a terminal, ``hasys init`` prompts for each setting that the options leave open. Every answer is validated
immediately, by the same rules as the options. This module writes no files.
"""

import ipaddress
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate
from hasys.cli.router_setup import (
    accept_platforms,
    accept_router,
    ask_about_assumption,
    find_local_platform,
    recommend_policy,
    verify_router,
)
from hasys.config import ARBITER, GATEWAY, POLICIES, SAFE, Member
from hasys.config.arbiter import parse_location
from hasys.model.coded_messages import concat, msg
from hasys.model.detection import Detection
from hasys.model.errors import ConfigRefused, Refused
from hasys.model.timing import PROFILES
from hasys.node import paths as node_paths
from hasys.node.creation.arbiter_setting import ArbiterOptions, read_bucket_files
from hasys.node.creation.bootstrap import add_arbiter
from hasys.node.creation.init_validation import (
    ClusterPlan,
    check_arbiter_path,
    check_dns_label,
    check_members,
    check_router_option,
    parse_member,
    plan_cluster,
)
from hasys.node.creation.router_check import find_default_router
lazy from hasys.api.schema.kinds import wrap  # Slow to import; the other prompts do not need it.
lazy from hasys.api.schema.validation import check_object
lazy from hasys.v1 import objects_pb2 as pb

_NO_ARBITER = ArbiterOptions("")

_POLICY_SUMMARIES = {
    "safe": msg(
        "init_prompt.policy_safe", "losing a node stops nothing and starts nothing; an operator moves its groups"
    ),
    "gateway": msg("init_prompt.policy_gateway", "the router decides which node continues without the other"),
    "arbiter": msg(
        "init_prompt.policy_arbiter", "a lock on shared storage decides which node continues without the other"
    ),
    "alone-allowed": msg(
        "init_prompt.policy_alone_allowed",
        "the other node takes over; if only the link between them is down, both serve",
    ),
}
"""A one-line summary of each two-node policy. See docs/guides/two-servers.md for details."""

_GROUP_TEMPLATE = """\
# The first group of cluster {cluster}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}}}
spec:
  nodes: [{nodes}]
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}{interface}}}
"""


@dataclass(frozen=True, slots=True)
class InitOptions:
    """The settings given as options of ``hasys init``. None or an empty value means that the user is prompted."""

    cluster: str | None = None
    members: tuple[Member, ...] = ()
    profile: str | None = None
    policy: str = ""
    arbiter: ArbiterOptions = _NO_ARBITER
    out: Path | None = None
    router: str = ""
    detection: Detection | None = None
    is_confirmed: bool = False
    """Whether --yes has confirmed the conditions of the gateway policy."""
    accepts_loss: bool = False
    """Whether the policy gateway is allowed on a virtual machine."""


@dataclass(frozen=True, slots=True)
class FirstGroup:
    """A starter group with one virtual IP address, for which ``hasys init`` writes a manifest."""

    name: str
    address: str
    interface: str = ""
    """The network interface. If empty, each server uses its interface in the address's network."""

    def render_manifest(self, plan: ClusterPlan) -> str:
        """Return a manifest that lets the group run on the first ten servers, preferring them in the given order."""
        servers = [m.name for m in plan.members if m.runs_groups]
        nodes = [f"{{name: {name}, priority: {100 - 10 * n}}}" for n, name in enumerate(servers[:10])]
        return _GROUP_TEMPLATE.format(
            cluster=plan.cluster, file=self.filename, group=self.name, nodes=", ".join(nodes), address=self.address,
            interface=f", interface: {self.interface}" if self.interface else "",
        )  # fmt: skip

    @property
    def filename(self) -> str:
        """The name of the manifest file in the cluster directory."""
        return f"{self.name}.yaml"


def prompt_for_cluster(
    options: InitOptions,
    check_directory: Callable[[ClusterPlan, Path], None],
    check_machine: Callable[[ClusterPlan], None],
) -> tuple[ClusterPlan, Path, FirstGroup | None]:
    """Prompt for the missing settings and return the cluster plan, its directory and the optional first group.

    The user must confirm a summary before this function returns. ``check_directory`` raises an error if the directory
    cannot be used, and ``check_machine`` if this machine cannot be the member that the plan makes it.
    """
    if any(m.runs_groups for m in options.members):
        if options.policy == GATEWAY and not options.router:
            options = replace(options, router=_prompt_router(options.members))
        plan_cluster(
            options.cluster or "demo",
            options.members,
            options.profile or "default",
            options.policy,
            options.arbiter.location,
            router=options.router,
        )
    print_message(
        msg(
            "init_prompt.introduction",
            "Creating a cluster. Press Enter to accept [defaults] or Ctrl-C to cancel. Nothing is written "
            "until the end.",
        )
    )
    cluster = options.cluster or _prompt_until_valid(
        msg("init_prompt.cluster_name", "Cluster name"), lambda t: check_dns_label("cluster", t), "demo"
    )
    members = options.members if any(m.runs_groups for m in options.members) else _prompt_members(options.members)
    policy, router = _choose_policy(options, members)
    arbiter = options.arbiter if options.arbiter.location else _prompt_arbiter(policy)
    profile = options.profile or _prompt_timing_profile()
    plan = plan_cluster(cluster, members, profile, policy, arbiter.location, router=router).with_detection(
        options.detection
    )
    first_group = _prompt_first_group(members)

    def validate_directory(directory: Path) -> Path:
        check_directory(plan, directory)
        if first_group and (directory / first_group.filename).exists():
            raise ConfigRefused(
                msg(
                    "init_prompt.file_exists",
                    "{path} already exists and will not be overwritten; choose another directory",
                    path=directory / first_group.filename,
                )
            )
        return directory

    default_out = str(node_paths.CLUSTERS_DIR / cluster) if os.geteuid() == 0 else f"./{cluster}"
    out = options.out or _prompt_until_valid(
        msg("init_prompt.output_directory", "Output directory"),
        lambda text: validate_directory(Path(text)),
        default_out,
    )
    validate_directory(out)
    check_machine(plan)
    _print_summary(plan, out, first_group)
    click.confirm(translate(msg("init_prompt.confirm_write", "Write the files")), default=True, abort=True)
    return add_arbiter(plan, arbiter, print_message), out, first_group


def _prompt_members(members: tuple[Member, ...]) -> tuple[Member, ...]:
    """Prompt for the servers and, if needed, a witness. ``members`` may already hold a witness from the options."""
    count = click.prompt(
        translate(msg("init_prompt.server_count", "Number of servers that run the service")),
        type=click.IntRange(2 if members else 1, 99),
        default=2,
    )
    for i in range(count):
        members = (*members, _prompt_member(f"n{i + 1}", "Voter", members))
    if sum(m.is_voter for m in members) % 2 == 0:
        print_message(
            msg(
                "init_prompt.witness_purpose",
                "A witness is a small third machine that only votes. It lets two servers tell a crash from a cut link.",
            )
        )
        print_message(
            msg(
                "init_prompt.without_witness",
                "Without one, the router, shared storage or an operator decides which server continues.",
            )
        )
        if count != 2 or click.confirm(translate(msg("init_prompt.has_witness", "Is there a witness")), default=True):
            members = (*members, _prompt_member("w", "Witness", members))
    return members


def _prompt_member(default_name: str, role: str, others: Sequence[Member]) -> Member:
    """Prompt for the name and addresses of one member, which must not conflict with ``others``."""
    label = "witness" if role == "Witness" else "server"

    def validate_name(text: str) -> str:
        check_members([*others, Member(check_dns_label(label, text), role, ())])
        return text

    def parse_address(text: str) -> Member:
        member = parse_member(f"{name}={text}", role)
        check_members([*others, member])
        return member

    name = _prompt_until_valid(
        (
            msg("init_prompt.witness_name", "Name of the witness")
            if role == "Witness"
            else msg("init_prompt.server_name", "Name of the server")
        ),
        validate_name,
        default_name,
    )
    member = _prompt_until_valid(msg("init_prompt.address", t"Address of {name} (IP, or IP:PORT)"), parse_address)
    if len(member.addresses) > 1:
        return member

    def parse_second_address(text: str) -> Member:
        if text == "none":
            return member
        second_member = parse_address(text)  # The port comes from the first address.
        return validate_addresses(replace(member, addresses=(*member.addresses, *second_member.addresses)))

    def validate_addresses(candidate: Member) -> Member:
        if len(set(candidate.addresses)) != len(candidate.addresses):
            raise ConfigRefused(
                msg("init_prompt.duplicate_address", t"{name}: duplicate address; enter one address per network")
            )
        check_members([*others, candidate])
        return candidate

    return _prompt_until_valid(
        msg("init_prompt.second_address", t"Address of {name} on the second network, for heartbeats"),
        parse_second_address,
        "none",
    )


def _choose_policy(options: InitOptions, members: Sequence[Member]) -> tuple[str, str]:
    """Return the two-node policy and its router. Prompt only if the cluster consists of exactly two voting servers."""
    if len(members) != 2 or not all(m.is_voter and m.runs_groups for m in members):
        return options.policy, options.router
    if options.policy == GATEWAY:
        router = check_router_option(GATEWAY, options.router or _prompt_router(members), members)
        accept_router(
            router, members, is_confirmed=options.is_confirmed, is_interactive=True, accepts_loss=options.accepts_loss
        )
        return GATEWAY, router
    if options.policy:
        return options.policy, options.router
    default = GATEWAY if not options.router and recommend_policy(members) else SAFE
    while (policy := _prompt_two_node_policy(default)) == GATEWAY:
        default = SAFE
        try:
            is_virtual = accept_platforms(find_local_platform(members), accepts_loss=options.accepts_loss)
        except Refused as error:
            print_message(concat("  ", error))
            continue
        router = check_router_option(GATEWAY, options.router or _prompt_router(members), members)
        try:
            verify_router(router, members)
        except Refused as error:
            print_message(concat("  ", error))
            continue
        if options.is_confirmed or is_virtual or ask_about_assumption():
            return GATEWAY, router
    return policy, options.router


def _prompt_two_node_policy(default: str) -> str:
    for name in POLICIES:
        print_message(
            concat(
                "  ",
                name,
                ": ",
                _POLICY_SUMMARIES.get(name) or msg("init_prompt.policy_see_docs", "see 'hasys help two-servers'"),
            )
        )
    policy = click.prompt(
        translate(msg("init_prompt.policy", "Two-node policy")), type=click.Choice(list(POLICIES)), default=default
    )
    return str(policy)


def _prompt_arbiter(policy: str) -> ArbiterOptions:
    if policy != ARBITER:
        return _NO_ARBITER

    def validate_location(text: str) -> str:
        parse_location(check_arbiter_path(policy, text), "https://example.com")  # The endpoint is the next question.
        return text

    def validate_credentials(text: str) -> ArbiterOptions:
        options = ArbiterOptions(bucket, credentials=Path(text).expanduser())
        read_bucket_files(options)
        return options

    print_message(
        msg(
            "init_prompt.arbiter_requirements",
            "Both nodes must reach one shared disk, NFS or SMB share, or S3 bucket ('hasys help arbiter').",
        )
    )
    location = _prompt_until_valid(
        msg("init_prompt.arbiter_path", "Path of the disk or of a directory on the share, or s3://BUCKET"),
        validate_location,
    )
    if not location.startswith("s3://"):
        return ArbiterOptions(location)
    bucket = _prompt_until_valid(
        msg("init_prompt.arbiter_endpoint", "URL of the bucket's server"),
        lambda endpoint: str(parse_location(location, endpoint)),
    )
    return _prompt_until_valid(
        msg("init_prompt.arbiter_credentials", "File with the bucket's credentials"), validate_credentials
    )


def _prompt_router(members: Sequence[Member]) -> str:
    return _prompt_until_valid(
        msg("init_prompt.router", "Address of the router"),
        lambda text: check_router_option(GATEWAY, text, members),
        find_default_router(members) or None,
    )


def _prompt_timing_profile() -> str:
    print_message(
        msg(
            "init_prompt.profiles",
            "Profiles: default (failover in about 1.1 s), fast (about 0.6 s, quiet networks), fastest (about 0.25 s, "
            "machines that never pause), wan (distant sites).",
        )
    )
    return str(
        click.prompt(
            translate(msg("init_prompt.profile", "Timing profile")),
            type=click.Choice(list(PROFILES)),
            default="default",
        )
    )


def _prompt_first_group(members: Sequence[Member]) -> FirstGroup | None:
    """Prompt for a first group with a virtual IP address. Return None if the user declines."""
    address_owners = {address: m.name for m in members for address in m.addresses}

    def validate_address(text: str) -> str:
        if text == "none":
            return text
        host = text.partition("/")[0]
        if host in address_owners:
            raise ConfigRefused(
                msg(
                    "init_prompt.address_in_use",
                    "{host} belongs to {node}; a virtual IP moves between servers, so enter an unused address",
                    host=host,
                    node=address_owners[host],
                )
            )
        _validate_group(FirstGroup("service", text))
        return text

    virtual_ip = _prompt_until_valid(
        msg("init_prompt.virtual_ip", "First virtual IP, such as 10.0.0.100/24 (the address that clients connect to)"),
        validate_address,
        "none",
    )
    if virtual_ip == "none":
        return None
    interface = ""
    if _warn_if_outside_network(virtual_ip, members):
        interface = _prompt_until_valid(
            msg("init_prompt.interface", "Interface for the virtual IP"),
            lambda t: _validate_group(FirstGroup("service", virtual_ip, t)).interface,
            "eth0",
        )
    name = _prompt_until_valid(
        msg("init_prompt.group_name", "Name of the group for the virtual IP"),
        lambda t: _validate_group(FirstGroup(t, virtual_ip, interface)).name,
        "service",
    )
    return FirstGroup(name, virtual_ip, interface)


def _validate_group(first_group: FirstGroup) -> FirstGroup:
    """Validate the group by the manifest rules and return it. Raise :class:`ConfigRefused` for the first error."""
    group = pb.Group(metadata=pb.Metadata(name=first_group.name), spec=pb.GroupSpec(nodes=[pb.GroupNode(name="n1")]))
    address = pb.VirtualIP(metadata=pb.Metadata(name=f"{first_group.name}-ip", group=first_group.name))
    address.spec.address = first_group.address
    if first_group.interface:
        address.spec.interface.name = first_group.interface
    for fault in [*check_object(wrap(group)), *check_object(wrap(address))]:
        raise ConfigRefused(concat(fault.field, ": ", fault.message))
    return first_group


def _warn_if_outside_network(virtual_ip: str, members: Sequence[Member]) -> bool:
    """Return whether a server's first address is outside the virtual IP's network, and print a warning if so.

    Such a server cannot select the interface automatically, and clients may have no route to the address.
    """
    network = ipaddress.ip_interface(virtual_ip).network
    outside = [m.name for m in members if m.runs_groups and ipaddress.ip_address(m.addresses[0]) not in network]
    if outside:
        print_message(
            msg(
                "init_prompt.outside_network",
                "  warning: {names}: no address in {network}; make sure that clients can still reach the virtual IP",
                names=", ".join(outside),
                network=network,
            )
        )
    return bool(outside)


def _print_summary(plan: ClusterPlan, out: Path, first_group: FirstGroup | None) -> None:
    print_message(
        "\n" + msg("init_prompt.summary", "Cluster {cluster}, to be written to {path}:", cluster=plan.cluster, path=out)
    )
    for member in plan.members:
        port = msg("init_prompt.summary_port", t" port {member.api_port}")
        print_message(f"  {member.role.lower():8} {member.name:12} {', '.join(member.addresses)}" + port)
    print_message(
        msg("init_prompt.summary_profile", t"  profile  {plan.profile}")
        + (msg("init_prompt.summary_policy", t", policy {plan.policy}") if plan.policy else "")
    )
    if first_group:
        interface_note = (
            msg("init_prompt.summary_interface", t" on {first_group.interface}") if first_group.interface else ""
        )
        print_message(
            msg(
                "init_prompt.summary_group",
                "  group    {group:12} {address}{interface} ({path})",
                group=first_group.name,
                address=first_group.address,
                interface=interface_note,
                path=out / first_group.filename,
            )
        )


def _prompt_until_valid[Answer](prompt: str, validate: Callable[[str], Answer], default: str | None = None) -> Answer:
    """Prompt until ``validate`` accepts the answer, and return its result."""
    while True:
        try:
            return validate(click.prompt(translate(prompt), default=default).strip())
        except ConfigRefused as error:
            print_message(concat("  ", error))
