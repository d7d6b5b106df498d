"""Support for terminals on older Korean systems, which use EUC-KR or CP949 where Python expects UTF-8."""

import io
import os
import sys
from collections.abc import Mapping
from typing import Any

from hasys.portable.terminal import redirected_encoding

KOREAN_ENCODING = "cp949"
"""CP949 is a superset of EUC-KR."""
_LEGACY_CODESETS = ("euckr", "cp949", "uhc", "ms949", "ksc5601")


def prepare_output() -> None:
    """Configure the standard streams of this process, and silence gRPC's own log. Call this before importing gRPC."""
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # gRPC's C core would duplicate our error messages.
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        configure_stream_encoding(stream, os.environ)


def configure_stream_encoding(stream: object, environment: Mapping[str, str]) -> None:
    """Set the encoding and error handling of a standard stream to suit the terminal.

    Characters that the terminal cannot show are replaced instead of causing an error. If the locale names a legacy code
    page that is not installed on this machine, Python falls back to UTF-8, which the terminal cannot display. The
    stream is switched to CP949 in that case.
    """
    if not isinstance(stream, io.TextIOWrapper):
        return
    encoding = None
    if stream.isatty() and stream.encoding.lower() == "utf-8" and "PYTHONIOENCODING" not in environment:
        encoding = KOREAN_ENCODING if _is_legacy_locale(environment) else None
    elif not stream.isatty() and "PYTHONIOENCODING" not in environment:
        encoding = redirected_encoding(stream.encoding)
    stream.reconfigure(encoding=encoding, errors="replace")


def _is_legacy_locale(environment: Mapping[str, str]) -> bool:
    locale = environment.get("LC_ALL") or environment.get("LANG") or ""  # Python may have set LC_CTYPE itself.
    return locale.partition(".")[2].partition("@")[0].lower().replace("-", "").replace("_", "") in _LEGACY_CODESETS


def decode_argument(context: Any, parameter: Any, text: str) -> str:
    """Return a command-line argument as valid Unicode so that it can be stored. This is a click callback."""
    try:
        text.encode()
    except UnicodeEncodeError:  # The bytes were not UTF-8.
        return os.fsencode(text).decode(KOREAN_ENCODING, "replace")
    return text
