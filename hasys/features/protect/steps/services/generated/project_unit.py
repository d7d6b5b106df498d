"""Derive a unit from a running Compose project, and find what would keep it from running on another node."""

import json
import os
import pwd
import re
import shutil
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from glob import escape, glob

from hasys.api.schema.string_formats import check_directory
from hasys.features.protect.steps.services.generated.program_unit import check_lines
from hasys.features.protect.steps.services.generated.project_files import check_owners, check_write_access, list_inputs
from hasys.features.protect.steps.services.generated.start_lines import Expansion
from hasys.features.protect.steps.services.generated.unit_files import HEADER, GeneratedUnit, Origin, quote_argument
from hasys.features.protect.steps.services.path_selection import is_within
from hasys.model.coded_messages import msg
from hasys.model.compose import LAYER_PATH, runtime_directory_of, unit_of
from hasys.model.errors import Refused
from hasys.model.service_protection import Findings
from hasys.model.unit_status import UnitStatus
from hasys.node.compose import layers
from hasys.node.compose import project as projects
from hasys.node.compose.containers import Container, directory_of, find_mounted_paths, list_volumes
from hasys.node.compose.lifecycle import list_external_networks
from hasys.node.compose.project import Config, Project
from hasys.node.compose.supervisor import list_images
from hasys.util import docker
from hasys.util.installation import lasting_python

START_SECONDS = 600
"""The start includes the health checks that ``depends_on`` waits for."""
MAX_NAMED_FILES = 3
_DEFAULT_GRACE_SECONDS, _STOP_MARGIN_SECONDS = 10, 30


def stop_seconds(containers: Sequence[Container]) -> int:
    periods = (container.details["Config"].get("StopTimeout") or _DEFAULT_GRACE_SECONDS for container in containers)
    return int(sum(periods)) + _STOP_MARGIN_SECONDS


def derive(
    containers: Sequence[Container], starts: Sequence[Expansion], units: Sequence[UnitStatus], skipped: Collection[str]
) -> GeneratedUnit:
    """Return the unit of a project that the lines ``starts`` and the ``units`` start. Raises :class:`Refused`."""
    running = [container for container in containers if container.is_running]
    info = json.loads(docker.run("info", "--format={{json .}}").stdout)
    project = replace(_describe(running), skipped=tuple(name for name in skipped if LAYER_PATH.match(name)))
    if reason := next(_find_refusals(project, info["CgroupDriver"], starts), ""):
        raise Refused(msg("compose.refused", t"project {project.name} cannot be protected: {reason}"))
    project, changed = _choose_home(projects.with_containers(project, containers, running), running)
    config, volumes, paths = project.read_config(), list_volumes(containers), _list_paths(project, containers)
    layer_findings = _check_layers(running, skipped)
    obstacles = (
        *_check_changes(project, changed),
        *_check_containers(project, config, running),
        *_check_paths(containers, paths, skipped),
        *check_owners(project),
        *layer_findings.obstacles,
    )
    warnings = (
        *layer_findings.warnings,
        *check_write_access(project, paths),
        *(
            msg("compose.foreign_volume", t"volume {name} is not replicated; every node must reach its storage")
            for name, volume in volumes.items()
            if not directory_of(volume) and (volume["Options"] or {}).get("type") != "tmpfs"
        ),
        *(
            msg(
                "compose.external_network",
                t"a node that lacks the network {name} gets a plain bridge; other containers on it move only if you "
                t"also name their project",
            )
            for name in list_external_networks(config)
        ),
    )
    note = msg(
        "compose.note",
        "The containers are created again with the same volumes, and hasys restarts them in place of Docker. The "
        "settings for this are in {path}, which a new line in .env names.",
        path=project.override_file,
    )
    plugins = [item["Path"] for item in info.get("ClientInfo", {}).get("Plugins") or () if item["Name"] == "compose"]
    names = ("docker", "dockerd", *(plugins if project.uses_plugin else ["docker-compose"]))
    programs = tuple(filter(None, (shutil.which(name, path=docker.ENVIRONMENT["PATH"]) for name in names)))
    return GeneratedUnit(
        unit=unit_of(project.name),
        text=_render(project, programs, stop_seconds(running)),
        origin=describe_origin(starts, units),
        findings=Findings(obstacles, warnings),
        notes=(note,),
        project=project,
        images=list_images(project, [item for item in containers if item.service in config["services"]]),
        programs=programs,
    )


def describe_origin(starts: Sequence[Expansion], units: Sequence[UnitStatus]) -> Origin:
    return Origin(
        lines=tuple(start.line for start in starts),
        units=tuple(status["Id"] for status in units),
        enabled_units=tuple(status["Id"] for status in units if status["UnitFileState"] == "enabled"),
    )


def list_paths(containers: Sequence[Container]) -> dict[str, bool]:
    """Return the directories and files to replicate, and for each whether a container can write there."""
    running = [container for container in containers if container.is_running]
    project = _read_labels(running[-1])
    if list_inputs(project) != list_inputs(replace(project, home="/~")):  # Finding the meaning of ~ runs Compose.
        project, _ = _choose_home(projects.with_containers(_describe(running), containers, running), running)
    return _list_paths(project, containers)


def _list_paths(project: Project, containers: Sequence[Container]) -> dict[str, bool]:
    mounted = find_mounted_paths(containers, list_volumes(containers))
    inputs = [project.directory, *filter(os.path.isfile, list_inputs(project))]
    paths = {os.path.realpath(path): False for path in inputs if path.startswith("/")} | mounted
    return {path: paths[path] for path in paths if os.path.isdir(path) or os.path.isfile(path)}


def _read_labels(container: Container) -> Project:
    directory = container.label("project.working_dir")
    names = filter(None, container.label("project.environment_file").split(","))
    files = tuple(projects.locate(directory, name) for name in names)
    return Project(container.label("project"), directory, projects.files_of(container), environment_files=files)


def _describe(running: Sequence[Container]) -> Project:
    is_version_1 = running[-1].label("version").startswith("1.") and shutil.which("docker-compose")
    uses_plugin = not is_version_1 and not docker.run("compose", "version", check=False).status
    project = replace(_read_labels(running[-1]), uses_plugin=uses_plugin)
    # Compose leaves the services of other profiles out of the configuration. Only named services are ever started.
    with suppress(OSError):
        return replace(project, profiles=tuple(project.compose("config", "--profiles").stdout.split()))
    return project


def _find_refusals(project: Project, cgroup_driver: str, starts: Sequence[Expansion]) -> Iterator[str]:
    if cgroup_driver != "systemd":
        yield msg(
            "compose.cgroup_driver",
            'a fence cannot find its containers; add "exec-opts": ["native.cgroupdriver=systemd"] to '
            "/etc/docker/daemon.json, and restart Docker",
        )
    if not project.files or not all(map(os.path.isfile, project.files)):
        yield msg("compose.files_missing", "its Compose files are not in {path}", path=project.directory or "/")
    if reason := check_directory(project.directory) or check_directory(os.path.realpath(project.directory)):
        yield msg(
            "compose.directory_unsuitable",
            "{reason}. Move its files to a directory of their own, and start it there with the option -p {name}",
            reason=reason,
            name=project.name,
        )
    yield from check_lines(starts)


def _choose_home(project: Project, running: Sequence[Container]) -> tuple[Project, list[Container]]:
    """Find the meaning of ``~`` with which the files give the running containers. Also return those that differ."""
    changed = project.find_outdated(running, override=False)
    with suppress(KeyError):
        other = replace(project, home=pwd.getpwuid(os.stat(project.directory).st_uid).pw_dir)
        if changed and other != project and not other.find_outdated(running, override=False):
            return other, []
    return project, changed


def _check_changes(project: Project, changed: Sequence[Container]) -> Iterator[str]:
    if changed:
        yield msg(
            "compose.differs_from_files",
            "the running containers of {names} differ from what the files in {path} define; put any variables from "
            "your shell into .env there, and run Compose with up -d --remove-orphans",
            names=", ".join(sorted({container.service for container in changed})),
            path=project.directory,
        )


def _check_containers(project: Project, config: Config, running: Sequence[Container]) -> Iterator[str]:
    for service, container in {container.service: container for container in running}.items():
        if container.status != "running":
            yield msg("compose.not_running", t"service {service} is paused or keeps restarting; repair or stop it")
        if container.anonymous_volumes and project.services[service] > 1:
            yield msg(
                "compose.scaled_anonymous",
                "the containers of service {service} have anonymous volumes, which would be empty on another node; "
                "mount a named volume or a tmpfs at {path}",
                service=service,
                path=min(container.anonymous_volumes),
            )
        for port in container.published_ports:
            if not (port.is_wildcard or port.is_loopback):
                yield msg(
                    "compose.port_address",
                    "service {service} publishes port {port} only on {address}; remove that address from its ports",
                    service=service,
                    port=port.port,
                    address=port.host,
                )
        bindings = container.details["HostConfig"]["PortBindings"] or {}
        if any(not item["HostPort"] for items in bindings.values() for item in items or ()):
            yield msg(
                "compose.random_port",
                t"service {service} publishes a random port, which changes at each start; give it a fixed one",
            )
        host = container.id[:12]
        patterns = (f"{escape(m['Source'])}/{level}*@{host}" for m in container.mounts for level in ("", "*/"))
        if "hostname" not in config["services"].get(service, {}) and any(map(glob, patterns)):
            yield msg(
                "compose.data_named_after_host",
                "service {service} stores its data under the container's host name, so a new container would start "
                "empty; add hostname: {name} to the service",
                service=service,
                name=host,
            )


def _check_paths(own: Sequence[Container], paths: dict[str, bool], skipped: Collection[str]) -> Iterator[str]:
    """Check the paths to replicate, each of which maps to whether a container can write there."""
    directories = [
        path for path in paths if os.path.isdir(path) and not (is_within(path, skipped) or check_directory(path))
    ]
    for path in sorted(paths):
        if paths[path] and os.path.isfile(path) and not is_within(path, (*directories, *skipped)):
            yield msg(
                "compose.writable_file",
                "a container can write to the single file {path}, which is not replicated; mount it with :ro, or move "
                "it into the project's directory",
                path=path,
            )
    ids = set(docker.run("ps", "--quiet", "--no-trunc").stdout.split()) - {container.id for container in own}
    for other in map(Container, docker.inspect("container", sorted(ids))):
        if shared := [m["Source"] for m in other.mounts if m["RW"] and is_within(m["Source"], directories)]:
            yield msg(
                "compose.other_container",
                "container {name} is not part of the project but can write to {path}; stop it, or add it there",
                name=other.details["Name"].lstrip("/"),
                path=shared[0],
            )


def _check_layers(running: Sequence[Container], skipped: Collection[str]) -> Findings:
    obstacles, warnings = [], []
    for container in running:
        files = layers.list_changed_files(container)
        if data := layers.select_data(container.service, files, skipped):
            obstacles.append(
                msg(
                    "compose.layer_data",
                    "a container has files outside its volumes, which would be lost at each move ({count} in all): "
                    "{names}. Copy them with docker cp and mount a volume there. If they are not needed, add --skip "
                    "with each of these names",
                    count=len(data),
                    names=", ".join(layers.summarize(data)),
                )
            )
        elif files:
            warnings.append(
                msg(
                    "compose.layer_changes",
                    "the new container of service {service} will lack the changes to {names} ({count} in all); the old "
                    "one is kept as a Docker image named {image}",
                    service=container.service,
                    names=", ".join(files[:MAX_NAMED_FILES]),
                    count=len(files),
                    image=layers.SAVED_IMAGE,
                )
            )
    return Findings(tuple(obstacles), tuple(warnings))


def _render(project: Project, programs: Sequence[str], stop_timeout: int) -> str:
    command = (lasting_python(), "-P", "-m", "hasys.node.compose", project.directory)
    assertions = "".join(f"AssertPathExists={path}\n" for path in programs)
    return f"""{HEADER}[Unit]
Description=Docker Compose project {project.name}
Requires=docker.service
After=docker.service
{assertions}X-ProjectDirectory={project.directory}

[Service]
Type=notify
ExecStart={" ".join(map(quote_argument, command))}
RuntimeDirectory={os.path.basename(runtime_directory_of(unit_of(project.name)))}
KillMode=mixed
TimeoutStartSec={START_SECONDS}
TimeoutStopSec={stop_timeout}

[Install]
WantedBy=multi-user.target
"""


def read_directory(text: str) -> str:
    """Return the project directory in the text of a generated unit, or "" if it is the unit of a program."""
    return "".join(re.findall(r"^X-ProjectDirectory=(.*)", text, re.MULTILINE))
