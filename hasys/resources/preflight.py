"""Check in advance whether this machine could run a group that is currently elsewhere.

Only certain failures are reported. Anything that an earlier step might provide is ignored: a program on a group's disk,
or whatever a preceding command or service creates. Interfaces are covered by :mod:`hasys.monitors.network_monitor`, and
data replicas by the store's replica record.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.api.schema.addresses import applies_to_node, interface_on
from hasys.api.schema.kinds import Resource
from hasys.directories.fuse import mount
from hasys.resources import spec_defaults
from hasys.resources.application.process import DEFAULT_PATH, LOOKUP_TIMEOUT_SECONDS, CommandSpec, validate_command
from hasys.resources.dns_name import driver as dns_name
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.load_balancer.ipvs import KernelIpvs
from hasys.resources.systemd_unit.driver import preflight_error
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.resources.volume.mounts import MountManager
from hasys.v1 import objects_pb2 as pb

_PROVIDER_KINDS = (pb.CommandStep, pb.SystemdUnit, pb.Application, pb.Database)
"""The kinds of resource that may create a file or a device for later resources."""


@dataclass(frozen=True, slots=True)
class Preflight:
    """The preflight checks of one node. ``conflict`` returns why an address cannot be a virtual IP here, or ""."""

    node: str
    mounts: MountManager
    systemctl: Systemctl
    conflict: Callable[[pb.VirtualIP], str]

    async def check_group(self, resources: Mapping[str, Resource], mount_points: Collection[str]) -> str:
        """Return what the group's required resources lack on this node and how to fix it, or "".

        ``mount_points`` are the places where groups mount their disks while they run here.
        """
        problems = []
        for name, resource in sorted(resources.items()):
            if resource.spec.on_start_failure != pb.Continue and not resource.metadata.HasField("deleting"):
                problem = await self._check_resource(
                    resource, mount_points, independent=not _has_provider(resource, resources)
                )
                problems += [f"{name}: {problem}"] if problem else []
        return "; ".join(problems)

    async def _check_resource(self, resource: Resource, mount_points: Collection[str], *, independent: bool) -> str:
        """Return what one resource lacks, or "". ``independent`` means that no earlier step can provide anything."""
        match resource:
            case pb.SystemdUnit():
                try:
                    return await preflight_error(resource.spec.unit, self.systemctl)
                except TemporaryError:
                    return ""
            case pb.SharedDisk() if independent and not self.mounts.disk(resource.spec.device).number:
                return f"{resource.spec.device} is no block device on this node: connect it or correct spec.device"
            case pb.ReplicatedDirectory():
                return _check_fuse()
            case pb.LoadBalancer():
                return await KernelIpvs().preflight_error()
            case pb.DnsName():
                return await dns_name.preflight_error(resource.spec)
            case pb.VirtualIP() if applies_to_node(resource.spec, self.node):
                interface = interface_on(resource.spec, self.node)
                return self.conflict(resource) if interface else spec_defaults.no_interface_message(self.node)
            case pb.Application() | pb.Database() | pb.CommandStep():
                return await _check_program(_start_command(resource), mount_points, independent=independent)
        return ""


def _check_fuse() -> str:
    try:
        os.close(mount.open_device())
    except OSError as e:
        return str(e.strerror)
    return ""


def _has_provider(resource: Resource, resources: Mapping[str, Resource]) -> bool:
    """Return whether an earlier step may create something that the resource needs."""
    seen, pending = set[str](), list(resource.spec.after)
    while pending:
        if (name := pending.pop()) not in seen and name in resources:
            seen.add(name)
            pending += resources[name].spec.after
    return any(isinstance(resources[name], _PROVIDER_KINDS) for name in seen)


def _start_command(resource: pb.Application | pb.Database | pb.CommandStep) -> CommandSpec:
    """Return the command that starts the resource."""
    source: pb.Run | pb.Script
    if isinstance(resource, pb.Database):
        spec = resource.spec
        source = pb.Script(command=spec.start, user=spec.user, working_directory=spec.working_directory, env=spec.env)
    elif isinstance(resource, pb.Application) and not resource.spec.HasField("run"):
        source = resource.spec.start
    else:
        source = resource.spec.run
    directory, user = spec_defaults.text(source, "working_directory"), spec_defaults.text(source, "user")
    return CommandSpec(tuple(source.command), user, directory, dict(source.env))


async def _check_program(command: CommandSpec, mount_points: Collection[str], *, independent: bool) -> str:
    """Return why the command is certain not to start, or ""."""
    try:
        await validate_command(command)
    except TemporaryError:
        return ""
    except PermanentError as e:
        with anyio.move_on_after(LOOKUP_TIMEOUT_SECONDS):
            conclusive = independent or ("/" not in command.argv[0] and command.directory == "/")
            if conclusive and not await to_thread.run_sync(
                _may_be_on_group_disk, command, mount_points, abandon_on_cancel=True
            ):
                return str(e)
    return ""


def _may_be_on_group_disk(command: CommandSpec, mount_points: Collection[str]) -> bool:
    """Return whether the command may be on a group's disk, following symbolic links. This call may block."""
    directories = (
        [command.directory] if "/" in command.argv[0] else command.environment.get("PATH", DEFAULT_PATH).split(":")
    )
    candidates = [command.directory, *(os.path.join(directory, command.argv[0]) for directory in directories)]
    return any(Path(os.path.realpath(path)).is_relative_to(point) for path in candidates for point in mount_points)
