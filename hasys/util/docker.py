"""Call this machine's Docker daemon. The functions block, and raise ``CommandError``."""

import hashlib
import json
import os
from collections.abc import Mapping, Sequence
from typing import Any

from hasys.util import commands

SOCKET = "/run/docker.sock"
QUERY_TIMEOUT_SECONDS = 60.0
ENVIRONMENT: Mapping[str, str] = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LC_ALL": "C.UTF-8",
    "HOME": "/root",
    "DOCKER_CONFIG": "/root/.docker",
    "DOCKER_HOST": f"unix://{SOCKET}",  # The user's current context may be another machine.
}
_ID_PREFIX, _ALIAS_PREFIX = "sha256:", "hasys-pinned:"
_IMAGE_SETTINGS = (
    *("User", "Env", "Entrypoint", "Cmd", "WorkingDir"),
    *("ExposedPorts", "Volumes", "Labels", "StopSignal", "Healthcheck"),
)
"""The settings of an image that every version of Docker reports, although later ones omit those that are empty."""


def is_available() -> bool:
    return os.path.exists(SOCKET)


def run(*arguments: str, timeout: float = QUERY_TIMEOUT_SECONDS, check: bool = True) -> commands.Result:
    return commands.run(("docker", *arguments), timeout=timeout, check=check, environment=ENVIRONMENT, cwd="/")


def inspect(kind: str, names: Sequence[str], timeout: float = QUERY_TIMEOUT_SECONDS) -> list[dict[str, Any]]:
    """Describe those of the containers, images, volumes or networks that exist."""
    if not names:
        return []
    found: list[dict[str, Any]] = json.loads(
        run(kind, "inspect", "--", *names, timeout=timeout, check=False).stdout or "[]"
    )
    return found


def image_id(name: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> str:
    """Return the ID of an image, or "" if this machine does not have it."""
    return next((str(image["Id"]) for image in inspect("image", [name], timeout)), "")


def alias_of(name: str) -> str:
    """Return the tag for a copy of the image that has the ID ``name`` on another machine, or "" if it is no ID.

    Docker's classic store derives an ID from the image's configuration, and its containerd store from the manifest.
    """
    return name.replace(_ID_PREFIX, _ALIAS_PREFIX) if name.startswith(_ID_PREFIX) else ""


def without_alias(name: str) -> str:
    """Return the ID for which an alias stands, and any other name as it is."""
    return name.replace(_ALIAS_PREFIX, _ID_PREFIX) if name.startswith(_ALIAS_PREFIX) else name


def local_name(name: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> str:
    """Return the name under which this machine has the image that another one calls ``name``."""
    alias = alias_of(name)
    return alias if alias and not image_id(name, timeout) and image_id(alias, timeout) else name


def find_image(name: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> dict[str, Any] | None:
    """Describe the image that another machine calls ``name``, if this one has it."""
    return next(iter(inspect("image", [local_name(name, timeout)], timeout)), None)


def digest_content(image: Mapping[str, Any]) -> str:
    """Return a digest of an image's files and settings. Unlike the ID, it is the same in both of Docker's stores."""
    settings = image.get("Config") or {}
    content = (
        image.get("Architecture"),
        (image.get("RootFS") or {}).get("Layers") or image["Id"],
        {name: settings[name] for name in _IMAGE_SETTINGS if settings.get(name)},
    )
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()
