"""The steps of ``hasys cluster restore`` on one machine: put back its keys, replace its log, and restart its member.

One member restores the backup and leads alone. Every other member then gives up its own log and copies the restored
one. Each step can be repeated after an interruption.
"""

import asyncio
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.api.client import Client, from_node_config
from hasys.api.client.context import targets_of
from hasys.api.schema.errors import NotAMember
from hasys.config import DNS_LABEL, Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.node import paths as node_paths
from hasys.node.creation.cluster_directory import start_command_without_systemd
from hasys.node.installation import systemd_unit_installer
from hasys.node.membership.machine_verification import filter_local_addresses, load_local_members
from hasys.node.membership.new_member import NewMember, create_member_dir
from hasys.node.recovery.backup_keys import CA_DIR, CLIENT_DIR, install_missing_directories, unpack_keys
from hasys.node.shared_witness import installation
from hasys.store import backup_restore, log_replacement
from hasys.store.backup_restore import Backup
from hasys.util import grpc_event_loop, systemd
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.workflows.progress import ProgressCallback

VOTE_TIMEOUT_SECONDS = 60.0
"""The time that a started member may take to lead, or to copy the restored log."""
_QUERY_TIMEOUT_SECONDS = 5.0
_POLL_SECONDS = 0.3
_VOTING_STATES = ("Leader", "Follower")


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """A restore on this machine that has passed all checks."""

    backup: Backup
    unpacked_dir: Path
    """A temporary directory with the keys and settings from the backup."""
    cluster_dir: Path
    member_dir: Path
    """The directory of this machine's member, which may not exist yet."""
    others: tuple[str, ...]
    """The other members that the backup lists."""
    lost_groups: tuple[str, ...]
    """The groups that this member knows and the backup does not."""
    lost_members: tuple[str, ...]
    """The members that this member knows and the backup does not."""
    managers: tuple[pb.Manager, ...] = ()
    """The web managers that stay enrolled. Those in the backup never do, because one may have been revoked since."""


@contextmanager
def plan_restore(backup: Backup, cluster_dir: Path | None, node: str) -> Iterator[RestorePlan]:
    """Check that the backup can be restored on this machine, and yield the plan. Nothing is changed.

    ``node`` selects the member if this machine has several. Raises ``Refused`` or ``OSError``.
    """
    state = backup_restore.parse_state(backup)
    cluster_dir = cluster_dir or default_cluster_dir(backup)
    with tempfile.TemporaryDirectory(prefix="hasys-restore-") as temporary:
        unpacked = Path(temporary)
        unpack_keys(backup.header.files, unpacked)
        config = _find_member(cluster_dir, node) or _find_member(unpacked, node)
        config = config or _recreate_member(backup, state, unpacked, node)
        restored = backup_restore.prepare_restored_state(backup, config)
        local = log_replacement.read_local_log(config)
        members = (*backup_restore.store_members(restored, config), *local.members)
        backup_restore.check_all_stopped(dict.fromkeys(members), config)
        nodes = [obj.node.metadata.name for obj in state.objects if obj.HasField("node")]
        groups = {obj.group.metadata.name for obj in state.objects if obj.HasField("group")}
        yield RestorePlan(
            backup,
            unpacked,
            cluster_dir,
            cluster_dir / config.path.parent.name,
            others=tuple(name for name in nodes if name != config.name),
            lost_groups=tuple(name for name in local.groups if name not in groups),
            lost_members=tuple(m.name for m in local.members if m.name not in (*nodes, config.name)),
        )


def default_cluster_dir(backup: Backup) -> Path:
    """Return the directory that ``hasys init`` and ``hasys join`` use for the cluster of a backup."""
    if not DNS_LABEL.match(backup.header.cluster):
        raise Refused(msg("backup_file.header_unreadable", "cannot read the header of the backup"))
    return node_paths.CLUSTERS_DIR / backup.header.cluster


def _find_member(cluster_dir: Path, node: str) -> NodeConfig | None:
    members = [m for m in load_local_members(cluster_dir.glob("*/node.yaml")) if node in ("", m.name)]
    _check_unambiguous([member.name for member in members])
    return members[0] if members else None


def _check_unambiguous(names: Sequence[str]) -> None:
    if len(names) > 1:
        raise Refused(
            msg(
                "restore.several_members",
                "this machine has the addresses of several members ({names}); choose one with --node",
                names=", ".join(names),
            )
        )


def _recreate_member(backup: Backup, state: store_pb2.Snapshot, unpacked: Path, node: str) -> NodeConfig:
    """Issue new keys with the backup's CA for the member whose address this machine has."""
    members = [member_from_proto(o.node.metadata.name, o.node.spec) for o in state.objects if o.HasField("node")]
    local = [m for m in members if node in ("", m.name) and filter_local_addresses(m.addresses)]
    _check_unambiguous([member.name for member in local])
    if not local:
        raise Refused(
            msg(
                "restore.not_a_member",
                "this machine has the address of no member in the backup ({names}); run the command on a member, or "
                "give this machine one of these addresses",
                names=", ".join(f"{m.name}: {m.addresses[0]}" for m in members if node in ("", m.name)) or node,
            )
        )
    if not (unpacked / CA_DIR).is_dir():
        raise Refused(
            msg(
                "restore.keys_missing",
                "neither this machine nor the backup has the keys of {node}; run the command on a member that still "
                "has its keys, or first put your copy of {path} back",
                node=local[0].name,
                path=default_cluster_dir(backup),
            )
        )
    views = [
        api.MemberView(
            name=m.name, role=m.role, addresses=m.addresses, api_port=m.api_port, raft_port=m.raft_port,
            lease_port=m.lease_port, site=m.site, copies=m.copies,
        )
        for m in members
    ]  # fmt: skip
    membership = api.ListMembersResponse(cluster_id=backup.header.cluster_id, members=views)
    new = NewMember(local[0], unpacked / CA_DIR, unpacked, unpacked / CA_DIR / "lease.secret", uses_token=False)
    template = next(map(load, sorted(unpacked.glob("*/node.yaml"))), None)
    return load(create_member_dir(new, membership, unpacked, backup.header.cluster, template))


def execute_restore(plan: RestorePlan, on_progress: ProgressCallback, on_warning: ProgressCallback) -> NodeConfig:
    """Carry out the plan, start the member, and return its configuration. Raises ``HasysError`` or ``OSError``."""
    is_intact_witness = (plan.member_dir / "node.yaml").exists() and not load(plan.member_dir).me.runs_groups
    names = () if is_intact_witness else (CA_DIR, CLIENT_DIR, plan.member_dir.name)  # A witness does not hold the CA.
    for directory in install_missing_directories(plan.unpacked_dir, plan.cluster_dir, names):
        on_progress(msg("restore.directory_restored", "restored {path}", path=directory))
    config = load(plan.member_dir)
    _stop_member(config)
    if config.etcd is None:
        log_replacement.replace_log(config, plan.backup, plan.managers)
    else:
        from hasys.store.etcd import state_import

        state_import.restore(config, plan.backup)
    on_progress(
        msg(
            "cli_restore.restored",
            "{destination}: restored cluster {cluster} at version {version}",
            destination=f"etcd, {config.etcd.space}" if config.etcd is not None else config.data_dir,
            cluster=plan.backup.header.cluster,
            version=plan.backup.header.resource_version,
        )
    )
    _start_member(config, on_progress, on_warning)
    return config


def restore_ca(backup: Backup, cluster_dir: Path | None) -> Path:
    """Put the CA of a backup on this machine and return its directory. Raises ``Refused`` or ``OSError``."""
    cluster_dir = cluster_dir or default_cluster_dir(backup)
    for config in load_local_members(cluster_dir.glob("*/node.yaml")):
        backup_restore.check_same_cluster(backup, config)
    with tempfile.TemporaryDirectory(prefix="hasys-restore-") as temporary:
        unpack_keys(backup.header.files, Path(temporary))
        if not Path(temporary, CA_DIR).is_dir():
            raise Refused(msg("restore.no_ca", "this backup does not contain the CA"))
        if not install_missing_directories(Path(temporary), cluster_dir, [CA_DIR]):
            raise Refused(
                msg("restore.ca_exists", "{path} already exists and is not overwritten", path=cluster_dir / CA_DIR)
            )
    return cluster_dir / CA_DIR


def rejoin(config: NodeConfig, on_progress: ProgressCallback, on_warning: ProgressCallback) -> None:
    """Make this member part of the cluster that another member has restored. Raises ``HasysError`` or ``OSError``.

    A voter gives up its log only if a leader lists it as a member that does not vote yet, as it does after a restore.
    """
    if config.etcd is None and config.me.has_store:
        members = grpc_event_loop.run(_fetch_restored_members(config))
        if next(view.state for view in members if view.name == config.name) in _VOTING_STATES:
            on_progress(
                msg("restore.already_rejoined", "{node} already votes in the cluster; nothing to do", node=config.name)
            )
            return
        _stop_member(config)
        stores = [member for view in members if (member := member_from_proto(view.name, view)).has_store]
        log_replacement.give_up_log(config, stores)
    else:
        _stop_member(config)
    _start_member(config, on_progress, on_warning)


async def _fetch_restored_members(config: NodeConfig) -> Sequence[api.MemberView]:
    """Return the members according to the restored cluster. Raise ``Refused`` unless this member belongs to it."""
    local = await asyncio.to_thread(log_replacement.read_local_log, config)
    peers = [m for m in dict.fromkeys((*local.members, *config.members)) if m.is_voter and m.name != config.name]
    results = await asyncio.gather(*(_query_members(config, m) for m in peers))
    answers = [result for result in results if result is not None]
    if not answers:
        raise Refused(
            msg(
                "restore.no_restored_member",
                "no restored cluster responds on {names}; first run 'hasys cluster restore FILE' on one member",
                names=", ".join(dict.fromkeys(member.name for member in peers)),
            )
        )
    by_state = {view.state: answer for answer in answers for view in answer if view.name == config.name}
    if not by_state:
        raise Refused(
            msg(
                "restore.member_not_in_backup",
                "{node} is not a member of the restored cluster; run 'hasys node add {node} --address {address}' on "
                "the restored server, and then repeat this command",
                node=config.name,
                address=",".join(config.me.addresses),
            )
        )
    for state in ("Joining", *_VOTING_STATES) if config.me.is_voter else by_state:
        if state in by_state:
            return by_state[state]
    raise Refused(
        msg(
            "restore.not_restored",
            "the cluster has not been restored and still counts {node} as a voter; start it with "
            "'systemctl start hasys-{instance}'",
            node=config.name,
            instance=config.instance,
        )
    )


async def _query_members(config: NodeConfig, server: Member) -> Sequence[api.MemberView] | None:
    """Return the members according to the leader that ``server`` follows, or None if it has no leader.

    The result is empty if the server does not know this member.
    """
    context = replace(from_node_config(config), servers=targets_of([server]), patience=_QUERY_TIMEOUT_SECONDS)
    try:
        async with Client(context) as client, asyncio.timeout(_QUERY_TIMEOUT_SECONDS):
            return (await client.members()).members
    except NotAMember:
        return ()
    except HasysError, TimeoutError:
        return None


def _stop_member(config: NodeConfig) -> None:
    systemd_unit_installer.stop_service(config)
    if any(RoleLock(config.run_dir, role).is_held() for role in ("store", "guard", "agent")):
        raise Refused(
            msg("restore.running_without_systemd", "{node} was not started by systemd; stop it first", node=config.name)
        )


def _start_member(config: NodeConfig, on_progress: ProgressCallback, on_warning: ProgressCallback) -> None:
    """Start the member, with new units if it has none, and wait until it votes."""
    is_installed = systemd_unit_installer.is_service_installed(config)
    if not systemd.is_running() or not (is_installed or config.path.is_relative_to(node_paths.CLUSTERS_DIR)):
        command = start_command_without_systemd(config.me, config.path.parent.parent)
        on_progress(msg("restore.start_manually", "start {node} with: {command}", node=config.name, command=command))
        return
    if is_installed:
        systemd.enable_and_start(systemd_unit_installer.node_unit_name(config))
    elif installation.should_share(config, unit_dir := systemd_unit_installer.UNIT_DIR):
        installation.share(config, unit_dir, start=True, on_progress=on_progress, on_warning=on_warning)
    else:
        systemd_unit_installer.install_service(config.path, start=True, on_progress=on_progress, on_warning=on_warning)
    if config.me.is_voter and config.etcd is None:
        grpc_event_loop.run(_wait_until_voting(config))
    on_progress(msg("restore.member_running", "{node} is running in the restored cluster", node=config.name))


async def _wait_until_voting(config: NodeConfig) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(VOTE_TIMEOUT_SECONDS):
            while True:
                views = await _query_members(config, config.me) or ()
                if any(view.name == config.name and view.state in _VOTING_STATES for view in views):
                    return
                await asyncio.sleep(_POLL_SECONDS)
    raise TimedOut(
        msg(
            "restore.not_voting",
            "{node} has started but does not vote after {seconds:g} s; see: journalctl -u 'hasys-{instance}*'",
            node=config.name,
            seconds=VOTE_TIMEOUT_SECONDS,
            instance=config.instance,
        )
    )
