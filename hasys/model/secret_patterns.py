"""Hide the secrets that a pattern reveals in free text, such as the output of a program."""

import errno
import os
import re

REDACTED = "(hidden)"
OS_ERRORS = tuple(map(os.strerror, errno.errorcode))
"""The messages of system errors, such as ``No space left on device``."""
_SECRET = re.compile(
    r"""(?ix)
    (?P<name>
        \b(?>\w*?(?:pass|secret|token|api_?key|authorization|_pwd|(?<=;)pwd))\w*+["']?\s*+[=:]\s*+(?:bearer\ |basic\ )?
      | (?<![\w-])--(?:password|passwd|pass|secret|token|api-key)\ ++(?!-)
      | \b(?:identified\ by|(?:with|login|encrypted)\ password)\ ++(?=["'])
    )
    (?: (?P<quote>["'])(?=[^\s"',;])(?:(?!(?P=quote)).){1,256}+(?=(?P=quote)) | (?P<open>["']?)[^\s"',;&]+ )
    """
)
# A password can contain "@", or "/" unless the text before it looks like a port.
_URL_CREDENTIALS = re.compile(r"(?<=://)[^\s/:\[]*+:(?!\d*+/)(?:(?!://)[^\s\"])+(?=@)")
_PASSWORD_SETTING = re.compile(
    r"""(?ix)
    (?<!/)(?:passw(?:or)?d|passphrase|requirepass|(?<![a-z])(?<!proxy_)(?<!cgi_)pass|_pwd|secret|token|api_?key)
    ["']?(?:\s*+(?:=>?|[:,])\s*+|\s++(?=\S++\s*+(?:$|--)))["']?+
    (?!(?:yes|no|true|false|on|off|none|files?)\b)[^\s"'/$=:,]
    """
)
_SECRET_NAME = re.compile(r"(passw(or)?d|passphrase|(^|_)pass|(^|_)pwd|secret|token|_cookie)$", re.IGNORECASE)
_COLOR = re.compile(r"\x1b\[[0-9;]*m")


def is_secret_name(name: str) -> bool:
    """Return whether the name of an OCF parameter suggests a secret. An agent's metadata has no attribute for that."""
    return _SECRET_NAME.search(name) is not None


def redact_text(text: str) -> str:
    """Do this before cutting the text, after which a pattern may not match."""
    return _SECRET.sub(_hide_value, _URL_CREDENTIALS.sub(REDACTED, text))


def redact_lines(text: str) -> str:
    """Return a program's output without secrets, and without the colors that could separate a secret from its name."""
    return "".join(map(redact_text, _COLOR.sub("", text).splitlines(keepends=True)))


def sets_password(config: str) -> bool:
    """Return whether a configuration file has a password, and not only a comment, a switch or a path about one."""
    lines = (line for line in config.splitlines() if not line.lstrip().startswith(("#", ";", "//")))
    return any(_PASSWORD_SETTING.search(line) or _URL_CREDENTIALS.search(line) for line in lines)


def _hide_value(match: re.Match[str]) -> str:
    # "/etc/passwd: Permission denied" has no secret, and neither has a text that was redacted before.
    if match.string.startswith((REDACTED, "***", *OS_ERRORS), match.end("name")):
        return match[0]
    return f"{match['name']}{match['quote'] or match['open']}{REDACTED}"
