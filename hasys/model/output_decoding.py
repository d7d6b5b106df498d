"""Make the output of a program readable. On older Korean systems, some or all of it is in EUC-KR."""

import re

_UNITS = (re.compile(rb"[^\n]+|\n"), re.compile(rb"[A-Za-z\x80-\xff]+|[^A-Za-z\x80-\xff]+"))
"""Lines and words. The second byte of a character in CP949 can be an ASCII letter."""


def decode_output(data: bytes) -> str:
    """Decode UTF-8 and Korean text, even if they are mixed. Any other byte becomes U+FFFD."""
    return _decode(data, 0)


def _decode(data: bytes, depth: int) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        # A whole line is tried before its words, because some short words in EUC-KR are also valid UTF-8.
        if depth and (korean := decode_korean(data)):
            return korean
    if depth == len(_UNITS):
        return data.decode(errors="replace")
    return "".join(_decode(part, depth + 1) for part in _UNITS[depth].findall(data))


def decode_korean(data: bytes) -> str | None:
    """Decode the data as CP949 if it is almost certainly Korean, and return None otherwise.

    Decoded as CP949, Chinese text contains Chinese characters. Japanese and Western text contain syllables outside the
    2,350 of EUC-KR, which Korean almost never needs.
    """
    try:
        text = data.decode("cp949")
    except UnicodeDecodeError:
        return None
    letters = [c for c in text if c.isalpha() and not c.isascii() and not "\uff01" <= c <= "\uff5e"]  # full-width ASCII
    rare = 0
    for letter in letters:
        if not "\uac00" <= letter <= "\ud7a3" and not "\u3131" <= letter <= "\u318e":
            return None
        rare += len(letter.encode("euc_kr")) > 2  # syllables outside the 2,350 take eight bytes
    return text if letters and rare * 8 <= len(letters) else None
