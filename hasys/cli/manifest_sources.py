"""Read manifests from files, directories and standard input."""

import os
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

import click

from hasys.cli.output_translation import warn
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode

_SUFFIXES = (".yaml", ".yml", ".json")
MAX_INPUT_BYTES = 4 << 20
"""The size limit of one input, which equals the limit that a server has for one request."""
_MAX_DIRECTORIES = 10_000

recursive_option = click.option(
    "-R", "--recursive", is_flag=True, help="Also read the subdirectories of a directory, except hidden ones."
)


def file_option[CommandFunction: Callable[..., object]](
    *, required: bool
) -> Callable[[CommandFunction], CommandFunction]:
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


def read_manifest_files(names: Sequence[str], *, recursive: bool = False) -> list[tuple[str, str]]:
    """Return the name and text of every manifest. Raises :class:`Refused`, naming the input that cannot be read."""
    return [(name, _decode_input(name, data)) for name, data in _read_inputs(names, recursive)]


def has_manifest_suffix(file: Path) -> bool:
    return file.suffix.lower() in _SUFFIXES


def walk_directory(root: Path, *, recursive: bool) -> Iterator[Path]:
    """Yield the files of a directory, and then those of its subdirectories that are not hidden. Raises ``Refused``.

    Symbolic links are followed, but none to a directory that was already entered or that contains ``root``. A broken
    link is yielded, because it may stand for a manifest on a share that is not mounted.
    """
    pending, entered = deque([root]), {root.resolve(), *root.resolve().parents}
    while pending:
        directory = pending.popleft()
        try:
            for path in sorted(directory.iterdir()):
                is_hidden = path.name.startswith(".") or path.name == "lost+found"
                if path.is_file() or not (is_hidden or path.exists()):  # An editor's lock is a hidden, broken link.
                    yield path
                elif recursive and not is_hidden and path.is_dir() and path.resolve() not in entered:
                    entered.add(path.resolve())
                    pending.append(path)
        except OSError as error:
            raise Refused(f"{error.filename or directory}: {error.strerror}") from None
        if len(entered) > _MAX_DIRECTORIES:
            raise Refused(
                msg(
                    "manifest_input.too_many_directories",
                    "{path} has more than {count} subdirectories; keep the manifests in a directory of their own",
                    path=root,
                    count=_MAX_DIRECTORIES,
                )
            )


def _read_inputs(names: Sequence[str], recursive: bool) -> Iterable[tuple[str, bytes]]:
    for name in names:
        if name == "-":
            yield msg("cli_apply.standard_input", "standard input"), sys.stdin.buffer.read(MAX_INPUT_BYTES + 1)
            continue
        path = Path(name)
        if not path.is_dir():
            yield name, read_with_size_limit(path)
            continue
        files = _without_aliases(filter(has_manifest_suffix, walk_directory(path, recursive=recursive)))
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
            yield str(file), read_with_size_limit(file)


def _without_aliases(files: Iterable[Path]) -> list[Path]:
    """Keep the first name of each file, because a symbolic link would define its objects a second time."""
    by_target: dict[str, Path] = {}
    for file in files:
        by_target.setdefault(os.path.realpath(file), file)
    return list(by_target.values())


def read_with_size_limit(path: Path) -> bytes:
    """Return at most one byte more than an input may have. Raises ``Refused``."""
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
