"""Find a way in which frozen programs could affect other machines in spite of :mod:`hasys.linux.cgroup_firewall`."""

import os
import re
import socket
from collections.abc import Collection, Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.linux import cgroup
from hasys.linux.cgroup_firewall import NETLINK_SOCK_DIAG, list_sockets, read_cgroup_ids
from hasys.linux.netlink import Netlink
from hasys.model import mount_table
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

_SHARED_FILE_SYSTEMS = (
    *mount_table.NETWORK_FILE_SYSTEMS,
    "gfs2",
    "ocfs2",
    "gpfs",
    "virtiofs",
    "9p",
    "fuse.sshfs",
    "fuse.s3fs",
)
_LOCAL_DEVICE = re.compile(
    r"/dev/(null|zero|full|u?random|fuse|kmsg|console|ptmx|tty\d*|(pts|shm|mqueue|hugepages)/.*)( \(deleted\))?"
)
_COVERED_SOCKET = re.compile(rb"(UNIX.*|NETLINK|ALG|(TCP|UDP|MPTCP|PING)(v6)?)\0")
_GONE = (FileNotFoundError, ProcessLookupError)


def find_bypass(cgroups: Collection[str], unused_mounts: Collection[str] = ()) -> str:
    """Describe a bypass that the processes in these cgroups have, or return "". May raise ``OSError``.

    The kernel sends the requests of a network file system on its own socket, and a program may open any file there.
    The mount points in ``unused_mounts`` do not count.
    """
    foreign_sockets = set(_list_foreign_sockets(cgroups))
    namespaces = set[Path]()
    for process in (Path(f"/proc/{pid}") for path in cgroups for pid in cgroup.processes(path)):
        with suppress(*_GONE):
            if (namespace := (process / "ns/mnt").readlink()) not in namespaces:
                for mount in mount_table.parse_mountinfo(os.fsdecode((process / "mountinfo").read_bytes())):
                    if mount.writable and mount.type in _SHARED_FILE_SYSTEMS and mount.point not in unused_mounts:
                        return msg("frozen_stop.shared_mount", "they could write to {path}", path=mount.point)
                namespaces.add(namespace)
            for descriptor in (process / "fd").iterdir():
                if target := _describe_bypassing_file(descriptor, foreign_sockets):
                    return msg(
                        "frozen_stop.unfiltered_file",
                        "process {pid} uses {path}, which hasys cannot block",
                        pid=process.name,
                        path=target,
                    )
    return ""


def list_own_locations(config: NodeConfig, groups: Iterable[pb.Group]) -> Collection[str]:
    """Return the paths that belong to hasys. No program writes to a share that is mounted at one of them."""
    repositories = (group.spec.backup.repository for group in groups)
    return {path.rstrip("/") for path in (*repositories, config.arbiter.path if config.arbiter else "")}


def _describe_bypassing_file(descriptor: Path, foreign_sockets: Collection[str]) -> str:
    """Return the name of a device, such as the tap of a virtual machine, or of a socket that is not filtered."""
    with suppress(*_GONE):
        target = os.readlink(descriptor)
        if target.startswith("/dev/") and not _LOCAL_DEVICE.fullmatch(target):
            return target
        if target.startswith("socket:"):
            protocol = os.getxattr(descriptor, "system.sockprotoname")
            return target if target in foreign_sockets or not _COVERED_SOCKET.fullmatch(protocol) else ""
    return ""


def _list_foreign_sockets(cgroups: Collection[str]) -> Iterator[str]:
    """Yield the sockets that were created in other cgroups, as by socket activation or before an adoption."""
    own = read_cgroup_ids(cgroups)
    with closing(Netlink(NETLINK_SOCK_DIAG)) as kernel:
        for protocol in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
            yield from (
                f"socket:[{inode}]" for _, _, inode, owner in list_sockets(kernel, protocol) if owner not in own
            )
