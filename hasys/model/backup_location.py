"""The syntax of the location of a restic repository.

A location appears in the status and in events, so it must hold no password. restic's other backends are not accepted,
because they start further programs or look for credentials on the network.
"""

import re

from hasys.model.coded_messages import msg

_HOST = r"(?:[A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:.]+\])"
_SERVER = rf"(?:(?P<user>\w[\w.-]*)@)?(?P<host>{_HOST})"
_SFTP_FORMS = (rf"sftp://{_SERVER}(?::(?P<port>\d{{1,5}}))?/.+", rf"sftp:{_SERVER}(?P<port>):[^@]+")
_OTHER_FORMS = (
    r"/+[^/].*",
    rf"s3:(?:https?://)?{_HOST}(?::\d{{1,5}})?/[^/@?][^@?]*",
    rf"rest:https?://{_HOST}(?::\d{{1,5}})?(?:/[^@?]*)?",
)


def check_location(location: str) -> str:
    """Return what is wrong with a location, or ""."""
    is_known = any(re.fullmatch(form, location) for form in (*_SFTP_FORMS, *_OTHER_FORMS))
    if is_known and location.isprintable() and {".", ".."}.isdisjoint(location.split("/")):
        return ""
    return msg(
        "group_backup.invalid_location",
        "must be an absolute path, sftp:USER@HOST:PATH, s3:HOST/BUCKET or rest:https://HOST/PATH, without a password",
    )


def parse_sftp_server(location: str) -> tuple[str, str, str] | None:
    """Return the user, the host and the port of an SFTP location. The user and the port may be empty."""
    for form in _SFTP_FORMS:
        if match := re.fullmatch(form, location):
            return match["user"] or "", match["host"].strip("[]"), match["port"] or ""
    return None
