"""Find the files of this machine's Docker containers, which must keep their IDs when an account gets another one.

A container has its own accounts. One of them may only happen to have the ID of an account of the machine, such as 999.
"""

import os
import pwd
import shutil
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from hasys.features.protect.steps.preparation.accounts import label
from hasys.features.protect.steps.preparation.blueprint import USER, list_names
from hasys.features.protect.steps.preparation.journal import Move
from hasys.features.protect.steps.preparation.renumbering import list_processes_with
from hasys.features.protect.steps.services.path_selection import is_within
from hasys.model.coded_messages import msg
from hasys.node.compose.containers import Container, find_mounted_paths, list_volumes
from hasys.util import commands, docker

_MACHINE_TREES = ("/etc", "/home", "/usr", "/var", "/var/cache", "/var/lib", "/var/log", "/var/spool")
"""The directories whose files belong to the machine's accounts, even if a container mounts them."""
_READ_TREES = ("/etc", "/usr", "/var/log")
"""What a container only reads below these also belongs to the machine, such as its TLS keys or a service's log."""


@dataclass(frozen=True, slots=True)
class ContainerPaths:
    """What the containers mean for a change of IDs."""

    kept: tuple[str, ...] = ()
    """The paths whose files keep their IDs."""
    mounted: tuple[str, ...] = ()
    """Those of them that are neither in Docker's own directory nor replicated."""
    obstacles: tuple[str, ...] = ()

    def describe(self) -> Iterator[str]:
        if self.mounted:
            names = list_names(self.mounted)
            yield msg("preparation.keep_container_ids", t"keep the IDs in {names}, which containers mount")


def find_container_paths(moves: Sequence[Move], replicated: Collection[str]) -> ContainerPaths:
    """Examine all containers, including stopped ones."""
    if not (moves and docker.is_available() and shutil.which("docker", path=docker.ENVIRONMENT["PATH"])):
        return ContainerPaths()
    try:
        # Podman, which can stand in for Docker, lacks this field. Its default directory is never changed anyway.
        info = docker.run("info", "--format={{.DockerRootDir}}", check=False)
        roots = [os.path.realpath(line) for line in info.stdout.splitlines() if line.startswith("/")]
        ids = docker.run("ps", "--all", "--quiet").stdout.split()
        containers = [Container(details) for details in docker.inspect("container", ids)]
        is_writable = find_mounted_paths(containers, list_volumes(containers))
    except commands.CommandError as error:
        obstacle = msg(
            "preparation.containers_unknown",
            t"an account must get another ID, but Docker does not say which files belong to containers; start Docker "
            t"({error})",
        )
        return ContainerPaths(obstacles=(obstacle,))
    paths = sorted(is_writable.keys() - set(_MACHINE_TREES))
    paths = [path for path in paths if is_writable[path] or not is_within(path, _READ_TREES)]
    mounted = tuple(path for path in paths if not is_within(path, (*roots, *replicated)))
    obstacles = (
        msg(
            "preparation.shared_with_container",
            "{account} must give up the ID {id}, but shares {path} with a container; remove that container, and "
            "afterward create it again for the new ID {new}",
            account=label(move.kind, move.name),
            id=move.old,
            path=path,
            new=move.new,
        )
        for move in (moves if mounted else ())
        for path in _select_shared(move, mounted)
    )
    return ContainerPaths((*roots, *paths), mounted, tuple(obstacles))


def _select_shared(move: Move, mounted: Sequence[str]) -> list[str]:
    """Return the mounts that the account uses too. Either it or the container would lose access to them."""
    homes, used = [], []
    with suppress(KeyError, OSError):
        home = os.path.realpath(pwd.getpwnam(move.name).pw_dir)
        if move.kind == USER and os.stat(home).st_uid == move.old:  # usermod itself changes the owners in it.
            homes.append(home)
    for directory, _, _ in list_processes_with(move):
        with suppress(OSError):
            for link in (directory / "cwd", *directory.glob("fd/*")):
                with suppress(OSError):
                    used.append(os.readlink(link))
    return [
        path for path in mounted if is_within(path, homes) or any(is_within(own, [path]) for own in (*homes, *used))
    ]
