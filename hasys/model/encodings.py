"""Text files as people save them: UTF-8 with and without a byte order mark, UTF-16, the code page of Korean Windows.

Everything else is refused with the way out, and so is what might be Korean as well as something else: a wrong guess
would put garbage into a cluster without a word.
"""

from __future__ import annotations

import codecs
from collections.abc import Callable

from hasys.model.errors import Refused

_BOM = "\ufeff"
"""A byte order mark that was decoded: at the start, and wherever files were joined."""


def decode(name: str, data: bytes, on_inferred: Callable[[str], object] | None = None) -> str:
    """The text, its lines ending in "\\n". ``on_inferred`` is given one line when the code page is not marked in the file.
    Raises :class:`Refused` with file, line, cause and way out."""
    text, inferred = _detect_and_decode(name, data)
    if inferred and on_inferred is not None:
        on_inferred(f"{name}: read as Korean text ({inferred})")
    text = text.removeprefix(_BOM).replace("\r\n", "\n").replace("\r", "\n")
    return text.replace(f"\n{_BOM}", "\n")


def _detect_and_decode(name: str, data: bytes) -> tuple[str, str]:
    """The text, and the code page if it had to be inferred."""
    codec = _detect_wide_codec(data)
    if codec:
        try:
            return data.decode(codec), ""
        except UnicodeDecodeError:
            raise Refused(f"{name}: {codec[:6].upper()} text that is cut or damaged: save it again, as UTF-8") from None
    try:
        return data.decode("utf-8"), ""
    except UnicodeDecodeError as error:
        bad_offset = error.start
    if b"\0" in data:
        raise Refused(f"{name}: not a text file")
    korean = _decode_korean(data)
    if korean is None:
        line = data.count(b"\n", 0, bad_offset) + 1
        raise Refused(
            f"{name}:{line}: not UTF-8, nor certainly Korean (CP949): save it as UTF-8, or, if Korean Windows"
            f" wrote it: iconv -f CP949 -t UTF-8 {name}"
        )
    return korean, "CP949"


def _detect_wide_codec(data: bytes) -> str:
    """The codec of text in units of two bytes (or four), "" for other. Without a mark, ASCII characters tell: each has
    a zero byte, always on the same side."""
    if data.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):  # begins like UTF-16: asked first
        return "utf-32"
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    if len(data) % 2 or b"\0" not in data:
        return ""
    high, low = data[::2].count(0), data[1::2].count(0)
    if min(high, low) or max(high, low) * 4 < len(data):  # fewer than half of the characters are ASCII
        return ""
    return "utf-16-be" if high else "utf-16-le"


def _decode_korean(data: bytes) -> str | None:
    """The text, if it can hardly be anything but Korean. Read as CP949, Chinese has Chinese characters in it, and
    Japanese and Western text syllables beyond the 2,350 of EUC-KR, which Korean almost never needs."""
    try:
        text = data.decode("cp949")
    except UnicodeDecodeError:
        return None
    letters = [c for c in text if c.isalpha() and not c.isascii() and not "\uff01" <= c <= "\uff5e"]  # full-width ASCII
    rare = 0
    for letter in letters:
        if not "\uac00" <= letter <= "\ud7a3" and not "\u3131" <= letter <= "\u318e":
            return None
        rare += len(letter.encode("euc_kr")) > 2  # spelled out in eight bytes: none of the 2,350
    return text if letters and rare * 8 <= len(letters) else None
