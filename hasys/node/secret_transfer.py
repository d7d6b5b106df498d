"""Send and receive secret sets in envelopes."""

import os
from pathlib import Path

from hasys.config import NodeConfig
from hasys.model.backup_setup import Envelope
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import backup_secrets, envelopes
from hasys.util.files import create_and_sync_file, ensure_private_directory


def create_key(config: NodeConfig) -> str:
    private_key = os.urandom(envelopes.KEY_BYTES)
    file = _key_file(config, key := envelopes.public_key(private_key))
    ensure_private_directory(file.parent)
    create_and_sync_file(file, private_key)
    return key


def open_envelope(config: NodeConfig, envelope: Envelope) -> dict[str, str]:
    """Return the files in an envelope. This works only once."""
    if not envelope.key:
        return {}
    try:
        file = _key_file(config, envelope.key)
        private_key = file.read_bytes()
        file.unlink()
        return envelopes.unseal(private_key, envelope.sealed)
    except FileNotFoundError, ValueError:
        raise Refused(msg("backup_setup.key_lost", "cannot decrypt the secrets; run the command again")) from None


def export_secrets(config: NodeConfig, secrets: str, key: str) -> Envelope:
    backup_secrets.secrets_directory(config.path, secrets).stat()  # A missing set must not arrive as an empty one.
    return Envelope(key, envelopes.seal(key, backup_secrets.read_set(config.path, secrets)))


def import_secrets(config: NodeConfig, secrets: str, envelope: Envelope) -> None:
    backup_secrets.write_set(config.path, secrets, open_envelope(config, envelope))


def _key_file(config: NodeConfig, key: str) -> Path:
    return config.run_dir / "envelope-keys" / bytes.fromhex(key).hex()
