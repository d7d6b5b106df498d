"""Copy Docker images from node to node. No registry is involved, because a tag there may have moved."""

import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hasys.features.protect.steps.preparation.blueprint import list_names
from hasys.features.protect.steps.preparation.channel import Channel
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.node.programs import systemctl
from hasys.util import commands, docker
from hasys.util.files import replacing

_REPLACED_IMAGE = "hasys-replaced"
_RESERVE_BYTES = 1 << 30
"""The archive lies next to the store, which must not run out of space."""


def find(names: Iterable[str]) -> dict[str, dict[str, Any]]:
    """Describe each of the images that this machine has."""
    with suppress(OSError):  # Docker is not installed yet.
        return {name: image for name in names if (image := docker.find_image(name))}
    return {}


def identify(names: Iterable[str]) -> tuple[dict[str, str], dict[str, str]]:
    """Return the ID of each of the images that this machine has, and the digest of each one's content."""
    found = find(names).items()
    return {name: image["Id"] for name, image in found}, {name: docker.digest_content(image) for name, image in found}


def list_missing(ids: Mapping[str, str], contents: Mapping[str, str]) -> tuple[str, ...]:
    """Return the images that this machine needs, given the result of :func:`identify` on the source."""
    own_ids, own_contents = identify(ids)
    present = {name for name, _ in (ids.items() & own_ids.items()) | (contents.items() & own_contents.items())}
    return tuple(sorted(ids.keys() - present))


def describe(missing: tuple[str, ...]) -> Iterator[str]:
    if missing:
        yield msg("preparation.images", "copy the Docker images {names}", names=list_names(missing))
    if old := find(missing):
        yield msg("preparation.images_replaced", "keep the previous {names} as hasys-replaced", names=list_names(old))


def export(name: str, archive: Path) -> None:
    archive.unlink(missing_ok=True)
    local = docker.local_name(name)
    # Docker first assembles the archive in its own directory, which is usually on the same disk.
    _check_space(name, archive.parent, 2 * sum(image["Size"] for image in docker.inspect("image", [local])))
    docker.run("save", f"--output={archive}", "--", local, timeout=commands.UNTIL_STALLED)


async def download(name: str, channel: Channel, offered: str, archive: Path) -> None:
    with replacing(archive, durable=False) as file:
        async for part in channel.stream(offered):
            _check_space(name, archive.parent, 2 * file.tell())  # Docker unpacks it, and then extracts the layers.
            file.write(part)


def load(name: str, archive: Path) -> None:
    try:
        systemctl("start", "docker.service")
        if previous := docker.image_id(name):
            docker.run("tag", previous, f"{_REPLACED_IMAGE}:{previous.removeprefix('sha256:')[:12]}")
        output = docker.run("load", f"--input={archive}", timeout=commands.UNTIL_STALLED).stdout
        # Docker prints an ID only for an image without a tag. Any other archive of an ID already has the alias.
        if (alias := docker.alias_of(name)) and (loaded := re.search(r"sha256:[0-9a-f]{64}", output)):
            docker.run("tag", loaded[0], alias)
    finally:
        archive.unlink()


def _check_space(name: str, directory: Path, size: int) -> None:
    if shutil.disk_usage(directory).free < size + _RESERVE_BYTES:
        raise Refused(
            msg(
                "preparation.image_space",
                "copying the Docker image {name} needs at least {size} of free space in {path}",
                name=name,
                size=format_bytes(size + _RESERVE_BYTES),
                path=directory,
            )
        )
