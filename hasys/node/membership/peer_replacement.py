"""The steps with which the survivor of a two-node cluster replaces its lost peer. They need root on the survivor.

The survivor's new certificate is the point of no return. An interruption before it changes nothing, and the next
attempt repeats every later step. See docs/development/architecture/recovery.md.
"""

import asyncio
import os
import signal
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from typing import Any

import yaml
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from hasys.config import GATEWAY, Member, NodeConfig
from hasys.config.client_server_list import update_file
from hasys.config.node_yaml_parser import load
from hasys.config.policy_mode import TOKENS
from hasys.config.policy_mode_file import SavedMode
from hasys.config.replacement_request import Replacement
from hasys.guard.client import connect
from hasys.guard.router_link import find_router_network
from hasys.model import key_generation
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, TimedOut
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.creation.init_validation import check_members
from hasys.node.join_server import remove_member_dir
from hasys.node.membership.new_member import NewMember, create_member_dir
from hasys.node.recovery.isolation import require_connection
from hasys.observation.reader import serving_groups
from hasys.store import backup_restore
from hasys.store.cluster_and_node_object_updates import detection_time
from hasys.store.log.file_operations import LogDirectory
from hasys.store.peer_replacement import FIRST_VOTE_FILE, find_groups_at_risk, is_applied
from hasys.store.sites.generations import replay_log
from hasys.store.state_machine import ClusterStateMachine
from hasys.util import group_state_files
from hasys.util.certificate_validity import read_key_generation
from hasys.util.credentials import Credentials
from hasys.util.files import PUBLIC_MODE, lock_directory, read_text, replace_file
from hasys.util.role_lock import RoleLock
from hasys.util.waiting import Attempts, wait_until
from hasys.v1 import api_pb2 as api

RESTART_TIMEOUT_SECONDS = 60.0
"""Time limit for the store to restart, and for the guard to adopt the new key generation."""
_POLL_SECONDS = 0.1
_DETECTION_MARGIN = 1.25
"""The guard sees the peer's last write to an arbiter only in its next round."""


@dataclass(frozen=True, slots=True)
class ReplacementPlan:
    """A replacement that has passed all checks. It may still need the operator's acceptance of data loss."""

    config: NodeConfig
    new: NewMember
    lost: Member
    groups_at_risk: tuple[str, ...]
    """The groups of which the lost node may have had writes that the survivor lacks."""
    has_fencing: bool
    """Whether a Fencing object addresses the lost machine."""


def has_third_voter(config: NodeConfig) -> bool:
    """Return whether a third member votes although this node has a policy. Its log may then be incomplete."""
    if config.mode.stage != TOKENS:
        return False
    with closing(LogDirectory(config.data_dir)) as directory:
        return len(replay_log(directory, config)[2].voters) > 2


def plan_replacement(config: NodeConfig, new: NewMember, on_progress: Callable[[str], None]) -> ReplacementPlan:
    """Check that the peer can be replaced, without changing anything. Raises ``HasysError`` or ``OSError``."""
    if config.replaced_marker.exists():
        raise Refused(key_generation.describe_replaced(config.name))
    _check_addresses(config, new.member)
    if CertificateAuthority.load(new.ca_dir).organization != f"hasys:{config.cluster_id}":
        raise Refused(msg("new_member.foreign_ca", "{path} contains the CA of another cluster", path=new.ca_dir))
    if (new.out / new.member.name / "data").exists():
        raise Refused(
            msg(
                "peer_replacement.directory_in_use",
                "{path} has the data directory of the previous {node}; move it away, or choose another --save-to",
                path=new.out / new.member.name,
                node=new.member.name,
            )
        )
    lost = config.member(new.member.name)
    require_connection(config)
    _wait_for_silence(config, lost, on_progress)
    machine, guard_status = _read_log_after_rewrite(config), _query_guard(config)
    if backup_restore.find_running_member([lost, new.member], config.name) or guard_status.get("peer_active"):
        raise Refused(
            msg(
                "peer_replacement.peer_answers",
                "{node} still responds, so nothing was changed; power it off, wait a few seconds, and run the command "
                "again",
                node=lost.name,
            )
        )
    serving_since = group_state_files.read(config.run_dir, group_state_files.GroupState.SERVING)
    serving = serving_groups(guard_status, serving_since, lambda farm: True)
    at_risk = tuple(sorted(find_groups_at_risk(machine, config.name, lost.name, serving)))
    has_fencing = any(obj.fencing.metadata.name == lost.name for obj in machine.list("Fencing"))
    return ReplacementPlan(config, new, lost, at_risk, has_fencing)


def _wait_for_silence(config: NodeConfig, lost: Member, on_progress: Callable[[str], None]) -> None:
    """Give the guard the time to count a peer as off. The status advises the replacement once its store is gone."""

    def is_silent() -> bool:
        return not _query_guard(config).get("peer_active")

    if not is_silent() and not backup_restore.find_running_member([lost], config.name):
        on_progress(msg("peer_replacement.awaiting_silence", "checking that {node} stays silent ...", node=lost.name))
        detection = detection_time(config, _read_log_after_rewrite(config))
        wait_until(is_silent, detection * _DETECTION_MARGIN, _POLL_SECONDS)


def _check_addresses(config: NodeConfig, peer: Member) -> None:
    if len(peer.addresses) != len(config.me.addresses):
        raise Refused(
            msg(
                "peer_replacement.address_count",
                "{node} has the addresses {addresses}; specify one address of {peer} in each of those networks, in the "
                "same order",
                node=config.name,
                addresses=",".join(config.me.addresses),
                peer=peer.name,
            )
        )
    check_members((config.me, peer))
    if config.policy == GATEWAY:
        find_router_network(config.router, config.me, peer)


def execute_replacement(plan: ReplacementPlan) -> None:
    """Revoke the lost node's keys, prepare the log, and write the new machine's directory.

    Raises ``HasysError`` or ``OSError``.
    """
    config, new = plan.config, plan.new
    with lock_directory(config.path.parent.parent):
        remove_member_dir(new.out, new.member.name)  # No token may deliver keys that are about to be revoked.
    request = Replacement(new.member, read_key_generation(config.certificate) + 1, plan.groups_at_risk)
    request.write(config)
    with lock_directory(config.certificate.parent):  # A renewal must not change the key meanwhile.
        _reissue_certificate(config, CertificateAuthority.load(new.ca_dir).for_generation(request.generation))
        CaDirectory(new.ca_dir).refresh_retired_identities(Credentials(config.ca, config.certificate, config.key))
    _write_peer_addresses(config, plan.lost, new.member)
    _restart_store(config)
    _wait(lambda: _is_log_prepared(config, request), config, "store")
    _wait(lambda: _query_guard(config).get("key_generation") == request.generation, config, "guard")
    _write_member_directory(load(config.path), new)


def _reissue_certificate(config: NodeConfig, authority: CertificateAuthority) -> None:
    """Replace the survivor's certificate. It keeps its key, so that a single rename makes the change."""
    key = serialization.load_pem_private_key(config.key.read_bytes(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey), "hasys creates no other keys"
    issued = authority.issue_node_certificate(config.name, config.me.addresses, key)
    replace_file(config.certificate, issued.certificate_pem, PUBLIC_MODE)


def _write_peer_addresses(config: NodeConfig, lost: Member, peer: Member) -> None:
    """Put the new machine's addresses into the survivor's client.yaml and node.yaml."""
    if peer == lost:
        return
    client_settings = config.path.parent.parent / "client" / "client.yaml"
    update_file(client_settings, config.cluster, lost.api_endpoints, peer.api_endpoints)
    if (saved := SavedMode.read(config.mode_file)) is not None and saved.peer:  # It overrides node.yaml.
        replace(saved, peer=SavedMode.describe_peer(peer)).write(config.mode_file)
        return
    mode = config.path.stat().st_mode & 0o777
    replace_file(config.path.resolve(), edit_member(read_text(config.path), peer).encode(), mode)


def edit_member(text: str, member: Member) -> str:
    """Return the text of node.yaml with new addresses and ports for a member. Comments elsewhere stay as they are."""
    root = yaml.compose(text, yaml.SafeLoader)
    assert root is not None, "the file has been parsed before"
    members = next(value for key, value in root.value if key.value == "members")
    entry = next(
        entry
        for entry in members.value
        if any((key.value, value.value) == ("name", member.name) for key, value in entry.value)
    )
    last = entry
    while isinstance(last, yaml.CollectionNode) and not last.flow_style:  # A block ends only at the next token.
        last = last.value[-1][1] if isinstance(last, yaml.MappingNode) else last.value[-1]
    settings = {
        "name": member.name,
        "role": member.role,
        "addresses": list(member.addresses),
        "apiPort": member.api_port,
        "raftPort": member.raft_port,
        "leasePort": member.lease_port,
    }
    rendered = yaml.safe_dump(settings, sort_keys=False, default_flow_style=True, width=float("inf")).strip()
    return f"{text[: entry.start_mark.index]}{rendered}{text[last.end_mark.index :]}"


def _restart_store(config: NodeConfig) -> None:
    if (holder := RoleLock(config.run_dir, "store").holder()) is not None:
        with suppress(ProcessLookupError):
            os.kill(holder.pid, signal.SIGTERM)  # Its supervisor restarts it.


def _write_member_directory(config: NodeConfig, new: NewMember) -> None:
    """Write the directory that ``hasys join`` fetches. A token is issued only after the directory is complete."""
    views = [
        api.MemberView(
            name=m.name, role=m.role, addresses=m.addresses, api_port=m.api_port, raft_port=m.raft_port,
            lease_port=m.lease_port,
        )
        for m in config.members
    ]  # fmt: skip
    membership = api.ListMembersResponse(cluster_id=config.cluster_id, members=views)
    new = replace(new, secret_file=config.lease_secret)
    directory = create_member_dir(new, membership, config.path.parent.parent, config.cluster, config)
    replace_file(directory / FIRST_VOTE_FILE, b"", PUBLIC_MODE)


def _read_log(config: NodeConfig) -> ClusterStateMachine:
    """Return the state in the survivor's log. Raise :class:`Refused` unless that log is known to be complete."""
    directory = LogDirectory(config.data_dir)
    try:
        machine, journal, _ = replay_log(directory, config)
    finally:
        directory.close()
    if machine.cluster() is None or not journal.voting:
        raise Refused(
            msg(
                "peer_replacement.no_state",
                "{node} does not have the complete cluster state; restore a backup, as 'hasys help --manual backup' "
                "describes",
                node=config.name,
            )
        )
    return machine


def _read_log_after_rewrite(config: NodeConfig) -> ClusterStateMachine:
    """Call :func:`_read_log`, and allow for a starting store that rewrites its log for an interrupted replacement."""
    for _ in Attempts(RESTART_TIMEOUT_SECONDS, _POLL_SECONDS):
        if Replacement.read(config) is None:
            break
        with suppress(Refused):
            return _read_log(config)
    return _read_log(config)


def _is_log_prepared(config: NodeConfig, request: Replacement) -> bool:
    try:
        return is_applied(_read_log(config), request)
    except Refused:  # The store is replacing the files.
        return False


def _query_guard(config: NodeConfig) -> Mapping[str, Any]:
    async def query() -> Mapping[str, Any]:
        async with connect(config.guard_socket) as guard:
            return await guard.status()

    return asyncio.run(query())


def _wait(is_done: Callable[[], bool], config: NodeConfig, role: str) -> None:
    if not wait_until(is_done, RESTART_TIMEOUT_SECONDS, _POLL_SECONDS):
        raise TimedOut(
            msg(
                "peer_replacement.process_not_ready",
                "the {role} of {node} has not adopted the change; see 'hasys node logs {node}', then run the command "
                "again",
                role=role,
                node=config.name,
            )
        )


def is_in_progress(config: NodeConfig, peer: Member) -> bool:
    """Return whether an unfinished replacement has invited this machine."""
    request = Replacement.read(config)
    return request is not None and request.peer == peer
