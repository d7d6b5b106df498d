"""Terminals of old Korean systems, which write EUC-KR or CP949 where Python expects UTF-8."""

from __future__ import annotations

import io
import os
from collections.abc import Mapping
from typing import Any

KOREAN_ENCODING = "cp949"
"""All of EUC-KR, and more."""
_LEGACY_CODESETS = ("euckr", "cp949", "uhc", "ms949", "ksc5601")


def configure_stream(stream: object, environment: Mapping[str, str]) -> None:
    """A character that the terminal cannot show is no reason to fail. Where the locale names an old code page that this
    machine does not know, Python would write UTF-8: nobody could read it."""
    if not isinstance(stream, io.TextIOWrapper):
        return
    encoding = None
    if stream.isatty() and stream.encoding.lower() == "utf-8" and "PYTHONIOENCODING" not in environment:
        encoding = KOREAN_ENCODING if _is_legacy_locale(environment) else None
    stream.reconfigure(encoding=encoding, errors="replace")


def _is_legacy_locale(environment: Mapping[str, str]) -> bool:
    locale = environment.get("LC_ALL") or environment.get("LANG") or ""  # Python itself may have set LC_CTYPE
    return locale.partition(".")[2].partition("@")[0].lower().replace("-", "").replace("_", "") in _LEGACY_CODESETS


def decode_argument(context: Any, parameter: Any, text: str) -> str:
    """A text from the command line that is to be stored, as click's callback."""
    try:
        text.encode()
    except UnicodeEncodeError:  # bytes that are no UTF-8
        return os.fsencode(text).decode(KOREAN_ENCODING, "replace")
    return text
