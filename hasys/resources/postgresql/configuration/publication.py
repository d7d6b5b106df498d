"""One version of the shared configuration, and the place in the database where the primary stores it.

The publication is a setting of the role ``hasys`` for the database ``template0``. Like any catalog row it reaches the
standbys through the WAL. Nobody connects to that database, so the setting is never applied and never dumped, and it
disappears with the role. Every role can read it, and pg_hba.conf may hold passwords, so it is encrypted.
"""

import base64
import hmac
import json
import os
import zlib
from dataclasses import asdict, dataclass

from hasys.resources.postgresql.configuration.file_set import ConfigFile, FileKind, Files
from hasys.resources.postgresql.settings import ROLE
from hasys.util import encryption

MAX_ANCESTORS = 200
_SETTING = "hasys.configuration"
_ALTER_ROLE = f"alter role {ROLE} in database template0"
STORED_TEXT_QUERY = f"""
select coalesce((
  select substr(item, length('{_SETTING}=') + 1) from pg_db_role_setting, unnest(setconfig) as item
  where setrole = (select oid from pg_roles where rolname = '{ROLE}') and starts_with(item, '{_SETTING}=')
    and setdatabase = (select oid from pg_database where datname = 'template0')), '')
"""  # noqa: S608  # Only constants are inserted.
"""A query for the encrypted publication, which is "" if there is none."""
REMOVE_STATEMENT = f"{_ALTER_ROLE} reset all"


@dataclass(frozen=True, slots=True)
class Publication:
    """The configuration files of a primary at one time. The field names are stored as JSON keys."""

    revision: str
    node: str
    """The primary that published these files."""
    files: Files
    ancestors: tuple[str, ...] = ()
    """The revisions that these files were derived from, oldest first."""

    @classmethod
    def create(cls, node: str, files: Files, parent: Publication | None) -> Publication:
        ancestors = (*parent.ancestors, parent.revision)[-MAX_ANCESTORS:] if parent is not None else ()
        return cls(os.urandom(6).hex(), node, files, ancestors)

    def includes(self, other: Publication) -> bool:
        """Return whether ``other`` is this publication or one from which it was derived."""
        return other.revision == self.revision or other.revision in self.ancestors

    def encrypt(self, password: str) -> str:
        plain = zlib.compress(json.dumps(asdict(self)).encode())
        return base64.b64encode(encryption.encrypt(_derive_key(password), plain)).decode()

    @classmethod
    def decrypt(cls, text: str, password: str) -> Publication | None:
        """Return the publication, or None if ``text`` was not encrypted with this password."""
        if not text:
            return None
        try:
            plain = encryption.decrypt(_derive_key(password), base64.b64decode(text))
        except ValueError:
            return None
        stored = json.loads(zlib.decompress(plain))
        files = {
            name: ConfigFile(FileKind(f["kind"]), f["text"], f["mode"], f["has_root_owner"], f["has_root_group"])
            for name, f in stored["files"].items()
        }
        return cls(stored["revision"], stored["node"], files, tuple(stored["ancestors"]))


def store_statement(text: str) -> str:
    """Return the SQL statement that stores the result of :meth:`Publication.encrypt`."""
    return f"{_ALTER_ROLE} set {_SETTING} = '{text}'"


def _derive_key(password: str) -> bytes:
    return hmac.digest(password.encode(), b"hasys configuration 1", "sha256")
