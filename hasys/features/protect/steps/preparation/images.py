"""Copy Docker images from node to node. No registry is involved, because a tag there may have moved."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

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


def read_ids(names: Iterable[str]) -> dict[str, str]:
    """Return the ID of each of the images that this machine has."""
    with suppress(OSError):  # Docker is not installed yet.
        return {name: found for name in names if (found := docker.image_id(name))}
    return {}


def list_missing(wanted: Mapping[str, str]) -> tuple[str, ...]:
    return tuple(name for name, _ in sorted(wanted.items() - read_ids(wanted).items()))


def describe(missing: tuple[str, ...]) -> Iterator[str]:
    if missing:
        yield msg("preparation.images", "copy the Docker images {names}", names=list_names(missing))
    if old := read_ids(missing):
        yield msg("preparation.images_replaced", "keep the previous {names} as hasys-replaced", names=list_names(old))


def export(name: str, archive: Path) -> None:
    archive.unlink(missing_ok=True)
    # Docker first assembles the archive in its own directory, which is usually on the same disk.
    _check_space(name, archive.parent, 2 * sum(image["Size"] for image in docker.inspect("image", [name])))
    docker.run("save", f"--output={archive}", "--", name, timeout=commands.UNTIL_STALLED)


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
        docker.run("load", f"--input={archive}", timeout=commands.UNTIL_STALLED)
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
