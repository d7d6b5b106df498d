"""A Standby's copy of the files that a repair would write. It replaces nothing until a takeover needs it."""

import hashlib
import json
import os
import re
import zlib
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from hasys.comparison.machine import Accounts
from hasys.comparison.packages import hash_file
from hasys.comparison.software import listing
from hasys.config.state.quarantine import has_space
from hasys.features.protect.steps.preparation.blueprint import ABSENT, DIRECTORY, FILE, Blueprint, Entry
from hasys.features.protect.steps.preparation.channel import Reader
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES, MAX_HASHED_BYTES
from hasys.features.protect.steps.preparation.file_copy import read_heads, write_content
from hasys.features.protect.steps.preparation.file_plan import FilePlan, explain_no_space
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.files import read_or_empty

_LISTING = "listing"
_SETTING = re.compile(
    r"(\.(yaml|toml|cfg|cnf|service|socket|timer)|(conf|settings)[^/]{0,64}(/[^/]{1,64})?\.(json|xml))$"
)
"""Units and settings that the survey does not mark. Other JSON and XML files are often a part of the program."""


class CopiedFiles(Reader):
    """The content of files in a private directory, and a listing with the blueprint and the digest of each file."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    async def read(self, ranges: Sequence[tuple[str, int, int]]) -> list[bytes | None]:
        parts = list[bytes | None]()
        for path, offset, length in ranges:
            with self._locate(path).open("rb") as file:
                parts.append(os.pread(file.fileno(), length, offset))
        return parts

    async def fetch(self, blueprint: Blueprint, plan: FilePlan, source: Reader) -> None:
        """Store what a plan would write. Raises ``HasysError`` and ``OSError``."""
        files = [entry for entry in plan.written if entry.type == FILE]
        if not has_space(self._directory, size := sum(entry.size for entry in files)):
            raise Refused(explain_no_space(self._directory.parent, size))
        self._directory.mkdir(mode=0o700)
        others = (*(entry for entry in plan.written if entry.type != FILE), *plan.adjusted)
        digests = {entry.path: "" for entry in others}
        async for entry, head in read_heads(files, source):
            with self._locate(entry.path).open("wb") as file:
                await write_content(file, entry, head, source)
            digests[entry.path] = self._hash(entry.path)
        # Other files in a program's tree, such as its state, may change all the time.
        for entry in filter(is_code, files):
            if entry.path not in digests or (entry.size <= MAX_HASHED_BYTES and digests[entry.path] != entry.content):
                raise explain_incomplete(entry.path)
        content = json.dumps([digests, plan.removed]).encode() + b"\n" + blueprint.encode()
        (self._directory / _LISTING).write_bytes(zlib.compress(content, 1))

    def read_blueprint(self) -> Blueprint:
        return Blueprint.decode(self._read_listing()[1])

    def restrict(self, plan: FilePlan) -> FilePlan:
        """Return the part of a plan that the copy was made for. The rest would undo later work on this node.

        Raise ``Refused`` if the copy is damaged or code is among the rest, because that would mix two releases.
        """
        digests, removed = json.loads(self._read_listing()[0])
        for entry in (entry for entry in plan.written if entry.type == FILE):
            if (digest := digests.get(entry.path)) and self._hash(entry.path) != digest:
                raise explain_incomplete(str(self._locate(entry.path)))
            if not digest and is_code(entry):
                raise explain_incomplete(entry.path)
        paths = {e.path for e in plan.written if e.path in digests and (digests[e.path] or e.type != FILE)}
        paths |= {str(parent) for path in paths for parent in Path(path).parents}  # One may have been deleted since.
        written = [item for item in plan.written if item.path in paths]
        gone, places = set(removed), {plan.locations[entry.path] for entry in written}
        return replace(
            plan,
            written=written,
            adjusted=[entry for entry in plan.adjusted if entry.path in digests],
            replaced=[path for path in plan.replaced if path in places],
            # An interrupted removal leaves a part of a directory.
            removed=[path for path in plan.removed if not gone.isdisjoint((path, *map(str, Path(path).parents)))],
        )

    def _read_listing(self) -> list[bytes]:
        try:
            return zlib.decompress(read_or_empty(self._directory / _LISTING)).split(b"\n", 1)
        except zlib.error:
            raise explain_incomplete(str(self._directory / _LISTING)) from None

    def _hash(self, path: str) -> str:
        return hash_file(str(file), "sha256") if (file := self._locate(path)).is_file() else ""

    def _locate(self, path: str) -> Path:
        return self._directory / hashlib.sha256(os.fsencode(path)).hexdigest()


def explain_incomplete(path: str) -> Refused:
    return Refused(msg("release_copy.incomplete", t"the copy lacks the right version of {path!r}"))


def is_code(entry: Entry) -> bool:
    is_program = (
        listing.is_code(os.path.basename(entry.path)) or listing.is_in_library(entry.path) or entry.mode & 0o111
    )
    return entry.type == FILE and bool(entry.content and is_program)


def is_upgrade(plan: FilePlan) -> bool:
    """Return whether a plan writes code, and displaces none that was changed later than that of the source."""
    code = {plan.locations[entry.path]: entry.modified_ns for entry in plan.written if is_code(entry)}
    # Another release may have other names, as with JAR files, or lie behind a link.
    others = (*plan.removed, *(plan.locations[entry.path] for entry in plan.written if entry.type != FILE))
    latest = max((time for path in others for *_, time in (plan.signatures or {}).get(path, ())), default=0)
    return bool(code) and code.keys().isdisjoint(plan.newer) and latest <= max(code.values())


def without_settings(blueprint: Blueprint) -> Blueprint:
    """Return a blueprint that replaces and removes no setting, for a node that could start without it."""

    def is_setting(entry: Entry) -> bool:
        is_named = bool(entry.fact or _SETTING.search(entry.path))
        return entry.path.startswith(CONFIG_TREES) or (is_named and not is_code(entry))

    entries = (
        entry._replace(is_required=False) if is_setting(entry) else entry
        for entry in blueprint.entries
        if not (entry.path.startswith(CONFIG_TREES) and entry.type != DIRECTORY)
        if entry.type != ABSENT or "/.git/" in entry.path
    )
    return replace(blueprint, entries=tuple(entries), mirrored=())


def with_local_owners(blueprint: Blueprint) -> Blueprint:
    """Give root the files of accounts that this node lacks. Nobody is there to confirm the creation of a user."""
    accounts, entries = Accounts(), blueprint.entries
    users = {name for name in {entry.user for entry in entries} if name.isdecimal() or accounts.user(name)}
    groups = {name for name in {entry.group for entry in entries} if name.isdecimal() or accounts.group_id(name)}

    def localize(entry: Entry) -> Entry:
        if entry.user in users and entry.group in groups:
            return entry
        user, group = (
            name if name in known else "root" for name, known in ((entry.user, users), (entry.group, groups))
        )
        is_foreign = (user, group) != (entry.user, entry.group)
        return entry._replace(user=user, group=group, mode=entry.mode & ~0o6000 if is_foreign else entry.mode)

    return replace(blueprint, entries=tuple(map(localize, entries)), accounts=())
