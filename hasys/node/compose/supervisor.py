"""Watch the containers of a running project: restart those that crash, and follow the user's own Compose commands."""

import logging
import os
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.linux import cgroup
from hasys.model.coded_messages import msg
from hasys.model.compose import ProjectReport, report_file_of, slice_of, unit_of
from hasys.model.errors import Refused
from hasys.node.compose import layers, lifecycle
from hasys.node.compose import project as projects
from hasys.node.compose.containers import (
    Container,
    find_mounted_paths,
    list_containers,
    list_volumes,
    remove_restart_policies,
)
from hasys.node.compose.project import Config, Project
from hasys.util import commands, dataclass_json, docker
from hasys.util.files import read_or_empty, replace_file, signature

log = logging.getLogger(__name__)

IDLE_SECONDS, BUSY_SECONDS = 30.0, 2.0
"""The time between two queries of Docker while nothing changes, and after a change."""
SETTLE_SECONDS = 15.0
"""The time without a change after which a Compose command of the user is taken to have finished."""
URGENT_SETTLE_SECONDS = 3.0
"""The same while a service is down, because its container could not be left running."""
STABLE_SECONDS = 60.0
"""The time after which a running container counts as a working service."""
CRASH_LIMIT_SECONDS = 120.0
"""The time for which a container may keep crashing, for example while its database recovers."""
LAYER_CHECK_SHARE = 0.005
"""The part of the time that may be spent on searching the writable layers."""


@dataclass(slots=True)
class _History:
    """What was observed of one container."""

    running_since: float | None = None
    crashing_since: float | None = None
    next_start: float = 0.0
    stopped_run: str = ""
    """The start time of the run that the user ended."""


class Supervisor:
    """Takes the place of Docker's restart policies. :meth:`step` raises ``Refused`` if the project has failed."""

    def __init__(self, project: Project, config: Config, now: float) -> None:
        self.project, self._config = project, config
        self._slice = f"{cgroup.mount_point()}/{slice_of(project.name)}"
        self._inputs = self._read_signatures()
        self._is_valid = True
        self._expects_stray = False
        self._must_start = False
        """Whether this process has stopped containers and not yet replaced them."""
        self._scopes: list[str] = []
        self._other_scopes: list[str] = []
        self._states: list[tuple[str, str]] = []
        self._histories: dict[str, _History] = {}
        self._layer_paths: tuple[str, ...] = ()
        self._changed_at = self._next_query = self._next_layer_check = now

    def step(self, now: float) -> None:
        """Check the project. Docker is asked only rarely, unless the files or the cgroups have changed."""
        inputs, scopes = self._read_signatures(), sorted(cgroup.expand_wildcards(f"{self._slice}/*.scope"))
        if (inputs, scopes) != (self._inputs, self._scopes):
            self._changed_at = self._next_query = now
        # A container that was created without the override must lose its restart policy before a power loss.
        others = sorted(cgroup.expand_wildcards(f"{os.path.dirname(self._slice)}/system.slice/docker-*.scope"))
        if now < self._next_query and others == self._other_scopes:
            return
        self._other_scopes = others
        try:
            if inputs != self._inputs:
                self._reload_config()
            self._inputs, self._scopes = inputs, scopes
            self._check(list_containers(self.project.name), now)
        except OSError as error:  # The containers serve even if Docker does not answer, or if the disk is full.
            if not scopes and now - self._changed_at > SETTLE_SECONDS:
                raise
            log.warning("%s", error)
        # A container has its scope before Docker calls it running, so no cgroup announces that moment.
        busy_seconds = 0.0 if self._expects_stray else BUSY_SECONDS
        self._next_query = now + (busy_seconds if now - self._changed_at <= SETTLE_SECONDS else IDLE_SECONDS)

    def _read_signatures(self) -> list[object]:
        project = self.project
        return [
            signature(Path(project.directory, name)) for name in (*project.files, *project.environment_files, ".env")
        ]

    def _reload_config(self) -> None:
        try:
            self._config, self._is_valid = self.project.read_config(), True
        except commands.CommandError as error:
            self._is_valid = False
            log.warning("%s", error)

    def _check(self, containers: Sequence[Container], now: float) -> None:
        running = [container for container in containers if container.is_running]
        strays = [container for container in running if not container.is_confined]
        unsafe = [
            item for item in strays if not lifecycle.expose_to_fence(item) or self.project.find_wrong_volumes(item)
        ]
        self._expects_stray = any(item.status == "created" and not item.is_confined for item in containers)
        remove_restart_policies(containers)
        if (states := [(container.id, container.status) for container in containers]) != self._states:
            self._changed_at = now
        created = [item for item in containers if self._histories and item.id not in self._histories]
        self._states = states
        self._histories = {item.id: self._histories.get(item.id, _History()) for item in containers} or self._histories
        for container in containers:
            self._restart_if_crashed(container, now)
        self._record(containers, created, now)
        quiet_seconds = now - self._changed_at
        if (strays or self._must_start) and quiet_seconds > (
            URGENT_SETTLE_SECONDS if self._must_start else SETTLE_SECONDS
        ):
            log.warning("recreating the containers that were started without %s", projects.OVERRIDE_NAME)
            self._must_start = True
            lifecycle.stop(strays)
            lifecycle.start(self.project, self._config)
            self._must_start = False
        elif unsafe:
            self._must_start = True
            lifecycle.stop(unsafe)
        elif not running and quiet_seconds > SETTLE_SECONDS:
            raise Refused(msg("compose.all_stopped", t"no container of {self.project.name} is running"))
        self._report(containers, now)

    def _policy_of(self, container: Container) -> str:
        return projects.restart_policy(self._config["services"].get(container.service, {}))

    def _restart_if_crashed(self, container: Container, now: float) -> None:
        history, state = self._histories[container.id], container.details["State"]
        if container.is_running:
            history.running_since = now if history.running_since is None else history.running_since
            if now - history.running_since >= STABLE_SECONDS:
                history.crashing_since = None
            return
        history.running_since = None
        is_wanted = container.service in self.project.services and container.service in self._config["services"]
        policy = self._policy_of(container)
        is_essential = container.service in projects.find_essential_services(self._config)
        has_finished = policy == "no" and not is_essential
        has_finished |= state["ExitCode"] == 0 and policy not in ("always", "unless-stopped")
        if container.status != "exited" or not (is_wanted and container.is_confined) or has_finished:
            return
        if history.stopped_run == state["StartedAt"] or _was_stopped_on_request(container):
            history.stopped_run = state["StartedAt"]
            return
        history.crashing_since = now if history.crashing_since is None else history.crashing_since
        keeps_crashing = now - history.crashing_since > CRASH_LIMIT_SECONDS
        if keeps_crashing and is_essential:
            raise Refused(
                msg(
                    "compose.keeps_crashing",
                    "service {service} keeps exiting; see 'docker logs {container}'",
                    service=container.service,
                    container=container.id[:12],
                )
            )
        if now < history.next_start:
            return
        history.next_start = now + (STABLE_SECONDS if keeps_crashing else BUSY_SECONDS)
        log.warning("restarting %s, which exited with status %s", container.service, state["ExitCode"])
        self._changed_at = now
        if (result := docker.run("start", container.id, check=False)).status:
            log.warning("%s", result.stderr.strip())

    def _record(self, containers: Sequence[Container], created: Sequence[Container], now: float) -> None:
        """Record what the user has changed, so that the next node starts the same containers."""
        files = projects.files_of(created[-1]) if created else ()
        if files and files != self.project.files and all(map(os.path.isfile, files)):
            self.project = replace(self.project, files=files)
            self._reload_config()
        lasting = [
            item
            for item in containers
            if item.service in self.project.services
            or (
                (since := self._histories[item.id].running_since) is not None
                and (self._policy_of(item) != "no" or not item.is_confined or now - since >= STABLE_SECONDS)
            )
        ]
        intact = [item for item in lasting if not self.project.find_wrong_volumes(item)]
        self.project = projects.with_containers(self.project, intact, lasting)
        projects.save(self.project)
        projects.write_override(self.project, self._config)

    def _report(self, containers: Sequence[Container], now: float) -> None:
        current = [item for item in containers if item.service in self._config["services"]]
        current = [item for item in current if item.is_confined or item.is_running]
        current = [item for item in current if not self.project.find_wrong_volumes(item)]
        if now >= self._next_layer_check:
            started = time.monotonic()
            self._layer_paths = tuple(
                place
                for item in current
                if item.is_running
                for place in layers.summarize(
                    layers.select_data(item.service, layers.list_changed_files(item), self.project.skipped)
                )
            )
            self._next_layer_check = now + (time.monotonic() - started) / LAYER_CHECK_SHARE
        paths = find_mounted_paths(current, list_volumes(current))
        report = ProjectReport(
            images=list_images(self.project, current),
            data_paths=tuple(sorted(path for path, is_writable in paths.items() if is_writable)),
            read_paths=(*sorted(path for path, is_writable in paths.items() if not is_writable), *self.project.files),
            layer_paths=self._layer_paths,
            invalid_file="" if self._is_valid else self.project.files[0],
        )
        file = Path(report_file_of(unit_of(self.project.name)))
        if read_or_empty(file) != (content := dataclass_json.encode(report)):
            replace_file(file, content, durable=False)


def list_images(project: Project, containers: Sequence[Container]) -> tuple[str, ...]:
    """Return the names under which another node needs the images of the containers."""
    names = {docker.without_alias(container.details["Config"]["Image"]) for container in containers}
    return tuple(sorted({project.images.get(name) or _with_tag(name) for name in names}))


def _with_tag(image: str) -> str:
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


def _was_stopped_on_request(container: Container) -> bool:
    """Return whether the container was told to stop, in which case Docker would not restart it either."""
    period = (f"--since={container.details['State']['StartedAt']}", "--until=-1s")  # The next second.
    filters = (f"--filter=container={container.id}", "--filter=event=kill", "--filter=event=stop")
    events = docker.run("events", *period, *filters, '--format={{.Action}}{{index .Actor.Attributes "signal"}}')
    return bool(set(events.stdout.split()) - {"kill1", "kill10", "kill12"})  # HUP, USR1 and USR2 request a reload.
