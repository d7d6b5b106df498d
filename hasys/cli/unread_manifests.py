"""Keep ``hasys apply --prune`` from deleting what is defined in a file of an input directory that it has not read."""

import os
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.manifest import load
from hasys.cli.manifest_sources import has_manifest_suffix, read_with_size_limit, walk_directory
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode

_RETIRED_ENDINGS = ("~", "#", ".bak", ".disabled", ".old", ".orig", ".save", ".swp")
"""The endings with which a user or an editor says that a file is not in use."""


def check_unread_files(names: Sequence[str], read: Collection[str], pruned: Collection[Ref]) -> None:
    """Raise ``Refused`` if a file below a directory in ``names``, but not in ``read``, may define a pruned object."""
    try:
        problems = [
            msg("cli_apply.defined_in_unread", "{path} defines {ref}, but was not read", path=file, ref=ref)
            for file in _list_unread(names, read)
            for ref in _read_names(file)
            if ref in pruned
        ]
    except Refused as error:
        problems = [str(error)]
    if problems:
        advice = msg(
            "cli_apply.prune_unread",
            "nothing was changed, because --prune would delete {names}; add --recursive to read subdirectories, name "
            "further files with -f, or move unused files out of the directory",
            names=", ".join(sorted(map(str, pruned))),
        )
        raise Refused(concat(join_texts("\n", problems), "\n", advice))


def _list_unread(names: Sequence[str], read: Collection[str]) -> Iterator[Path]:
    known = set(map(os.path.realpath, read))
    for name in (name for name in names if name != "-" and os.path.isdir(name)):
        for file in walk_directory(Path(name), recursive=True):
            if os.path.realpath(file) not in known and not file.name.lower().endswith(_RETIRED_ENDINGS):
                yield file


def _read_names(file: Path) -> list[Ref]:
    """Return the objects of a file. Raises ``Refused`` if it is, or may be, a manifest whose objects are unknown."""
    data = read_with_size_limit(file)
    if b"hasys/v1" not in data.replace(b"\0", b""):  # UTF-16 has a zero byte next to each letter.
        return []
    try:
        return [ref_of(obj) for obj in load([(str(file), decode(str(file), data))], names_only=True).objects]
    except Refused:
        if has_manifest_suffix(file):
            raise
        return []  # A README with an example, or a template.
