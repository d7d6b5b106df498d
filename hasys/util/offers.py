"""The files that this node lets certain other nodes read, so that they can become Standbys of a group.

An administrator's step writes an offer, and the store serves it. Every function blocks.
"""

import json
import os
import re
import shutil
import stat
import sys
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.util.files import ensure_private_directory, read_or_empty, replace_file

LIFETIME_SECONDS = 6 * 3600.0
"""The time after which the offer of a killed command ends."""
MAX_RANGES, MAX_READ_BYTES = 1000, 1 << 20
"""The limits of one request."""
DESCRIPTION = ""
"""The path that stands for the offer's description."""
_VALID_NAME = re.compile(r"[0-9a-z][0-9a-z-]{0,62}")


class Offer:
    """One offer in a node's run directory."""

    def __init__(self, run_dir: Path, name: str) -> None:
        self._name = name
        if not _VALID_NAME.fullmatch(name):
            raise self._not_found()
        self._directory = run_dir / "offers" / name

    def publish(self, readers: Collection[str], description: bytes, owners: Mapping[str, int] | None = None) -> None:
        """Create the offer for these nodes. ``owners`` has its first files, as for :meth:`add_files`."""
        ensure_private_directory(self._directory.parent)
        ensure_private_directory(self._directory)
        terms = {"readers": list(readers), "ends": time.monotonic() + LIFETIME_SECONDS}
        files = b"\0" + _encode_owners(owners or {})
        for name, content in (("description", description), ("files", files), ("terms", json.dumps(terms).encode())):
            replace_file(self._directory / name, content, durable=False)

    def add_files(self, owners: Mapping[str, int]) -> None:
        """Offer the files at these real paths, each for as long as it has this owner."""
        file = self._directory / "files"
        replace_file(file, file.read_bytes() + _encode_owners(owners), durable=False)

    def withdraw(self) -> None:
        shutil.rmtree(self._directory, ignore_errors=True)

    def list_readers(self) -> list[str]:
        """Return the nodes that may read the offer, which are none once it has ended."""
        terms = json.loads(read_or_empty(self._directory / "terms") or b"{}")
        return list(terms["readers"]) if terms and time.monotonic() < terms["ends"] else []

    def read(self, reader: str, ranges: Sequence[tuple[str, int, int]]) -> list[bytes | None]:
        """Return the bytes at each path, offset and length, or None for a deleted file. Raises ``HasysError``."""
        if reader not in self.list_readers():
            raise self._not_found()
        if len(ranges) > MAX_RANGES or sum(length for *_, length in ranges) > MAX_READ_BYTES:
            raise Refused(msg("api.malformed_request", "the request is malformed"))
        # The list is searched instead of parsed, because parsing a long one would hold up the store's event loop.
        records, position = read_or_empty(self._directory / "files"), 0
        parts = []
        for path, offset, length in ranges:
            if path == DESCRIPTION:
                parts.append(_read_range(os.path.realpath(self._directory / "description"), None, offset, length))
                continue
            key = b"\0%s\0" % os.fsencode(path)
            position = found if (found := records.find(key, position)) >= 0 else records.find(key)
            if position < 0 or not path.startswith("/") or "\0" in path:
                raise _not_offered(path)
            start = position + len(key)
            parts.append(_read_range(path, int(records[start : records.index(b"\0", start)]), offset, length))
        return parts

    def _not_found(self) -> NotFound:
        return NotFound(
            msg("preparation.no_offer", "the offer {name!r} has ended; run the command again", name=self._name[:80])
        )


def _encode_owners(owners: Mapping[str, int]) -> bytes:
    return b"".join(b"%s\0%d\0" % (os.fsencode(path), uid) for path, uid in owners.items())


def _read_range(path: str, uid: int | None, offset: int, length: int) -> bytes | None:
    """The owner of a directory can replace an offered file with a link to a secret, so the open file is checked."""
    if sys.platform == "win32":
        return None
    try:
        descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
        try:
            info, handle = os.fstat(descriptor), f"/proc/self/fd/{descriptor}"
            if not stat.S_ISREG(info.st_mode) or uid not in (None, info.st_uid) or os.readlink(handle) != path:
                raise _not_offered(path)
            with open(handle, "rb") as file:
                file.seek(min(offset, info.st_size))
                return file.read(length)
        finally:
            os.close(descriptor)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Refused(f"{path!r}: {error.strerror}") from None


def _not_offered(path: str) -> Refused:
    return Refused(msg("preparation.not_offered", t"{path!r} is not the file that was offered; run the command again"))
