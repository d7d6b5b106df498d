"""A Compose project, and the files that hasys keeps in its directory. The directory is replicated with them."""

import os
import re
import stat
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from hasys.model.compose import slice_of
from hasys.node.compose.containers import Container, list_volumes
from hasys.util import commands, dataclass_json, docker
from hasys.util.files import PUBLIC_MODE, replace_file

RECORD_NAME = "hasys-compose.json"
OVERRIDE_NAME = "hasys-compose.yml"
_NOTICE = "# Written by 'hasys protect' and removed by 'hasys unprotect'.\n"
_ENVIRONMENT_LINES = re.compile(rb"\n?" + re.escape(_NOTICE.encode()) + rb"COMPOSE_FILE=.*\n?")

Config = Mapping[str, Any]
"""The output of ``docker compose config``. It contains secrets."""


@dataclass(frozen=True, slots=True)
class Project:
    """What another node must know to start the same containers. This is a stored format."""

    name: str
    directory: str
    files: tuple[str, ...]
    uses_plugin: bool = False
    environment_files: tuple[str, ...] = ()
    home: str = "/root"
    """The directory for which ``~`` stands in the files."""
    services: Mapping[str, int] = field(default_factory=dict)
    """The number of containers of each service that is started."""
    anonymous_volumes: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """For each service, the name of the volume at each path."""
    volumes: Mapping[str, str] = field(default_factory=dict)
    """The directory of each volume that Docker keeps in its own data directory."""
    images: Mapping[str, str] = field(default_factory=dict)
    """The ID of each image that is named by a digest, because ``docker load`` does not restore digests.

    It is the ID on the node that recorded it. Another node finds its copy with ``docker.local_name``.
    """
    profiles: tuple[str, ...] = ()
    skipped: tuple[str, ...] = ()
    """The places in the writable layers whose files are not needed, as ``SERVICE:PATH``."""

    @property
    def override_file(self) -> Path:
        return Path(self.directory, OVERRIDE_NAME)

    def compose(self, *arguments: str, override: bool = False, check: bool = True) -> commands.Result:
        """Run Compose with the user's files, and optionally the override. Raises ``CommandError``."""
        files = (*self.files, *([str(self.override_file)] if override else []))
        argv = (
            *(("docker", "compose") if self.uses_plugin else ("docker-compose",)),
            f"--project-name={self.name}",
            f"--project-directory={self.directory}",
            *(f"--file={file}" for file in files),
            *(f"--env-file={file}" for file in self.environment_files),
            *(f"--profile={name}" for name in self.profiles),
            *arguments,
        )
        environment = {**docker.ENVIRONMENT, "HOME": self.home, "PWD": self.directory, "PYTHONNOUSERSITE": "1"}
        return commands.run(
            argv, timeout=commands.UNTIL_STALLED, check=check, environment=environment, cwd=self.directory
        )

    def read_config(self) -> Config:
        config: Config = yaml.safe_load(self.compose("config").stdout)
        return config

    def up(self, config: Config, *options: str, override: bool) -> None:
        """Create the recorded services that the files still define, or all services if none is left."""
        services = {name: count for name, count in self.services.items() if name in config["services"]}
        scales = (f"--scale={name}={count}" for name, count in services.items() if count > 1)
        self.compose("up", "--no-build", *options, *scales, *services, override=override)

    def find_wrong_volumes(self, container: Container) -> list[str]:
        """Return the anonymous volumes that a container without the override has in place of the replicated ones."""
        if container.is_confined or self.services.get(container.service, 1) != 1:
            return []
        recorded = self.anonymous_volumes.get(container.service, {})
        return [name for path, name in container.anonymous_volumes.items() if recorded.get(path, name) != name]

    def find_outdated(self, containers: Sequence[Container], *, override: bool) -> list[Container]:
        """Return the containers that ``up`` may recreate, because their settings or their image have changed."""
        hashes = self.compose("config", "--hash=*", override=override, check=False).stdout.split()
        outdated = [
            container
            for container in containers
            if container.label("config-hash") not in hashes
            or docker.image_id(container.details["Config"]["Image"]) != container.details["Image"]
        ]
        if outdated and not outdated[-1].label("version").startswith("1."):
            # Later versions print a wrong hash for a service with env_file.
            arguments = ("--dry-run", "create", "--no-build", "--pull=never", *self.services)
            trial = self.compose(*arguments, override=override, check=False)
            if not trial.status and "Recreate" not in trial.stdout + trial.stderr:
                return []
        return outdated


def files_of(container: Container) -> tuple[str, ...]:
    """Return the user's files from which a container was created."""
    directory = container.label("project.working_dir")
    names = (name for name in container.label("project.config_files").split(",") if name)
    return tuple(locate(directory, name) for name in names if os.path.basename(name) != OVERRIDE_NAME)


def locate(directory: str, name: str) -> str:
    """Return the path of a file in a label. Compose 1 records it as typed, relative to an unknown directory."""
    paths = [os.path.normpath(os.path.join(base, name)) for base in (Path(directory), *Path(directory).parents)]
    return next(filter(os.path.isfile, (*paths, os.path.join(directory, os.path.basename(name)))), paths[0])


def with_containers(project: Project, containers: Sequence[Container], lasting: Sequence[Container]) -> Project:
    """Record the volumes and images of the containers, and that the ``lasting`` ones are to be started."""
    counts = Counter(service for service, _ in {(item.service, item.label("container-number")) for item in lasting})
    anonymous = {item.service: item.anonymous_volumes for item in containers if item.anonymous_volumes}
    images = {name: item.details["Image"] for item in containers if "@" in (name := item.details["Config"]["Image"])}
    volumes = {
        name: os.path.realpath(volume["Mountpoint"])
        for name, volume in list_volumes(containers).items()
        if volume["Driver"] == "local" and not volume["Options"]
    }
    return replace(
        project,
        services={**project.services, **counts},
        anonymous_volumes={**project.anonymous_volumes, **anonymous},
        volumes={**project.volumes, **volumes},
        images={**project.images, **images},
    )


def render_override(project: Project, config: Config) -> str:
    """Return the Compose file that confines the containers and gives them the same volumes on every node."""
    services: dict[str, dict[str, Any]] = {}
    volumes: dict[str, Any] = {}
    for name, service in config["services"].items():
        settings = services[name] = {"restart": "no", "cgroup_parent": slice_of(project.name)}
        if "restart_policy" in (service.get("deploy") or {}):
            settings["deploy"] = {"restart_policy": {"condition": "none", "max_attempts": 0}}
        if service.get("image") in project.images:
            settings["image"] = docker.local_name(project.images[service["image"]])
        defined = set(map(_target_with_source, service.get("volumes") or ()))
        for path, volume in project.anonymous_volumes.get(name, {}).items():
            if path not in defined and project.services.get(name, 1) == 1:
                volumes[f"anonymous-{volume[:12]}"] = {"external": True, "name": volume}
                settings.setdefault("volumes", []).append(f"anonymous-{volume[:12]}:{path.replace('$', '$$')}")
    document = {"version": config.get("version"), "services": services, "volumes": volumes}
    return _NOTICE + yaml.safe_dump({key: value for key, value in document.items() if value})


def _target_with_source(mount: str | Mapping[str, str]) -> str:
    """Return the path in the container of an entry of ``volumes``, or "" if it is an anonymous volume."""
    if isinstance(mount, str):
        return f"{mount}:".split(":")[1].rstrip("/")
    return mount["target"].rstrip("/") if mount.get("source") or mount.get("type") == "tmpfs" else ""


def restart_policy(service: Mapping[str, Any]) -> str:
    """Return the restart policy that the user gave a service, as ``docker update`` takes it."""
    if (policy := (service.get("deploy") or {}).get("restart_policy")) is not None:
        return {"none": "no", "on-failure": "on-failure"}.get(policy.get("condition"), "always")
    return str(service.get("restart") or "no")


def find_essential_services(config: Config) -> set[str]:
    """Return the services that clients connect to, and the lasting ones that those depend on."""
    services = config["services"]
    names = [name for name, item in services.items() if item.get("ports") or item.get("network_mode") == "host"]
    for name in names:
        needed = services.get(name, {}).get("depends_on") or {}
        conditions = needed if isinstance(needed, dict) else {other: {} for other in needed}
        lasting = {
            other for other, item in conditions.items() if item.get("condition") != "service_completed_successfully"
        }
        names += sorted(lasting.difference(names))
    return set(names)


def load(directory: str) -> Project:
    """Read the record of a protected project. Raises ``OSError``."""
    project: Project = dataclass_json.decode(Project, Path(directory, RECORD_NAME).read_bytes())
    return project


def save(project: Project) -> None:
    _update(Path(project.directory, RECORD_NAME), dataclass_json.encode(project))


def write_override(project: Project, config: Config) -> None:
    """Write the override, and let the user's own Compose commands read it."""
    _update(project.override_file, render_override(project, config).encode())
    file = Path(project.directory, ".env")
    setting = os.fsencode(f"\n{_NOTICE}COMPOSE_FILE='{':'.join((*project.files, str(project.override_file)))}'\n")
    # Other projects may share the target of a link.
    if not file.is_symlink() and setting not in (content := _read(file)):
        _update(file, _without_setting(content) + setting)


def remove_override(directory: str) -> None:
    file = Path(directory, ".env")
    if not file.is_symlink() and _ENVIRONMENT_LINES.search(content := _read(file)):
        _update(file, _without_setting(content))  # An empty file stays, because 'env_file' may name it.
    Path(directory, OVERRIDE_NAME).unlink(missing_ok=True)


def _without_setting(content: bytes) -> bytes:
    before, *rest = _ENVIRONMENT_LINES.split(content)
    after = b"".join(rest)
    return before + (b"\n" if before and after and not before.endswith(b"\n") else b"") + after


def _read(file: Path) -> bytes:
    """Read a file, if it exists, without following a link that the directory's owner may have placed."""
    with suppress(FileNotFoundError), open(os.open(file, os.O_RDONLY | os.O_NOFOLLOW), "rb") as stream:
        return stream.read()
    return b""


def _update(file: Path, content: bytes) -> None:
    """Write a file if it differs. It keeps its owner and mode, and a new file belongs to the directory's owner."""
    if _read(file) != content:
        info = (file if file.exists() else file.parent).stat()
        mode = stat.S_IMODE(info.st_mode) if file.exists() else PUBLIC_MODE
        replace_file(file, content, mode, owner=(info.st_uid, info.st_gid))
