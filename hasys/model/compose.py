"""The names of a protected Docker Compose project, and what its unit reports to the comparison of the nodes."""

import re
from dataclasses import dataclass

UNIT_PREFIX = "compose-"
LAYER_PATH = re.compile(r"[\w.-]+:/")
"""Matches the start of ``SERVICE:PATH``, which names a path in a container."""


@dataclass(frozen=True, slots=True)
class ProjectReport:
    """The things that a running project depends on."""

    images: tuple[str, ...] = ()
    data_paths: tuple[str, ...] = ()
    """The host's paths in which the containers can write."""
    read_paths: tuple[str, ...] = ()
    layer_paths: tuple[str, ...] = ()
    """The places in the writable layers that have data, as ``SERVICE:PATH``."""
    invalid_file: str = ""
    """The main Compose file, if Compose rejects the configuration."""


def unit_of(project: str) -> str:
    return f"{UNIT_PREFIX}{project}.service"


def slice_of(project: str) -> str:
    """Return the slice of the containers. With a dash, it would lie within the slice of another project."""
    return f"compose_{project.replace('-', '.')}.slice"


def stray_cgroup_of(project: str, container: str = "*") -> str:
    """Return the cgroup for the processes of a container that was created outside the project's slice."""
    return f"system.slice/docker-{container}.scope/{slice_of(project).removesuffix('.slice')}"


def fenced_cgroups_of(project: str) -> tuple[str, ...]:
    return slice_of(project), stray_cgroup_of(project)


def runtime_directory_of(unit: str) -> str:
    """Return the directory that exists while a project's unit runs."""
    return f"/run/{unit.removesuffix('.service')}"


def report_file_of(unit: str) -> str:
    return f"{runtime_directory_of(unit)}/report.json"
