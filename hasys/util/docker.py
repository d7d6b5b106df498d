"""Call this machine's Docker daemon. The functions block, and raise ``CommandError``."""

from __future__ import annotations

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
