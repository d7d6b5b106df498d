"""The containers of Compose projects, as Docker describes them."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from hasys.model.compose import slice_of
from hasys.model.protected_paths import is_within
from hasys.model.service_protection import Listener
from hasys.util import docker

LABEL_PREFIX = "com.docker.compose."
_MACHINE_PATHS = (
    "/dev", "/proc", "/run", "/sys", "/tmp", "/var/run", "/etc/localtime", "/etc/timezone", "/etc/hosts",  # noqa: S108
    "/etc/hostname", "/etc/machine-id", "/etc/resolv.conf", "/etc/passwd", "/etc/group", "/usr/share/zoneinfo",
    "/usr/lib/modules", "/var/lib/docker/containers",
)  # fmt: skip
"""A container that mounts one of these wants that of the machine on which it runs."""
_OBSERVED_TREES = ("/etc", "/home", "/media", "/mnt", "/opt", "/srv", "/var/lib/docker", "/var/lib/docker/volumes")
"""Monitoring and backup containers mount these read-only."""


@dataclass(frozen=True, slots=True)
class Container:
    """The output of ``docker container inspect``."""

    details: Mapping[str, Any]

    def label(self, name: str) -> str:
        return str(self.details["Config"]["Labels"].get(LABEL_PREFIX + name, ""))

    @property
    def id(self) -> str:
        return str(self.details["Id"])

    @property
    def service(self) -> str:
        return self.label("service")

    @property
    def status(self) -> str:
        return str(self.details["State"]["Status"])

    @property
    def is_running(self) -> bool:
        return bool(self.details["State"]["Running"])

    @property
    def pid(self) -> int:
        return int(self.details["State"]["Pid"])

    @property
    def has_restart_policy(self) -> bool:
        return self.details["HostConfig"]["RestartPolicy"]["Name"] not in ("", "no")

    @property
    def is_confined(self) -> bool:
        """Whether the container runs in its project's slice, where a fence kills it."""
        return bool(self.details["HostConfig"]["CgroupParent"] == slice_of(self.label("project")))

    @property
    def mounts(self) -> Sequence[Mapping[str, Any]]:
        return self.details["Mounts"] or ()

    @property
    def anonymous_volumes(self) -> dict[str, str]:
        """The name of the anonymous volume at each path."""
        return {m["Destination"]: m["Name"] for m in self.mounts if re.fullmatch("[0-9a-f]{64}", m.get("Name", ""))}

    @property
    def published_ports(self) -> Iterator[Listener]:
        for port, bindings in (self.details["NetworkSettings"]["Ports"] or {}).items():
            for binding in bindings or ():
                yield Listener(port.partition("/")[2], int(binding["HostPort"]), binding["HostIp"])


def list_containers(project: str = "") -> list[Container]:
    """Return the containers of one project or of all, oldest first, without those of ``docker compose run``."""
    label = f"label={LABEL_PREFIX}project" + (f"={project}" if project else "")
    ids = docker.run("ps", "--all", "--quiet", "--filter", label, "--filter", f"label={LABEL_PREFIX}oneoff=False")
    return [Container(details) for details in docker.inspect("container", ids.stdout.split()[::-1])]


def list_volumes(containers: Iterable[Container]) -> dict[str, dict[str, Any]]:
    names = {mount["Name"] for container in containers for mount in container.mounts if mount["Type"] == "volume"}
    return {volume["Name"]: volume for volume in docker.inspect("volume", sorted(names))}


def directory_of(volume: Mapping[str, Any]) -> str:
    """Return the directory that has a volume's data, or "" if the data is in memory or on other storage."""
    options = volume["Options"] or {}
    if volume["Driver"] != "local":
        return ""
    if {"bind", "rbind"} & set(options.get("o", "").split(",")):
        return str(options["device"])
    return "" if "device" in options else str(volume["Mountpoint"])


def find_mounted_paths(containers: Iterable[Container], volumes: Mapping[str, Mapping[str, Any]]) -> dict[str, bool]:
    """Return the host's paths that the containers mount, and for each whether a container can write there."""
    paths: dict[str, bool] = {}
    for mount in (mount for container in containers for mount in container.mounts):
        source = directory_of(volumes[mount["Name"]]) if mount.get("Name") in volumes else mount.get("Source")
        path = os.path.realpath(source or "/")
        is_overview = not mount["RW"] and path in _OBSERVED_TREES
        if path != "/" and not is_overview and not any(is_within(path, parent) for parent in _MACHINE_PATHS):
            paths[path] = paths.get(path, False) or mount["RW"] or mount["Type"] == "volume"
    return paths


def remove_restart_policies(containers: Iterable[Container]) -> None:
    if ids := [container.id for container in containers if container.has_restart_policy]:
        docker.run("update", "--restart=no", *ids)
