"""The media types of the files that the web manager serves."""

import mimetypes

from hasys.portable import IS_WINDOWS

# Programs often register .js as text/plain in the Windows registry, and browsers then refuse to run the page. A
# separate table has only Python's own entries.
_guess_type = mimetypes.MimeTypes().guess_type if IS_WINDOWS else mimetypes.guess_type


def guess_media_type(name: str) -> str | None:
    """Return the media type for the extension of a file name, or None if it is unknown."""
    return _guess_type(name)[0]
