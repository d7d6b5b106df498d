"""Find and save the files in the writable layer of a container, which hasys does not replicate."""

import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator

from hasys.model.protected_paths import is_within
from hasys.node.compose.containers import Container
from hasys.util import commands, docker

SAVED_IMAGE = "hasys-saved"
MAX_PLACES = 5
_DISPOSABLE = re.compile(
    r"^/(dev|run|tmp|var/(cache|lock|log|run|tmp))/|/(__pycache__|\.?cache|\.npm|logs?|te?mp)/|\.(pid|lock|log)$|_history$"
)
_CONFIGURATION = re.compile(r"/(etc|conf)/|\.(conf|cnf|ini)$")
"""The entry points of many images write such files at every start."""


def list_changed_files(container: Container) -> list[str]:
    """Return the files that the container has written outside its volumes, except logs, caches and the like."""
    layer = ((container.details.get("GraphDriver") or {}).get("Data") or {}).get("UpperDir")
    mounted = [mount["Destination"] for mount in container.mounts]
    return sorted(
        path
        for path in (_walk(layer) if layer else _ask_docker(container))
        if not _DISPOSABLE.search(path)
        and not any(is_within(path, point) for point in mounted)
        and _has_content((layer or f"/proc/{container.pid}/root") + path)
    )


def _walk(layer: str) -> Iterator[str]:
    """Yield the files in the upper directory of an overlay. ``docker diff`` would also read the whole image."""
    for parent, directories, files in os.walk(layer):
        inside = parent.removeprefix(layer)
        directories[:] = [name for name in directories if not _DISPOSABLE.search(f"{inside}/{name}/")]
        yield from (f"{inside}/{name}" for name in files)


def _ask_docker(container: Container) -> set[str]:
    lines = docker.run("diff", container.id, timeout=commands.UNTIL_STALLED).stdout.splitlines()
    return {line[2:] for line in lines if line[0] != "D"} - {os.path.dirname(line[2:]) for line in lines}


def _has_content(path: str) -> bool:
    try:
        info = os.lstat(path)
    except OSError:
        return True
    return stat.S_ISREG(info.st_mode) and info.st_size > 0


def select_data(service: str, files: Iterable[str], skipped: Collection[str] = ()) -> list[str]:
    """Return the files that may be data, as ``SERVICE:PATH``. The ``skipped`` paths have the same form."""
    names = (f"{service}:{path}" for path in files if not _CONFIGURATION.search(path))
    return [name for name in names if not any(is_within(name, path) for path in skipped)]


def summarize(names: Iterable[str]) -> list[str]:
    """Return a few directories for the result of :func:`select_data`, which stay the same as files are added."""
    places = {"/".join(name.split("/")[:-1][:5]) if name.count("/") > 1 else name for name in names}
    printable = (place.encode(errors="replace").decode() for place in places)
    return sorted(printable, key=lambda place: (place.count("/"), place))[:MAX_PLACES]


def save(container: Container) -> str:
    """Commit the container to an image, and return the name of that image."""
    name = f"{SAVED_IMAGE}:{container.details['Name'].lstrip('/')[:100]}-{container.id[:12]}"
    declared = container.details["Config"].get("Volumes") or {}
    if any(mount["Destination"] in declared and os.path.isfile(mount["Source"]) for mount in container.mounts):
        # Compose 1 declares a mounted file as a volume, and Docker cannot run an image that inherits this.
        script = 'set -o pipefail; docker export "$0" | docker import - "$1"'
        argv = ("bash", "-c", script, container.id, name)
        commands.run(argv, timeout=commands.UNTIL_STALLED, environment=docker.ENVIRONMENT)
        return name
    # A container that the user starts from the image must not count as a part of the project.
    detach = "LABEL com.docker.compose.project=hasys-saved com.docker.compose.oneoff=True"
    docker.run("commit", "--change", detach, container.id, name, timeout=commands.UNTIL_STALLED)
    return name
