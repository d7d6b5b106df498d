"""Issue join tokens for prepared member directories, and start the join server that accepts them."""

import errno
import os
import shutil
import socket
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from hasys.api.join import token as join_token
from hasys.api.join.token import JoinToken
from hasys.config import NodeConfig, endpoint
from hasys.config.node_yaml_parser import load
from hasys.linux import syscalls
from hasys.model.certificate_names import server_admin_name
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.creation.cluster_directory import write_client_dir
from hasys.node.creation.init_validation import api_endpoints
from hasys.node.membership import invitations
from hasys.node.membership.machine_verification import filter_local_addresses, load_local_members
from hasys.util.certificate_validity import read_key_generation
from hasys.util.files import lock_directory


def invite_members(
    cluster_dir: Path, names: Sequence[str], port: int | None = None, ca_dir: Path | None = None
) -> list[tuple[str, JoinToken]]:
    """Return a new join token for each named member, and ensure that a join server is running.

    ``ca_dir`` defaults to the CA in ``cluster_dir``. Raises ``HasysError`` or ``OSError``.
    """
    local_config = load_local_member(cluster_dir)
    for name in names:
        _prepare_member_dir(cluster_dir, name, ca_dir or cluster_dir / "ca")
    with lock_directory(cluster_dir), ExitStack() as stack:
        invitation_list = invitations.read(cluster_dir)
        lock_fd = invitations.acquire_server_lock(cluster_dir)
        if lock_fd is None:
            if port not in (None, invitation_list.port):
                raise Refused(
                    msg(
                        "join_server.already_listening",
                        t"the join server is already listening on port {invitation_list.port}; omit --join-port",
                    )
                )
        else:
            stack.callback(os.close, lock_fd)
            invitation_list = replace(invitation_list, port=port or invitation_list.port)
            listeners = [
                stack.enter_context(listener) for listener in _open_listeners(local_config, invitation_list.port)
            ]
        address = filter_local_addresses(local_config.me.addresses)[0]
        tokens = [(name, join_token.create_token(address, invitation_list.port)) for name in names]
        for name, token in tokens:
            invitation_list = invitation_list.with_invitation(name, token.secret)
        invitations.write(cluster_dir, invitation_list)
        if lock_fd is not None:
            _spawn_join_server(cluster_dir, lock_fd, listeners)
    return tokens


def load_local_member(cluster_dir: Path) -> NodeConfig:
    """Return the configuration of the member in ``cluster_dir`` that runs on this machine, or raise
    :class:`Refused`.
    """
    for config in load_local_members(cluster_dir.glob("*/node.yaml")):
        return config
    raise Refused(
        msg(
            "join_server.not_a_member",
            "this machine is not a member of the cluster in {path}; copy the member directories manually, or "
            "run this command on a member",
            path=cluster_dir,
        )
    )


def _prepare_member_dir(cluster_dir: Path, name: str, ca_dir: Path) -> None:
    """Check that a member's directory exists, and add an administrator's certificate if the member needs one.

    A server that keeps the log and runs groups gets its own certificate for its administrators. The other members use
    their node certificate, which allows only reading.
    """
    if name.endswith(invitations.MANAGER_SUFFIX):
        return
    if not (cluster_dir / name / "node.yaml").is_file():
        raise Refused(
            msg(
                "join_server.member_directory_missing",
                "{path}: no member directory for {name!r}; specify the name of a member",
                path=cluster_dir / name,
                name=name,
            )
        )
    config = load(cluster_dir / name)
    if (ca_dir / "ca.key").exists():
        CaDirectory(ca_dir).refresh_undelivered(cluster_dir / name)
    client_dir = cluster_dir / name / "client"
    if client_dir.exists() or not config.me.is_administration_server or not (ca_dir / "ca.key").exists():
        return
    staging_dir = cluster_dir / name / ".client"
    shutil.rmtree(staging_dir, ignore_errors=True)
    authority = CertificateAuthority.load(ca_dir).for_generation(read_key_generation(config.certificate))
    admin = authority.issue_admin_certificate(server_admin_name(name))
    write_client_dir(staging_dir, authority, admin, config.cluster, api_endpoints(config.members))
    staging_dir.rename(client_dir)


def _open_listeners(config: NodeConfig, port: int) -> list[socket.socket]:
    """Return a listening socket for each address of this member that is present on the machine."""
    listeners = []
    for address in filter_local_addresses(config.me.addresses):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        try:
            listeners.append(socket.create_server((address, port), family=family, backlog=64))
        except OSError as e:
            for listener in listeners:
                listener.close()
            in_use = e.errno == errno.EADDRINUSE
            advice = (
                msg("join_server.choose_port", "choose another port with 'hasys node invite NAME --join-port PORT'")
                if in_use
                else msg("join_server.check_address", "check that this machine has that address")
            )
            raise ConfigRefused(concat(endpoint(address, port), ": ", e.strerror, ": ", advice)) from None
    return listeners


def _spawn_join_server(cluster_dir: Path, lock_fd: int, listeners: Sequence[socket.socket]) -> int:
    """Start the join server as a process that outlives this one, and return its pid."""
    inherited_fds = [lock_fd, *(listener.fileno() for listener in listeners)]
    for fd in inherited_fds:
        os.set_inheritable(fd, True)
    command = [
        sys.executable,
        "-P",
        "-m",
        "hasys.node.join_server",
        str(cluster_dir.resolve()),
        *map(str, inherited_fds),
    ]
    log_path = str(cluster_dir.resolve() / invitations.LOG_FILE)
    file_actions = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, log_path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600),
        (os.POSIX_SPAWN_DUP2, 1, 2),
    ]
    return syscalls.spawn(sys.executable, command, os.environ, file_actions=file_actions)
