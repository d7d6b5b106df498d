"""The signed archive format of a module: one line with the author's key and signature, followed by a tar archive.

The key shows the user who wrote the module. The signature (Ed25519, RFC 8032) covers every byte of the archive, and the
archive is not read before the signature has been verified.
"""

import base64
import hashlib
import io
import json
import tarfile
from collections.abc import Mapping
from pathlib import Path

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode
from hasys.modules.definition import MODULE_FILE, OBJECTS_FILE, SCRIPTS_PREFIX, TEST_FILE
from hasys.util.files import create_and_sync_file

MAGIC = "hasys-module-1"
MAX_MODULE_BYTES = 1 << 20
"""The maximum size of a module. A module contains only text, no binaries."""
_MAX_FILES = 100


def read_module_files(directory: Path) -> dict[str, str]:
    """Return the texts of a module's files, ignoring all other files in the directory. Raises ``Refused``."""
    paths = [
        directory / MODULE_FILE,
        directory / OBJECTS_FILE,
        directory / TEST_FILE,
        *sorted((directory / SCRIPTS_PREFIX).glob("*")),
    ]
    contents = {str(path.relative_to(directory)): path.read_bytes() for path in paths if path.is_file()}
    return _decode_files(contents, str(directory))


def pack(files: Mapping[str, str], key: Ed25519PrivateKey) -> bytes:
    """Return the signed archive of ``files``. The same files and key always produce the same bytes."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.PAX_FORMAT) as tar:
        for name, text in sorted(files.items()):
            info = tarfile.TarInfo(name)
            info.size = len(data := text.encode())
            tar.addfile(info, io.BytesIO(data))
    public = key.public_key().public_bytes_raw()
    header = {"format": MAGIC, "key": _to_base64(public), "signature": _to_base64(key.sign(archive.getvalue()))}
    return json.dumps(header).encode() + b"\n" + archive.getvalue()


def unpack(data: bytes, source: str) -> tuple[dict[str, str], str]:
    """Verify a signed archive, and return its texts and the fingerprint of the signing key. Raises ``Refused``."""
    header_line, _, archive = data.partition(b"\n")
    try:
        header = json.loads(header_line) if len(data) <= 2 * MAX_MODULE_BYTES else {}
        if header["format"] != MAGIC:
            raise ValueError(header["format"])
        public, signature = (base64.b64decode(header[name], validate=True) for name in ("key", "signature"))
        key = Ed25519PublicKey.from_public_bytes(public)
    except ValueError, TypeError, KeyError:
        raise Refused(
            msg(
                "module_archive.not_an_archive",
                t"{source} is not a module archive; create one with 'hasys module pack'",
            )
        ) from None
    try:
        key.verify(signature, archive)
    except InvalidSignature:
        raise Refused(
            msg(
                "module_archive.bad_signature",
                t"{source} was modified after it was signed; get a new copy from its author",
            )
        ) from None
    contents: dict[str, bytes] = {}
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
            for info in tar:
                content = tar.extractfile(info) if info.isreg() and len(contents) < _MAX_FILES else None
                if content is None:
                    raise Refused(
                        msg(
                            "module_archive.invalid_entry",
                            "{source}: {name!r} is not a regular file, or the archive has too many files",
                            source=source,
                            name=info.name[:80],
                        )
                    )
                contents[info.name] = content.read()
    except tarfile.TarError as e:
        raise Refused(msg("module_archive.corrupt", "{source} is corrupt: {output}", source=source, output=e)) from None
    return _decode_files(contents, source), fingerprint(public)


def fingerprint(public: bytes) -> str:
    """Return the fingerprint of a public key, in groups of four digits that are easy to compare."""
    digest = hashlib.sha256(public).hexdigest()[:32]
    return " ".join(digest[n : n + 4] for n in range(0, 32, 4))


def load_or_create_key(file: Path) -> Ed25519PrivateKey:
    """Return the user's key for signing modules, creating it if it does not exist. Raises ``Refused``."""
    try:
        key = serialization.load_pem_private_key(file.read_bytes(), None)
        if isinstance(key, Ed25519PrivateKey):
            return key
    except FileNotFoundError:
        key = Ed25519PrivateKey.generate()
        pem = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        file.parent.mkdir(parents=True, exist_ok=True)
        create_and_sync_file(file, pem)
        return key
    except ValueError, TypeError:
        pass
    raise Refused(
        msg(
            "module_archive.invalid_key",
            "{path} is not a module signing key; move it away to have a new key generated",
            path=file,
        )
    )


def _decode_files(contents: Mapping[str, bytes], source: str) -> dict[str, str]:
    if sum(map(len, contents.values())) > MAX_MODULE_BYTES:
        raise Refused(
            msg(
                "module_archive.too_large",
                "{source}: larger than {limit} MiB; a module contains only text, so install programs from packages",
                source=source,
                limit=MAX_MODULE_BYTES >> 20,
            )
        )
    return {name: decode(f"{source}/{name}", data) for name, data in contents.items()}


def _to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
