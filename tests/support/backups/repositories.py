"""Real restic repositories whose key is cheap to open. That of ``restic init`` adds half a second to each call."""

import hashlib
import json
import os
import subprocess
import time
from base64 import b64encode
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from hasys.features.backups.restic.repository import Repository

PASSPHRASE = "correct horse battery staple"
_MASTER_KEY = bytes(range(1, 65))


def create_repository(path: Path) -> Path:
    """Create an empty repository that :data:`PASSPHRASE` opens."""
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (path / name).mkdir(parents=True)
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": "3da3358b4dc173"}
    (path / "config").write_bytes(_seal(_MASTER_KEY, config))
    salt = os.urandom(64)
    master = {"encrypt": _MASTER_KEY[:32], "mac": {"k": _MASTER_KEY[32:48], "r": _MASTER_KEY[48:]}}
    data = _seal(hashlib.scrypt(PASSPHRASE.encode(), salt=salt, n=16, r=1, p=1), master)
    _store(path / "keys", _encode({"kdf": "scrypt", "N": 16, "r": 1, "p": 1, "salt": salt, "data": data}))
    return path


def leave_lock(repository: Path, host: str, pid: int, age: float = 0.0) -> Path:
    """Write the exclusive lock that a power loss leaves behind."""
    created = datetime.fromtimestamp(time.time() - age, UTC).isoformat()
    return _store(
        repository / "locks", _seal(_MASTER_KEY, {"time": created, "exclusive": True, "hostname": host, "pid": pid})
    )


def connect(
    location: Path | str, secrets: Path, files: Mapping[str, str] | None = None, cache: Path | None = None
) -> Repository:
    """Write a set of secrets, and return the repository that uses it."""
    secrets.mkdir(exist_ok=True)
    for name, content in {"passphrase": PASSPHRASE, **(files or {})}.items():
        (secrets / name).touch(0o600)
        (secrets / name).write_text(content)
    return Repository(str(location), secrets, cache)


def plain_restic(repository: Path, *arguments: object) -> str:
    """Run restic as a user without hasys would."""
    environment = {"PATH": os.environ["PATH"], "RESTIC_PASSWORD": PASSPHRASE}
    argv = ["restic", "--no-cache", "-r", str(repository), *map(str, arguments)]
    return subprocess.run(argv, env=environment, check=True, stdout=subprocess.PIPE, text=True, timeout=120).stdout


def _encode(value: object) -> bytes:
    return json.dumps(value, default=lambda data: b64encode(data).decode()).encode()


def _seal(key: bytes, value: object) -> bytes:
    """Encrypt with AES-256 in counter mode, and authenticate with Poly1305-AES."""
    nonce = os.urandom(16)
    ciphertext = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(_encode(value))
    mask = Cipher(algorithms.AES(key[32:48]), modes.CTR(nonce)).encryptor().update(bytes(16))
    return nonce + ciphertext + Poly1305.generate_tag(key[48:] + mask, ciphertext)


def _store(directory: Path, content: bytes) -> Path:
    file = directory / hashlib.sha256(content).hexdigest()
    file.write_bytes(content)
    return file
