"""Convert between the bytes of a ConfigFile and the text that the store holds."""

import base64
from contextlib import suppress

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode
from hasys.v1 import objects_pb2 as pb

MAX_BINARY_BYTES = 48 << 10
"""The maximum size of a binary file. Its Base64 form is as long as the longest text."""


def to_file_bytes(text: str, encoding: pb.ConfigFileSpec.Encoding.ValueType) -> bytes:
    """Return the bytes of the file whose stored content is ``text``."""
    if encoding == pb.ConfigFileSpec.Base64:
        return base64.b64decode(text)
    return text.encode("cp949" if encoding == pb.ConfigFileSpec.CP949 else "utf-8")


def to_stored_text(path: str, content: bytes) -> tuple[str, pb.ConfigFileSpec.Encoding.ValueType]:
    """Return the text and the encoding that reproduce these bytes exactly. Raise :class:`Refused` if there are none."""
    if not content:
        raise Refused(msg("config_file.empty", "{name} is empty", name=path))
    if b"\0" not in content:
        with suppress(UnicodeDecodeError):
            return content.decode("utf-8"), pb.ConfigFileSpec.UTF8
        with suppress(Refused, UnicodeDecodeError):
            decode(path, content)  # Text in another language could otherwise be shown as Korean.
            if (text := content.decode("cp949")).encode("cp949") == content:
                return text, pb.ConfigFileSpec.CP949
    if len(content) > MAX_BINARY_BYTES:
        raise Refused(
            msg(
                "config_file.binary_too_large",
                "{path} exceeds the limit of {limit} KiB for a binary file; keep it in a replicated directory instead",
                path=path,
                limit=MAX_BINARY_BYTES >> 10,
            )
        )
    return base64.b64encode(content).decode("ascii"), pb.ConfigFileSpec.Base64
