"""Read manifests from files, directories and standard input."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import click

from hasys.cli.cluster_context_selection import CommandFunction
from hasys.cli.output_translation import warn
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode

_SUFFIXES = (".yaml", ".yml", ".json")
MAX_INPUT_BYTES = 4 << 20
"""The size limit of one input, which equals the limit that a server has for one request."""


def file_option(*, required: bool) -> Callable[[CommandFunction], CommandFunction]:
    """Return the repeatable ``-f FILE|DIR|-`` option."""
    return click.option(
        "-f",
        "--filename",
        "names",
        multiple=True,
        required=required,
        metavar="FILE|DIR|-",
        type=click.Path(),
        help="A manifest file, a directory of manifests (*.yaml, *.yml, *.json), or - for standard input. Can be "
        "repeated.",
    )


def read_manifest_files(names: Sequence[str]) -> list[tuple[str, str]]:
    """Return the name and text of every manifest. Raises :class:`Refused`, naming the input that cannot be read."""
    return [(name, _decode_input(name, data)) for name, data in _read_inputs(names)]


def _read_inputs(names: Sequence[str]) -> Iterable[tuple[str, bytes]]:
    for name in names:
        if name == "-":
            yield msg("cli_apply.standard_input", "standard input"), sys.stdin.buffer.read(MAX_INPUT_BYTES + 1)
            continue
        path = Path(name)
        if not path.is_dir():
            yield name, _read_with_size_limit(path)
            continue
        files = sorted(file for file in path.iterdir() if file.suffix.lower() in _SUFFIXES and file.is_file())
        if not files:
            raise Refused(
                msg(
                    "manifest_input.empty_directory",
                    "{path}: no manifests in this directory ({patterns})",
                    path=name,
                    patterns=", ".join("*" + suffix for suffix in _SUFFIXES),
                )
            )
        for file in files:
            yield str(file), _read_with_size_limit(file)


def _read_with_size_limit(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(MAX_INPUT_BYTES + 1)
    except OSError as error:
        raise Refused(f"{path}: {error.strerror}") from None


def _decode_input(name: str, data: bytes) -> str:
    if len(data) > MAX_INPUT_BYTES:
        raise Refused(
            msg(
                "manifest_input.too_large",
                "{path}: larger than {limit} MiB; split it into several files",
                path=name,
                limit=MAX_INPUT_BYTES >> 20,
            )
        )
    return decode(name, data, warn)
