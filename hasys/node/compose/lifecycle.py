"""Start and stop the containers of a project, and move the control over them between Docker and hasys."""

import logging
import os
import shutil
import stat
import tempfile
from collections.abc import Sequence
from pathlib import Path

from hasys.linux import cgroup, cgroup_migration
from hasys.model.coded_messages import msg
from hasys.model.compose import runtime_directory_of, slice_of, stray_cgroup_of, unit_of
from hasys.model.errors import Refused
from hasys.node.compose import layers
from hasys.node.compose import project as projects
from hasys.node.compose.containers import LABEL_PREFIX, Container, list_containers, remove_restart_policies
from hasys.node.compose.project import Config, Project
from hasys.util import commands, docker, systemd

log = logging.getLogger(__name__)


def install_slice(name: str) -> None:
    """Write the slice of a project. It keeps Docker from starting a container while the project's unit is stopped."""
    text = f"""\
# Written by 'hasys protect' and removed by 'hasys unprotect'.
[Unit]
Description=Containers of {unit_of(name)}
# A shutdown must leave the containers running until the group has stopped them.
DefaultDependencies=no
StopWhenUnneeded=yes
AssertPathExists={runtime_directory_of(unit_of(name))}
"""
    if systemd.write_drop_in(systemd.UNIT_DIR / slice_of(name), text):
        systemd.reload()


def take_over(name: str) -> None:
    """Keep Docker from starting the project's containers on this machine, and stop them."""
    install_slice(name)
    containers = list_containers(name)
    remove_restart_policies(containers)
    stop(containers)


def expose_to_fence(container: Container) -> bool:
    """Let a fence reach a running container outside the slice, and return whether that was possible.

    The processes stay below the container's own scope, so that Docker's limits and commands still apply to them.
    """
    if container.details["HostConfig"]["CgroupParent"] not in ("", "system.slice"):
        return False
    target = Path(f"{cgroup.mount_point()}/{stray_cgroup_of(container.label('project'), container.id)}")
    try:
        cgroup_migration.move_until_none_left(
            lambda: set(cgroup.processes(target.parent)).difference(cgroup.processes(target)), target
        )
    except OSError as error:
        log.warning("cannot move the processes of %s: %s", container.service, error)
        return not cgroup.is_populated(target.parent)
    return True


def stop(containers: Sequence[Container]) -> None:
    """Stop the containers in the reverse order of their starts, which followed their dependencies."""
    for container in sorted(containers, key=lambda item: str(item.details["State"]["StartedAt"]), reverse=True):
        if container.is_running:
            docker.run("stop", container.id, timeout=commands.UNTIL_STALLED)


def start(project: Project, config: Config) -> None:
    """Start the containers in the project's slice."""
    projects.write_override(project, config)
    _create_external_objects(project, config)
    containers, options = remove_displaced(project, list_containers(project.name)), ["--detach"]
    remove_restart_policies(containers)
    try:
        for line in save_endangered_layers(project, containers, override=True):
            log.warning("%s", line)
    except commands.CommandError as error:
        if not all(container.is_confined for container in containers):
            raise
        log.warning("starting the existing containers, because their files could not be saved: %s", error)
        options.append("--no-recreate")
    project.up(config, *options, override=True)


def remove_displaced(project: Project, containers: Sequence[Container]) -> list[Container]:
    """Remove the containers with a wrong volume, which Compose 1 would pass on, and return the others."""
    displaced = [container for container in containers if project.find_wrong_volumes(container)]
    stop(displaced)
    for line in save_layers([container for container in displaced if layers.list_changed_files(container)]):
        log.warning("%s", line)
    for container in displaced:
        volumes = ", ".join(project.find_wrong_volumes(container))
        log.warning("%s gets its replicated volumes back; Docker keeps the volumes %s", container.service, volumes)
        docker.run("rm", container.id)
    return [container for container in containers if container not in displaced]


def save_endangered_layers(project: Project, containers: Sequence[Container], *, override: bool) -> list[str]:
    """Save the changed layers if ``up`` may recreate a container, and with it those that depend on it."""
    changed = [container for container in containers if layers.list_changed_files(container)]
    return save_layers(changed) if changed and project.find_outdated(containers, override=override) else []


def save_layers(containers: Sequence[Container]) -> list[str]:
    """Save the layers, and return a message for each."""
    return [
        msg(
            "compose.layer_saved",
            "the files that service {service} wrote outside its volumes are kept in the Docker image {image}",
            service=container.service,
            image=layers.save(container),
        )
        for container in containers
    ]


def _create_external_objects(project: Project, config: Config) -> None:
    """Tell this machine's Docker about the replicated volumes, and create the networks that Compose expects."""
    known = {volume["Name"]: volume for volume in docker.inspect("volume", list(project.volumes))}
    keys = {
        (volume or {}).get("name", f"{project.name}_{key}"): key for key, volume in config.get("volumes", {}).items()
    }
    for name, directory in project.volumes.items():
        actual = (known.get(name) or _create_volume(project, name, keys.get(name, "")))["Mountpoint"]
        if os.path.realpath(actual) != os.path.realpath(directory):
            raise Refused(
                msg(
                    "compose.data_root_differs",
                    "Docker keeps volume {name} in {actual}, but its data is in {path}; use the same data-root in "
                    "/etc/docker/daemon.json on all nodes",
                    name=name,
                    actual=actual,
                    path=directory,
                )
            )
    for network in list_external_networks(config):
        if not docker.inspect("network", [network]):
            docker.run("network", "create", "--", network)


def list_external_networks(config: Config) -> list[str]:
    return [item.get("name", key) for key, item in config.get("networks", {}).items() if item and item.get("external")]


def _create_volume(project: Project, name: str, key: str) -> dict[str, str]:
    directory = Path(project.volumes[name])
    before = directory.stat() if directory.exists() else None
    labels = (f"--label={LABEL_PREFIX}project={project.name}", f"--label={LABEL_PREFIX}volume={key}") if key else ()
    docker.run("volume", "create", *labels, "--", name)
    if before is not None:  # Docker gives an existing directory to root, and a database would refuse it.
        os.chown(directory, before.st_uid, before.st_gid)
        directory.chmod(stat.S_IMODE(before.st_mode))
    return docker.inspect("volume", [name])[0]


def hand_back(name: str, directory: str, *, is_holder: bool) -> list[str]:
    """Remove the files of hasys, and on the holder start the project as its own files define it. Return warnings."""
    (systemd.UNIT_DIR / slice_of(name)).unlink(missing_ok=True)
    systemd.reload()
    record, warnings = Path(directory, projects.RECORD_NAME), []
    if is_holder and record.exists():
        warnings = _start_unprotected(projects.load(directory))
    projects.remove_override(directory)
    record.unlink(missing_ok=True)
    return warnings


def _start_unprotected(project: Project) -> list[str]:
    config = project.read_config()
    _create_external_objects(project, config)
    projects.remove_override(project.directory)
    warnings = save_endangered_layers(project, list_containers(project.name), override=False)
    if project.anonymous_volumes:
        project.up(config, "--no-start", override=False)
        warnings += _fill_anonymous_volumes(project)
    project.up(config, "--detach", override=False)
    for container in list_containers(project.name):
        policy = projects.restart_policy(config["services"].get(container.service, {}))
        if policy != "no" and not container.has_restart_policy:  # Compose has not recreated it.
            docker.run("update", f"--restart={policy}", container.id)
    return warnings


def _fill_anonymous_volumes(project: Project) -> list[str]:
    """Copy the data into the anonymous volumes of the containers that have not run yet, and return messages.

    A new container inherits no volume if the old one was removed. Compose 1 also overlooks the volumes of some images.
    """
    containers, notes = list_containers(project.name), []
    for container in containers:
        for path, name in container.anonymous_volumes.items() if container.status == "created" else ():
            old = project.anonymous_volumes.get(container.service, {}).get(path)
            if old and name not in project.volumes:
                target = docker.inspect("volume", [name])[0]["Mountpoint"]
                notes += _set_contents_aside(Path(target))
                argv = ("cp", "--archive", "--reflink=auto", "-T", "--", project.volumes[old], target)
                commands.run(argv, timeout=commands.UNTIL_STALLED)
                shutil.rmtree(f"{target}/.hasys", ignore_errors=True)
                commands.run(("sync", "--file-system", target), timeout=commands.UNTIL_STALLED)
                notes.append(
                    msg(
                        "compose.volume_copied",
                        "service {service} has a copy of its anonymous volume {path}; remove the old one with "
                        "'docker volume rm {name}'",
                        service=container.service,
                        path=path,
                        name=old,
                    )
                )
    projects.save(projects.with_containers(project, containers, ()))
    return notes


def _set_contents_aside(volume: Path) -> list[str]:
    """Move a volume's files out of the way. They are usually those of the image, but may be an earlier container's."""
    if not volume.exists() or not any(volume.iterdir()):
        return []
    kept = volume.rename(tempfile.mkdtemp(prefix="replaced-", dir=volume.parent))
    return [msg("compose.volume_contents_kept", "the previous files of the new volume are kept in {path}", path=kept)]
