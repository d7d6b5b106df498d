"""Decode text files in the encodings that users save them in.

UTF-8 with or without a byte order mark, UTF-16 and CP949 (Korean Windows) are accepted. Anything else is refused with
advice on converting it, and so is text that could be either Korean or another language. A wrong guess would silently
store garbage in the cluster.
"""

import codecs
from collections.abc import Callable

from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.output_decoding import decode_korean

_BOM = "\ufeff"
"""A decoded byte order mark. It appears at the start of a file, and wherever files were concatenated."""


def decode(name: str, data: bytes, on_inferred: Callable[[str], object] | None = None) -> str:
    """Decode the contents of the file ``name`` and normalize its line endings to newlines.

    If the code page had to be inferred, call ``on_inferred`` with a one-line notice. Raise :class:`Refused` with the
    file, the line, the cause and a remedy if the data cannot be decoded.
    """
    text, inferred = _detect_and_decode(name, data)
    if inferred and on_inferred is not None:
        on_inferred(
            msg("encoding.inferred_korean", "{path}: read as Korean text ({encoding})", path=name, encoding=inferred)
        )
    text = text.removeprefix(_BOM).replace("\r\n", "\n").replace("\r", "\n")
    return text.replace(f"\n{_BOM}", "\n")


def _detect_and_decode(name: str, data: bytes) -> tuple[str, str]:
    """Return the text and the name of the code page, which is empty unless it had to be inferred."""
    codec = _detect_utf16_or_utf32(data)
    if codec:
        try:
            return data.decode(codec), ""
        except UnicodeDecodeError:
            raise Refused(
                msg(
                    "encoding.damaged",
                    "{path}: the {encoding} text is truncated or corrupt; save the file again as UTF-8",
                    path=name,
                    encoding=codec[:6].upper(),
                )
            ) from None
    try:
        return data.decode("utf-8"), ""
    except UnicodeDecodeError as error:
        bad_offset = error.start
    if b"\0" in data:
        raise Refused(msg("encoding.not_text", "{path}: not a text file", path=name))
    korean = decode_korean(data)
    if korean is None:
        line = data.count(b"\n", 0, bad_offset) + 1
        raise Refused(
            msg(
                "encoding.unknown",
                "{path}:{line}: not UTF-8, and not clearly Korean (CP949); save the file as UTF-8, or, if it "
                "was written on Korean Windows, run: iconv -f CP949 -t UTF-8 {path}",
                path=shell_word(name),
                line=line,
            )
        )
    return korean, "CP949"


def _detect_utf16_or_utf32(data: bytes) -> str:
    """Return the codec name if the data is UTF-16 or UTF-32, and "" otherwise.

    Without a byte order mark, ASCII characters reveal UTF-16: each has a zero byte, always on the same side.
    """
    if data.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):  # first: its BOM starts like UTF-16's
        return "utf-32"
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    if len(data) % 2 or b"\0" not in data:
        return ""
    high, low = data[::2].count(0), data[1::2].count(0)
    if min(high, low) or max(high, low) * 4 < len(data):  # fewer than half of the characters are ASCII
        return ""
    return "utf-16-be" if high else "utf-16-le"
